//! Runs one attempt of a delivery and decides what happens to the delivery next.
//!
//! `run` drives the attempt of a local handler, using `handler`, `guarded` and `transactional`. `batch` does the same
//! for several deliveries at once, and `send` for routes. All produce an [`Ending`], which `verdict` turns into a
//! completion, a retry, a dead letter or a release.

mod batch;
mod commit;
mod guarded;
mod handler;
mod outcome;
mod reports;
mod run;
mod send;
mod transactional;
mod uncharged;
mod verdict;

pub(crate) use batch::{Batch, Tried};
pub(crate) use outcome::{Ending, Outcome};
pub(crate) use run::run_delivery;
pub(crate) use send::{Sent, send_run};
pub(crate) use transactional::Chain;
pub(crate) use uncharged::Uncharged;
pub(crate) use verdict::{Decision, Judge, Judgement, Standing, Trouble, held_back};
