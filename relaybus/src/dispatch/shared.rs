//! What the dispatchers of one bus share: those of the running bus, and those that `run_once` and
//! `drain` make.

use super::batches::Batches;
use super::company::Company;
use super::overdue::Overdue;
use super::roster::Roster;
use crate::attempt::Uncharged;

#[derive(Debug)]
pub(crate) struct Shared {
    /// The dispatchers of this process.
    pub(crate) company: Company,
    /// Those of the running bus.
    pub(crate) roster: Roster,
    /// Deliveries whose last attempts the database failed.
    pub(super) uncharged: Uncharged,
    /// Handlers that run for long.
    pub(crate) overdue: Overdue,
    /// What runs by hand.
    pub(crate) batches: Batches,
}

impl Shared {
    pub(crate) fn of(company: Company) -> Self {
        Self {
            company,
            roster: Roster::default(),
            uncharged: Uncharged::default(),
            overdue: Overdue::default(),
            batches: Batches::default(),
        }
    }
}
