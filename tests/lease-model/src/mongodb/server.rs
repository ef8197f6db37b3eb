//! What the server does: commands, transactions, takeovers, and the passing of time.

use super::config::{Config, Rule, promise};
use super::state::{Change, Command, Delivery, Lease, Life, Open, Phase, State};

/// The state while a step is applied. The methods return `None` if the step is not possible.
pub(super) struct World<'a> {
    pub(super) config: &'a Config,
    pub(super) state: State,
    pub(super) broken: Option<&'static str>,
}

pub(super) fn only_if(possible: bool) -> Option<()> {
    possible.then_some(())
}

impl World<'_> {
    pub(super) fn judge(&mut self, promise: &'static str, kept: bool) {
        if !kept && self.config.watched.is_none_or(|watched| watched == promise) {
            self.broken = Some(promise);
        }
    }

    /// Runs a command, and returns whether it matched its document.
    pub(super) fn execute(&mut self, command: Command) -> Option<bool> {
        match command {
            Command::Session(change) => self.change(change),
            Command::Complete { delivery, claims } => {
                let found = self.finds(delivery, claims)?;
                if found {
                    self.state.deliveries[delivery] = Delivery::default();
                }
                Some(found)
            }
            Command::Settle { failed, run } => {
                for (delivery, claims) in run.into_iter().enumerate() {
                    if let Some(claims) = claims
                        && self.finds(delivery, claims)?
                    {
                        let document: &mut Delivery = &mut self.state.deliveries[delivery];
                        document.due |= document.waits_for.take().is_some();
                        document.due &= delivery != failed;
                        document.end_claim();
                    }
                }
                Some(true)
            }
        }
    }

    /// Whether `claims` is the delivery's current fencing token. Returns `None` while an open transaction blocks writes
    /// to the delivery.
    pub(super) fn finds(&mut self, delivery: usize, claims: u8) -> Option<bool> {
        let document = self.state.deliveries[delivery];
        only_if(document.open.is_none())?;
        if document.is_reserved_for(claims) && self.config.uses_reservations() {
            let found: bool = !document.due || !self.config.has(Rule::ReservationEndsWhenDue);
            self.judge(promise::FENCE, !found || !document.due);
            return Some(found);
        }
        let blind = !self.config.has(Rule::ClaimsInWrites) && document.life == Life::Pending;
        self.judge(promise::FENCE, !blind || document.is_under(claims));
        Some(blind || document.is_under(claims))
    }

    fn change(&mut self, change: Change) -> Option<bool> {
        let Some(mut session) = self.state.sessions[change.session].take() else {
            return Some(false);
        };
        session.pairs = change.pairs.unwrap_or(session.pairs);
        let mut others = self.state.sessions.iter().flatten();
        only_if(
            others.all(|other| other.pairs & session.pairs == 0)
                || !self.config.has(Rule::UniqueOwner),
        )?;
        session.list = change.list.unwrap_or(session.list);
        self.state.sessions[change.session] = Some(session);
        // The real store numbers its commands to reject delayed ones. Numbers would make the state space infinite, so
        // the model drops the delayed command instead.
        if self.config.has(Rule::Numbers) {
            self.state.late.take_if(
                |late| matches!(late, Command::Session(late) if late.session == change.session),
            );
        }
        Some(true)
    }

    pub(super) fn arrive_late(&mut self) -> Option<()> {
        let command = self.state.late.take()?;
        self.execute(command).map(drop)
    }

    pub(super) fn take_over(&mut self, session: usize) -> Option<()> {
        let lease: Lease = self.state.sessions[session]?.lease;
        only_if(
            lease == Lease::Over
                || (lease == Lease::OverByAFastClock && !self.config.has(Rule::Margin)),
        )?;
        self.end_session(session, None)
    }

    pub(super) fn take_over_early(&mut self, session: usize) -> Option<()> {
        let delays: bool =
            !self.config.troubles.contains('T') && self.config.has(Rule::SilentWorkIsDelayed);
        self.end_session(session, u8::try_from(session).ok().filter(|_| delays))
    }

    /// `killSessions`: the transaction ends, and its commit will fail.
    pub(super) fn kill(&mut self, delivery: usize) -> Option<()> {
        only_if(self.state.deliveries[delivery].open.take()? == Open::Attended)?;
        let mut held = self
            .state
            .workers
            .iter_mut()
            .filter_map(|worker| worker.hand[delivery].as_mut());
        held.find(|held| held.1 == Phase::Committing)?.1 = Phase::Failed;
        Some(())
    }

    fn end_session(&mut self, session: usize, waits_for: Option<u8>) -> Option<()> {
        let (config, dead) = (self.config, self.state.sessions[session].take()?);
        let snapshot = self.state.deliveries;
        let is_there = |delivery: usize| {
            dead.list[delivery].is_some() && snapshot[delivery].life == Life::Pending
        };
        let is_held = |delivery: usize| dead.list[delivery] == Some(snapshot[delivery].claims);
        for delivery in config.deliveries().filter(|&delivery| is_there(delivery)) {
            let owned = dead.pairs & config.pair(delivery) != 0;
            if (!owned && config.has(Rule::TakeoverWithinPairs))
                || (!is_held(delivery) && config.has(Rule::ListHasClaims))
            {
                continue;
            }
            if snapshot[delivery].open.is_some() {
                only_if(!config.has(Rule::GiveUpOnConflict))?;
                continue;
            }
            let stops =
                |other| is_there(other) && (is_held(other) || config.has(Rule::WalkStopsAtSettled));
            let is_counted: bool =
                !config.before(delivery).any(stops) || !config.has(Rule::OnlyHeadsCounted);
            if is_counted {
                self.judge(
                    promise::ATTEMPTS,
                    is_held(delivery) && self.is_next(delivery),
                );
            } else {
                self.judge(promise::ATTEMPTS, !snapshot[delivery].ran);
            }
            let document: &mut Delivery = &mut self.state.deliveries[delivery];
            if config.has(Rule::TakeoverCountsUp) {
                document.end_claim();
            }
            if waits_for.is_some() && (is_counted || config.has(Rule::WholeRunIsReserved)) {
                (document.due, document.waits_for) = (false, waits_for);
                (document.is_reserved, document.is_counted) = (true, is_counted);
            }
        }
        Some(())
    }

    /// Whether every delivery of the same key that committed earlier has completed.
    pub(super) fn is_next(&self, delivery: usize) -> bool {
        let all = &self.state.deliveries;
        self.config.key_of(delivery).all(|other| {
            all[other].life != Life::Pending || all[other].commit >= all[delivery].commit
        })
    }

    pub(super) fn publish(&mut self, delivery: usize) -> Option<()> {
        let all = &mut self.state.deliveries;
        only_if(all[delivery].life == Life::Unpublished)?;
        only_if(all.iter().all(|other| other.life != Life::OnPrimary))?;
        // The lock on the key's counter keeps a later event from committing before an earlier one.
        let overtakes = self
            .config
            .before(delivery)
            .any(|other| all[other].life == Life::Unpublished);
        only_if(!overtakes || !self.config.has(Rule::KeyCounter))?;
        all[delivery].commit = all
            .iter()
            .map(|other| u8::from(other.life != Life::Unpublished))
            .sum();
        all[delivery].life = Life::OnPrimary;
        Some(())
    }

    /// Replicates a published event to a majority of the replica set, or rolls it back.
    pub(super) fn decide_publish(&mut self, delivery: usize, life: Life) -> Option<()> {
        only_if(
            std::mem::replace(&mut self.state.deliveries[delivery].life, life) == Life::OnPrimary,
        )
    }

    pub(super) fn become_due(&mut self, delivery: usize) -> Option<()> {
        let document = &mut self.state.deliveries[delivery];
        let ended: Option<usize> = document.waits_for.take().map(usize::from);
        for worker in &mut self.state.workers {
            worker.past_deadline |= Some(worker.session) == ended;
        }
        only_if(document.life == Life::Pending && !std::mem::replace(&mut document.due, true))
    }

    pub(super) fn abort(&mut self, delivery: usize) -> Option<()> {
        only_if(self.state.deliveries[delivery].open.take()? != Open::Attended)
    }

    pub(super) fn commit_late(&mut self, delivery: usize) -> Option<()> {
        let document = std::mem::take(&mut self.state.deliveries[delivery]);
        let failed = Some((document.claims, Phase::Failed));
        self.judge(
            promise::DOUBT,
            self.state
                .workers
                .iter()
                .all(|worker| worker.hand[delivery] != failed),
        );
        only_if(document.open? == Open::CommitSent)
    }
}
