//! A worker's steps: sending its session's commands, running handlers and crashing.

use super::config::{Rule, promise};
use super::server::{World, only_if};
use super::state::{Change, Command, Delivery, Lease, Life, List, Open, Phase, WORKERS, Worker};

/// The outcome of sending a command.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Fate {
    Answered,
    AnswerLost,
    /// The command arrives at any later time, or never.
    Late,
    /// The command's first statement runs now, and the others arrive late.
    HalfWay,
}

/// A worker in the middle of a step.
pub(super) struct Acting<'a, 'c> {
    pub(super) world: &'a mut World<'c>,
    pub(super) worker: usize,
    pub(super) fate: Fate,
}

impl Acting<'_, '_> {
    fn me(&mut self) -> &mut Worker {
        &mut self.world.state.workers[self.worker]
    }

    fn has(&self, rule: Rule) -> bool {
        self.world.config.has(rule)
    }

    /// Sends a command, and returns the response if one arrives.
    fn send(&mut self, command: Command) -> Option<Option<bool>> {
        match (self.fate, command) {
            (Fate::Answered, _) => return self.world.execute(command).map(Some),
            (Fate::AnswerLost, _) => return self.world.execute(command).map(|_| None),
            (Fate::Late, _) => self.world.state.late = Some(command),
            (Fate::HalfWay, Command::Settle { failed, mut run }) => {
                let mut first = List::default();
                first[failed] = run[failed].take();
                self.world.execute(Command::Settle { failed, run: first })?;
                self.world.state.late = Some(Command::Settle { failed, run });
            }
            (Fate::HalfWay, _) => return None,
        }
        Some(None)
    }

    /// Reads the run that begins with `head`.
    pub(super) fn read(&mut self, head: usize) -> Option<()> {
        let (config, me, all) = (self.world.config, *self.me(), self.world.state.deliveries);
        let leaving = if self.has(Rule::LeavingIsMasked) {
            me.leaving
        } else {
            0
        };
        only_if(me.pairs & !leaving & config.pair(head) != 0 && all[head].due)?;
        let is_busy = |delivery: usize| {
            me.read[delivery].is_some()
                || (me.hand[delivery].is_some() && config.has(Rule::HandLeftOut))
                || (me.orphans[delivery].is_some() && config.has(Rule::OrphansStayBusy))
        };
        only_if(!config.key_of(head).any(is_busy))?;
        let is_seen = |&delivery: &usize| {
            all[delivery].life == Life::Pending
                || (all[delivery].life == Life::OnPrimary && !config.has(Rule::MajorityReads))
        };
        let run = || {
            config
                .key_of(head)
                .filter(is_seen)
                .take_while(|&delivery| all[delivery].due || !config.has(Rule::CutAtNotDue))
        };
        only_if(run().next()? == head)?;
        // A delivery that was claimed before forms a run of its own.
        let fresh = run().take_while(|&delivery| all[delivery].claims == 0);
        for delivery in fresh.chain([head]) {
            self.me().read[delivery] = Some(all[delivery].claims);
        }
        Some(())
    }

    /// Writes newly claimed deliveries to the session's document. If there are none, this only renews the lease.
    pub(super) fn record(&mut self) -> Option<()> {
        let read = std::mem::take(&mut self.me().read);
        if self.change(read, 0, 0)? || !self.has(Rule::RecordBeforeHandOut) {
            for (held, claims) in self.me().hand.iter_mut().zip(read) {
                *held = claims.map(|claims| (claims, Phase::Waiting)).or(*held);
            }
        }
        Some(())
    }

    pub(super) fn take(&mut self, delivery: usize) -> Option<()> {
        let (pair, me) = (self.world.config.pair(delivery), *self.me());
        // Do not let a worker retake a lane that its session owns without its knowledge, as after a lost response. That
        // would hide the bug, and a real worker with enough lanes would not do it.
        let own = self.world.state.sessions[me.session]
            .unwrap_or_default()
            .pairs;
        only_if(me.pairs & pair == 0 && (own & pair == 0 || me.must_record))?;
        self.change(List::default(), pair, 0).map(drop)
    }

    pub(super) fn decide_to_hand_back(&mut self, delivery: usize) -> Option<()> {
        let (pair, me) = (self.world.config.pair(delivery), self.me());
        only_if(me.pairs & !me.leaving & pair != 0)?;
        me.leaving |= pair;
        Some(())
    }

    pub(super) fn hand_back(&mut self) -> Option<()> {
        let (config, me) = (self.world.config, *self.me());
        let busy = config
            .deliveries()
            .filter(|&delivery| me.hand[delivery].is_some() && config.has(Rule::HandBackWhenIdle));
        let idle = busy.fold(me.leaving, |idle, delivery| idle & !config.pair(delivery));
        only_if(idle != 0)?;
        self.change(List::default(), 0, idle).map(drop)
    }

    /// Sends a command on the session's document, and returns whether the worker learns that it was applied.
    fn change(&mut self, read: List, take: u8, hand_back: u8) -> Option<bool> {
        let me = *self.me();
        only_if(me.read == List::default())?;
        let is_record = take | hand_back == 0;
        let list =
            std::array::from_fn(|delivery| read[delivery].or(me.hand[delivery].map(|held| held.0)));
        let list = (is_record || self.has(Rule::EveryCommandLists)).then_some(list);
        let pairs = (me.pairs | take) & !hand_back;
        let written = (!is_record || me.must_record).then_some(pairs);
        let change = Change {
            session: me.session,
            list,
            pairs: written,
        };
        if self.send(Command::Session(change))?.is_none() {
            self.me().must_record = self.has(Rule::PairsAfterDoubt);
            if self.has(Rule::LeavingIsMasked) {
                self.me().pairs &= !hand_back;
                self.me().leaving &= !hand_back;
            }
            return Some(false);
        }
        if let Some(session) = &mut self.world.state.sessions[me.session] {
            session.lease = Lease::Running;
        } else if self.keeps_reservations() {
            let is_limited = self.world.config.troubles.contains('G');
            self.world.judge(promise::LIMIT, !is_limited);
            (self.me().pairs, self.me().leaving) = (0, 0);
            return Some(false);
        } else if self.has(Rule::RecordNeedsDocument) {
            let cancels: bool = (0..me.hand.len()).any(|held| me.is(held, Phase::Running));
            self.judge_pause(!cancels);
            self.lose_session();
            return Some(false);
        }
        *self.me() = Worker {
            pairs,
            leaving: me.leaving & pairs,
            past_deadline: false,
            must_record: false,
            ..me
        };
        Some(true)
    }

    /// Whether a worker whose session was taken over continues with the deliveries that are reserved for it. The model
    /// omits extending their reservation, because they may become due at any moment anyway.
    fn keeps_reservations(&mut self) -> bool {
        let (me, all) = (*self.me(), self.world.state.deliveries);
        let mut held = me.hand.into_iter().zip(all);
        self.world.config.uses_reservations()
            && !me.past_deadline
            && held
                .any(|(held, document)| held.is_some_and(|held| document.is_reserved_for(held.0)))
    }

    fn judge_pause(&mut self, kept: bool) {
        let troubles: &str = &self.world.config.troubles;
        if troubles.contains('s') && !troubles.contains(['T', 'G']) && !self.me().past_deadline {
            self.world.judge(promise::PAUSE, kept);
        }
    }

    fn lose_session(&mut self) {
        let me = *self.me();
        self.world
            .state
            .open_session(self.worker, me.session + WORKERS);
        self.me().orphans = me.orphans;
        for (delivery, held) in me.hand.into_iter().enumerate() {
            match held {
                Some((claims, Phase::Running)) => self.me().orphans[delivery] = Some(claims),
                Some((_, Phase::Committing)) => {
                    self.world.state.deliveries[delivery].open = Some(Open::Abandoned)
                }
                _ => {}
            }
        }
    }

    /// Moves an in-flight delivery to its next phase, and returns its fencing token.
    fn advance(&mut self, delivery: usize, from: Phase, to: Phase) -> Option<u8> {
        let (claims, phase) = self.me().hand[delivery].as_mut()?;
        (std::mem::replace(phase, to) == from).then_some(*claims)
    }

    pub(super) fn start(&mut self, delivery: usize) -> Option<()> {
        let (config, me, workers) = (self.world.config, *self.me(), self.world.state.workers);
        let claims = self.advance(delivery, Phase::Waiting, Phase::Running)?;
        only_if(!me.past_deadline || !self.has(Rule::LocalDeadline))?;
        let is_over = |other: usize| {
            me.hand[other].is_none()
                || (me.is(other, Phase::Succeeded) && !config.has(Rule::NextAfterCompletion))
        };
        only_if(config.before(delivery).all(is_over))?;

        let sessions = self.world.state.sessions;
        // Whether the session was taken over for missed heartbeats, and the worker has not noticed yet.
        let is_evicted =
            |worker: &Worker| config.troubles.contains('s') && sessions[worker.session].is_none();
        let is_fenced = |worker: &Worker| is_evicted(worker) && config.troubles.contains('T');
        if is_fenced(&me) {
            return Some(());
        }
        let runs = |other: usize| {
            me.orphans[other].is_some()
                || workers.iter().any(|worker| {
                    !worker.past_deadline && !is_fenced(worker) && worker.is(other, Phase::Running)
                })
        };
        let world = &mut *self.world;
        let document = world.state.deliveries[delivery];
        world.judge(promise::ALONE, !config.key_of(delivery).any(runs));
        world.judge(promise::ORDER, world.is_next(delivery));
        if is_evicted(&me) {
            world.judge(promise::ORDER, document.life == Life::Pending);
            world.judge(promise::ATTEMPTS, document.is_counted);
            return Some(());
        }
        world.judge(promise::DUE, document.due);
        world.judge(promise::CLAIM, document.is_under(claims) && !document.ran);
        world.judge(promise::DURABLE, document.life != Life::Unpublished);
        world.state.deliveries[delivery].ran = true;
        Some(())
    }

    pub(super) fn succeed(&mut self, delivery: usize) -> Option<()> {
        if !self.world.config.troubles.contains('T') {
            return self
                .advance(delivery, Phase::Running, Phase::Succeeded)
                .map(drop);
        }
        let claims = self.advance(delivery, Phase::Running, Phase::Committing)?;
        if self.world.finds(delivery, claims)? {
            self.world.state.deliveries[delivery].open = Some(Open::Attended);
        } else {
            self.forget_run(delivery);
        }
        Some(())
    }

    pub(super) fn fail(&mut self, delivery: usize) -> Option<()> {
        self.advance(delivery, Phase::Running, Phase::Failed)
            .map(drop)
    }

    pub(super) fn complete(&mut self, delivery: usize) -> Option<()> {
        let claims = self.advance(delivery, Phase::Succeeded, Phase::Succeeded)?;
        if self.send(Command::Complete { delivery, claims })?.is_some() {
            self.me().hand[delivery] = None;
            let has_missed: bool = self.world.state.deliveries[delivery].life == Life::Pending;
            self.judge_pause(!has_missed);
            if has_missed && self.has(Rule::LookAfterMiss) {
                self.forget_run(delivery);
            }
            self.count_next_reserved(delivery);
        }
        Some(())
    }

    fn count_next_reserved(&mut self, completed: usize) {
        let (config, hand) = (self.world.config, self.me().hand);
        let mut rest = config.key_of(completed);
        if let Some((next, (claims, _))) = rest.find_map(|next| Some((next, hand[next]?))) {
            let document: &mut Delivery = &mut self.world.state.deliveries[next];
            document.is_counted |= document.is_reserved_for(claims)
                && !document.due
                && config.uses_reservations()
                && config.has(Rule::ReservedStartsAreCounted);
        }
    }

    pub(super) fn settle(&mut self, failed: usize) -> Option<()> {
        only_if(self.me().is(failed, Phase::Failed))?;
        let mut run = List::default();
        for delivery in self.world.config.key_of(failed) {
            run[delivery] = self.me().hand[delivery].map(|held| held.0);
        }
        if self.send(Command::Settle { failed, run })?.is_some() {
            self.forget_run(failed);
        }
        Some(())
    }

    pub(super) fn commit(&mut self, delivery: usize) -> Option<()> {
        self.advance(delivery, Phase::Committing, Phase::InDoubt)?;
        if self.fate == Fate::Answered {
            self.world.state.deliveries[delivery] = Delivery::default();
            self.me().hand[delivery] = None;
        } else {
            self.world.state.deliveries[delivery].open = Some(Open::CommitSent);
        }
        Some(())
    }

    pub(super) fn inspect(&mut self, delivery: usize) -> Option<()> {
        let claims = self.advance(delivery, Phase::InDoubt, Phase::Failed)?;
        let document = self.world.state.deliveries[delivery];
        only_if(document.open.is_none() || !self.has(Rule::DoubtWaits))?;
        if document.life == Life::Completed {
            self.me().hand[delivery] = None;
        } else if !document.is_under(claims) {
            self.forget_run(delivery);
        }
        Some(())
    }

    fn forget_run(&mut self, delivery: usize) {
        for other in self.world.config.key_of(delivery) {
            self.me().hand[other] = None;
        }
    }

    /// A handler returns after its worker has lost the session, and the worker tries to complete the delivery.
    pub(super) fn end_orphan(&mut self, delivery: usize) -> Option<()> {
        let claims = self.me().orphans[delivery].take()?;
        let is_reserved: bool = self.world.state.deliveries[delivery].is_reserved_for(claims);
        let found = self.world.execute(Command::Complete { delivery, claims })?;
        self.world.judge(promise::FENCE, !found || is_reserved);
        Some(())
    }

    /// Moves the worker's lease toward expiry, as time passes without a renewal.
    pub(super) fn age(&mut self, from: Lease, to: Lease) -> Option<()> {
        self.me().past_deadline = to == Lease::Over;
        let session = self.me().session;
        only_if(
            std::mem::replace(&mut self.world.state.sessions[session].as_mut()?.lease, to) == from,
        )
    }

    /// The worker crashes, and a new process replaces it.
    pub(super) fn crash(&mut self) -> Option<()> {
        let session = self.me().session;
        if let Some(session) = &mut self.world.state.sessions[session] {
            session.lease = Lease::Over;
        }
        self.lose_session();
        self.me().orphans = List::default();
        Some(())
    }
}
