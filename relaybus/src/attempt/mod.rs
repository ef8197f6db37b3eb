//! Running one delivery: decode, middleware, handler, timeout; and the one place that turns its
//! result into what happens next.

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
pub(crate) use verdict::{Decision, Judge, Judgement, Standing, Trouble};
