//! Runs one attempt of a delivery and decides what happens to the delivery next.
//!
//! `run` drives the attempt of a local handler, using `handler`, `guarded` and `transactional`. `send` is the
//! equivalent for routes. Both produce an [`Ending`], which `verdict` turns into a completion, a retry, a dead letter
//! or a release.

mod guarded;
mod handler;
mod outcome;
mod reports;
mod run;
mod send;
mod transactional;
mod uncharged;
mod verdict;

pub(crate) use outcome::{Ending, Outcome};
pub(crate) use run::run_delivery;
pub(crate) use send::{Sent, send_run};
pub(crate) use uncharged::Uncharged;
pub(crate) use verdict::{Decision, Judge, Judgement, Standing, Trouble, held_back};
