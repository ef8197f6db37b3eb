//! Normalizes states that differ only in their absolute statement numbers or in the order of lists.
//!
//! Only the relative order of a session's statement numbers matters: the number in its row, those of its late
//! statements, and that of the statement in transit. 0 always means that no statement has updated the row yet. A suspension
//! advances the row's number past every number that the session can send before it notices. Numbers are therefore
//! ranked in groups, and each suspension starts a new group.

use crate::config::{Config, bits};
use crate::liveness_lock::GROUP;
use crate::state::{Owner, State, W, worker_of};
use crate::statement::{Stmt, Turn};

impl State {
    /// Replaces statement numbers by their ranks, and sorts the lists.
    pub(crate) fn settle_down(&mut self, config: &Config) {
        if config.mutants.is_empty() {
            self.forget_late();
        }
        self.sessions
            .sort_unstable_by_key(|row| (row.owner, row.no));
        self.late
            .sort_unstable_by_key(|(owner, stmt)| (*owner, stmt.turn(), stmt.order()));
        let mut ranked: u128 = 0;
        for place in 0..W {
            let owner = self.owner(place);
            ranked |= 1 << owner;
            self.rank(owner);
        }
        for place in 0..self.sessions.len() + self.late.len() {
            let owner = match self.sessions.get(place) {
                Some(row) => row.owner,
                None => self.late[place - self.sessions.len()].0,
            };
            if ranked & (1 << owner) == 0 {
                ranked |= 1 << owner;
                self.rank(owner);
            }
        }
    }

    /// Drops late statements that can never have an effect: their number is outdated or their session's row is gone,
    /// and their completions refer to ended claims.
    fn forget_late(&mut self) {
        let mut late = std::mem::take(&mut self.late);
        late.retain(|(owner, stmt)| {
            let fits = self.row(*owner).is_some_and(|row| row.turn < stmt.turn());
            let completes = |place: usize, turn: &Turn| {
                let delivery = &self.deliveries[place];
                delivery.is_live() && delivery.claims == turn.claims[place]
            };
            match stmt {
                Stmt::InsertSession { .. } => true,
                Stmt::Turn(turn) => fits || bits(turn.done).any(|place| completes(place, turn)),
                _ => fits,
            }
        });
        self.late = late;
    }

    fn rank(&mut self, owner: Owner) {
        let mine = self.owner(worker_of(owner)) == owner;
        let worker = &mut self.workers[worker_of(owner)];
        // Rank 0 means that no statement has updated the row. The first number of each later group is reserved for
        // `liveness_lock::suspend`.
        let group = |turn: u8| turn / GROUP * GROUP;
        let mut used: u128 = (0..u128::BITS / u32::from(GROUP))
            .fold(0, |all, first| all | 1 << (first * u32::from(GROUP)));
        for row in self.sessions.iter().filter(|row| row.owner == owner) {
            used |= 1 << row.turn;
        }
        for (_, stmt) in self.late.iter().filter(|(who, _)| *who == owner) {
            used |= 1 << stmt.turn();
        }
        if let Some(out) = worker.out.as_ref().filter(|_| mine) {
            used |= 1 << out.stmt.turn();
        }
        let count = |set: u128| u8::try_from(set.count_ones()).unwrap_or(u8::MAX);
        let rank =
            |turn: u8| group(turn) + count(used & ((1 << turn) - 1) & !((1 << group(turn)) - 1));
        if mine {
            // The highest statement number that the worker has used.
            worker.turn = rank(worker.turn + 1).saturating_sub(1);
            if let Some(out) = &mut worker.out {
                out.stmt.number(rank(out.stmt.turn()));
            }
        }
        for row in self.sessions.iter_mut().filter(|row| row.owner == owner) {
            row.turn = rank(row.turn);
        }
        for (_, stmt) in self.late.iter_mut().filter(|(who, _)| *who == owner) {
            stmt.number(rank(stmt.turn()));
        }
    }
}
