//! The state that all dispatchers of one bus share, including the temporary dispatchers of `run_once` and `drain`.

use super::batches::Batches;
use super::company::Company;
use super::overdue::Overdue;
use super::roster::Roster;
use crate::attempt::Uncharged;

#[derive(Debug)]
pub(crate) struct Shared {
    /// The dispatchers of this process.
    pub(crate) company: Company,
    /// The sessions of the running bus's dispatchers.
    pub(crate) roster: Roster,
    /// Deliveries whose latest attempts failed because of the database.
    pub(super) uncharged: Uncharged,
    /// Handlers that have been running for longer than the lease duration.
    pub(crate) overdue: Overdue,
    /// The running `run_once` and `drain` calls.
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
