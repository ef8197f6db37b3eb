//! Enumerates the steps that are possible from a state.

use std::fmt;

use crate::config::Config;
use crate::database::{execute, may_expire, picks};
use crate::faults::{
    becomes_due, crash, drain, end_loose, end_takeover, expire, fill_or_free, lose, lose_race,
    pause, requeue, restart, resume, run_late, set_clock, stop,
};
use crate::invariants::{LIVES, check};
use crate::lanes::{answered, is_worth_a_look, look, seen};
use crate::liveness_lock::{
    cut, lock_silent, must_sign, reconnect, restart_server, run_out, send_sign, signed, suspend,
    suspended,
};
use crate::mutant::Mutant;
use crate::state::{D, H, Hold, L, Life, Lock, Row, State, Tx, W, worker_of};
use crate::statement::{Answer, Stmt};
use crate::takeover::{free, is_over, lock_ended, victim};
use crate::turns::{
    compose, is_due, lost_answer, must_settle, send_settlement, send_turn, settled, turned,
};
use crate::work::{
    commit_answered, commit_in_doubt, delay_commit, deliver_commit, fail, finish, give_up_looking,
    inspect, is_done_here, lose_session, start,
};

/// `None` if the step is impossible in this state, and an error if it violates an invariant.
pub(crate) type Effect = Option<Result<(), &'static str>>;

/// The description of a step in a trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    who: usize,
    what: &'static str,
    about: &'static str,
    delivery: Option<usize>,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.who {
            W => write!(f, "    ")?,
            who => write!(f, "W{} ", who + 1)?,
        }
        f.write_str(self.what)?;
        if !self.about.is_empty() {
            write!(f, " {}", self.about)?;
        }
        self.delivery
            .map_or(Ok(()), |delivery| write!(f, " d{}", delivery + 1))
    }
}

/// A step, and the state that results from it.
pub(crate) type Next = crate::explore::Next<Step, State>;

struct Steps<'a> {
    config: &'a Config,
    from: &'a State,
    found: &'a mut Vec<Next>,
}

/// The actor index for steps of the environment rather than of a worker.
const WORLD: usize = W;

impl Steps<'_> {
    fn add(
        &mut self,
        helpful: bool,
        who: usize,
        (what, about, delivery): (&'static str, &'static str, Option<usize>),
        act: impl FnOnce(&mut State) -> Effect,
    ) {
        let mut state = self.from.clone();
        let Some(effect) = act(&mut state) else {
            return;
        };
        state.settle_down(self.config);
        let broken = effect.and_then(|()| check(self.config, &state)).err();
        self.found.push(Next {
            step: Step {
                who,
                what,
                about,
                delivery,
            },
            state,
            helpful,
            broken,
        });
    }

    fn line(&mut self, worker: usize) {
        let (config, me) = (self.config, &self.from.workers[worker]);
        let owner = self.from.owner(worker);
        let Some(out) = me.out else { return };
        let name = out.stmt.name();
        if out.answer.is_some() {
            if me.life == Life::Up {
                self.add(true, worker, ("hears of", name, None), |state| {
                    Some(hear(config, state, worker))
                });
            }
        } else if me.life != Life::Down {
            self.run(worker, owner, &out.stmt, name);
        }
        if self.from.budget.lost > 0 {
            self.add(false, worker, ("never hears of", name, None), |state| {
                lose(config, state, worker)
            });
        }
    }

    fn run(&mut self, worker: usize, owner: u8, stmt: &Stmt, name: &'static str) {
        let config = self.config;
        if let Stmt::Turn(turn) = stmt
            && config.apart
            && turn.read.is_none()
            && turn.lanes != [0; H]
        {
            self.add(true, worker, ("reads in", name, None), |state| {
                let read = picks(config, state, turn);
                if let Some(Stmt::Turn(turn)) =
                    state.workers[worker].out.as_mut().map(|out| &mut out.stmt)
                {
                    turn.read = Some(read);
                }
                Some(Ok(()))
            });
            return;
        }
        self.add(true, worker, ("runs", name, None), |state| {
            let answer = match execute(config, state, owner, stmt)? {
                Ok(answer) => answer,
                Err(rule) => return Some(Err(rule)),
            };
            if let Some(out) = &mut state.workers[worker].out {
                out.answer = Some(answer);
            }
            Some(Ok(()))
        });
    }

    fn sending(&mut self, worker: usize) {
        let (config, from) = (self.config, self.from);
        let me = &from.workers[worker];
        if let Some(victim) = victim(from, worker) {
            if me.life == Life::Up {
                let known = me.handlers;
                self.add(true, worker, ("takes over", "", None), |state| {
                    Some(free(config, state, victim, known))
                });
            }
            return;
        }
        if !me.is_idle() {
            return;
        }
        self.silence(worker);
        let can_take_over = me.open || !config.lacks(Mutant::TakeoverNeedsSession);
        let expired = from
            .sessions
            .iter()
            .any(|row| is_over(config, row) && row.lock == Lock::None);
        if can_take_over && !me.unsure && expired {
            self.add(true, worker, ("runs", "lock_ended", None), |state| {
                lock_ended(config, state, worker).then_some(Ok(()))
            });
        }
        if !me.open {
            if !me.leaving_work {
                let (handlers, life) = (me.handlers, me.sign);
                self.add(true, worker, ("sends", "insert_session", None), |state| {
                    crate::work::send(
                        state,
                        worker,
                        Stmt::InsertSession {
                            handlers,
                            fresh: true,
                            life,
                        },
                    );
                    Some(Ok(()))
                });
            }
            return;
        }
        if must_sign(from, worker) {
            self.add(true, worker, ("sends", "sign", None), |state| {
                send_sign(state, worker);
                Some(Ok(()))
            });
            return;
        }
        if is_worth_a_look(config, from, worker) {
            self.add(true, worker, ("looks at", "lanes", None), |state| {
                look(config, state, worker);
                Some(Ok(()))
            });
        }
        self.session(worker);
    }

    /// Adds the steps in which a worker frees the idle lanes of a session whose liveness lock is missing, or takes it
    /// over.
    fn silence(&mut self, worker: usize) {
        let (config, from) = (self.config, self.from);
        if !config.signs || !from.workers[worker].open || must_sign(from, worker) {
            return;
        }
        for row in &from.sessions {
            let owner = row.owner;
            self.add(
                true,
                worker,
                ("misses a sign, runs", "suspend", None),
                |state| suspend(config, state, worker, owner),
            );
            self.add(true, worker, ("runs", "lock_silent", None), |state| {
                lock_silent(config, state, worker, owner)
            });
        }
    }

    fn session(&mut self, worker: usize) {
        let (config, from) = (self.config, self.from);
        if from.budget.rename > 0 {
            self.add(false, worker, ("sends", "rename_session", None), |state| {
                let (turn, no): (u8, u8) =
                    (state.workers[worker].turn + 1, state.workers[worker].no);
                state.budget.rename -= 1;
                crate::work::send(state, worker, Stmt::Rename { turn, no });
                Some(Ok(()))
            });
        }
        if must_settle(from, worker) {
            self.add(true, worker, ("sends", "settle", None), |state| {
                send_settlement(config, state, worker);
                Some(Ok(()))
            });
        }
        if is_due(config, from, worker) {
            self.add(true, worker, ("sends", "turn", None), |state| {
                send_turn(config, state, worker, false);
                Some(Ok(()))
            });
            if compose(config, from, worker, false).goes_on != 0 {
                self.add(true, worker, ("sends", "turn of a sweep", None), |state| {
                    send_turn(config, state, worker, true);
                    Some(Ok(()))
                });
            }
        }
        if is_done_here(config, from, worker) {
            self.add(true, worker, ("sends", "close_session", None), |state| {
                let turn = state.workers[worker].turn + 1;
                crate::work::send(state, worker, Stmt::Close { turn });
                Some(Ok(()))
            });
        }
    }

    fn deliveries(&mut self, worker: usize) {
        let (config, from) = (self.config, self.from);
        let me = &from.workers[worker];
        if me.life != Life::Up {
            return;
        }
        for place in 0..config.deliveries.len() {
            let one = Some(place);
            if me.orphans & (1 << place) != 0 {
                self.add(true, worker, ("ends orphan", "", one), |state| {
                    state.workers[worker].orphans &= !(1 << place);
                    Some(Ok(()))
                });
            }
            match me.held[place] {
                Hold::Free
                | Hold::Completed
                | Hold::Committed
                | Hold::Failed
                | Hold::Fatal
                | Hold::Unstarted => {}
                Hold::Queued => self.add(true, worker, ("starts", "", one), |state| {
                    start(config, state, worker, place)
                }),
                Hold::Running | Hold::Zombie => self.ends(worker, place),
                Hold::InTx => {
                    self.add(true, worker, ("commits", "", one), |state| {
                        commit_answered(state, worker, place)
                    });
                    self.add(false, worker, ("commits in doubt", "", one), |state| {
                        state.budget.lost = state.budget.lost.checked_sub(1)?;
                        commit_in_doubt(config, state, worker, place)
                    });
                }
                Hold::Doubt => {
                    self.add(true, worker, ("runs", "inspect", one), |state| {
                        inspect(config, state, worker, place)
                    });
                    self.add(false, worker, ("gives up", "inspect", one), |state| {
                        give_up_looking(config, state, worker, place)
                    });
                }
            }
        }
    }

    fn ends(&mut self, worker: usize, place: usize) {
        let (config, zombie) = (
            self.config,
            self.from.workers[worker].held[place] == Hold::Zombie,
        );
        if config.is_transactional(place) {
            self.add(
                false,
                worker,
                ("sends a delayed commit", "", Some(place)),
                |state| {
                    state.budget.lost = state.budget.lost.checked_sub(1)?;
                    delay_commit(state, worker, place)
                },
            );
        }
        let name = if config.is_transactional(place) {
            "runs complete_in"
        } else {
            "succeeds"
        };
        let one = Some(place);
        self.add(true, worker, (name, "", one), |state| {
            finish(config, state, worker, place)
        });
        for (name, how) in [("fails", Hold::Failed), ("fails for good", Hold::Fatal)] {
            if how == Hold::Fatal && (!config.dead_letters || zombie) {
                continue;
            }
            self.add(zombie, worker, (name, "", one), |state| {
                if !zombie {
                    state.budget.fail = state.budget.fail.checked_sub(1)?;
                }
                fail(config, state, worker, place, how);
                Some(Ok(()))
            });
        }
    }

    fn faults(&mut self, worker: usize) {
        let (config, from) = (self.config, self.from);
        let me = &from.workers[worker];
        let lives = matches!(me.life, Life::Up | Life::Paused);
        if from.budget.crash > 0 && lives {
            self.add(false, worker, ("dies", "", None), |state| {
                crash(state, worker)
            });
        }
        if me.life == Life::Down {
            self.add(true, worker, ("starts again", "", None), |state| {
                restart(config, state, worker)
            });
        }
        if from.budget.pause > 0 && me.life == Life::Up {
            self.add(false, worker, ("stands still", "", None), |state| {
                pause(state, worker)
            });
        }
        if me.life == Life::Paused {
            self.add(true, worker, ("goes on", "", None), |state| {
                resume(state, worker)
            });
        }
        if config.signs {
            self.add(
                false,
                worker,
                ("loses its connection with the sign", "", None),
                |state| cut(config, state, worker),
            );
            self.add(true, worker, ("listens again", "", None), |state| {
                reconnect(config, state, worker)
            });
            self.add(
                false,
                worker,
                ("passes its short deadline", "", None),
                |state| run_out(state, worker),
            );
        }
        if from.budget.full > 0 || from.workers[worker].full {
            self.add(
                false,
                worker,
                ("fills or frees its slots", "", None),
                |state| fill_or_free(state, worker),
            );
        }
        if from.budget.race > 0 {
            self.add(
                false,
                worker,
                ("loses a race for lanes", "", None),
                |state| lose_race(state, worker),
            );
        }
        if from.budget.leave > 0 {
            self.add(false, worker, ("is told to leave", "", None), |state| {
                stop(state, worker)
            });
        }
        if from.budget.drain == 0 {
            return;
        }
        for (handler, lane) in
            (0..config.handlers.min(H)).flat_map(|h| (0..config.lanes.min(L)).map(move |l| (h, l)))
        {
            self.add(false, worker, ("gives a lane away", "", None), |state| {
                drain(config, state, worker, handler, lane)
            });
        }
    }

    fn world(&mut self) {
        let (config, from) = (self.config, self.from);
        if from.budget.restart > 0 {
            self.add(
                false,
                WORLD,
                ("the server starts again", "", None),
                |state| restart_server(config, state),
            );
        }
        for row in &from.sessions {
            let owner = row.owner;
            let kept = from.is_kept(owner);
            if may_expire(config, from, row) {
                self.add(
                    !kept,
                    worker_of(owner),
                    ("loses its lease", "", None),
                    |state| expire(config, state, owner),
                );
            }
            if row.lock == Lock::Loose {
                self.add(
                    true,
                    WORLD,
                    ("a takeover ends without commit", "", None),
                    |state| end_takeover(state, owner),
                );
                self.add(
                    true,
                    WORLD,
                    ("a takeover commits unheard", "", None),
                    |state| Some(free(config, state, owner, 0)),
                );
            }
        }
        if from.budget.clock > 0 {
            self.add(
                false,
                WORLD,
                ("the server's clock is set", "", None),
                set_clock,
            );
        }
        for (place, (owner, stmt)) in from.late.iter().enumerate() {
            let worker = worker_of(*owner);
            self.add(false, worker, ("late runs", stmt.name(), None), |state| {
                run_late(config, state, place, false)
            });
            self.add(
                false,
                worker,
                ("late runs before a turn that waits:", stmt.name(), None),
                |state| run_late(config, state, place, true),
            );
        }
        for place in 0..config.deliveries.len().min(D) {
            self.delivery(place);
        }
    }

    fn delivery(&mut self, place: usize) {
        let (config, one) = (self.config, Some(place));
        let delivery = &self.from.deliveries[place];
        if delivery.delayed.is_some() {
            self.add(
                true,
                WORLD,
                ("the delayed commit arrives", "", one),
                |state| deliver_commit(config, state, place),
            );
        }
        if delivery.tx == Tx::Loose {
            self.add(true, WORLD, ("the server commits", "", one), |state| {
                end_loose(state, place, true)
            });
            self.add(true, WORLD, ("the server rolls back", "", one), |state| {
                end_loose(state, place, false)
            });
        }
        match delivery.row {
            Row::Hidden => self.add(true, WORLD, ("its publisher commits", "", one), |state| {
                becomes_due(config, state, place, Row::Hidden)
            }),
            Row::Later => {
                self.add(true, WORLD, ("becomes due", "", one), |state| {
                    becomes_due(config, state, place, Row::Later)
                });
            }
            Row::Dead if self.from.budget.requeue > 0 => {
                self.add(false, WORLD, ("requeue", "", one), |state| {
                    requeue(state, place)
                });
            }
            Row::Due | Row::Dead | Row::Done => {}
        }
    }
}

/// A worker processes the response to its statement.
fn hear(config: &Config, state: &mut State, worker: usize) -> Result<(), &'static str> {
    let Some(out) = state.workers[worker].out.take() else {
        return Ok(());
    };
    let Some(answer) = out.answer else {
        return Ok(());
    };
    if answer == Answer::SessionLost && state.row(state.owner(worker)).is_some() {
        return Err(LIVES);
    }
    match (&out.stmt, &answer) {
        (stmt, Answer::Ahead(number)) => {
            // The statement may have had other effects, so treat it as if its response was lost.
            lost_answer(config, state, worker, stmt);
            suspended(config, state, worker, *number);
        }
        (Stmt::Sign { life, fresh, .. }, Answer::Ok) => {
            signed(config, state, worker, *life, *fresh)
        }
        (Stmt::Sign { .. }, _) => lose_session(config, state, worker),
        (Stmt::InsertSession { fresh, life, .. }, Answer::Number(no)) => {
            let me = &mut state.workers[worker];
            (me.open, me.no, me.turn, me.valid, me.mark) = (true, *no, 0, *fresh, *life);
            look(config, state, worker);
        }
        (Stmt::InsertSession { .. }, _) => {}
        (Stmt::Rename { .. }, _) => state.workers[worker].refused = true,
        (Stmt::Shares, Answer::Seen { .. }) => seen(config, state, worker, &answer),
        (Stmt::Turn(turn), _) => return turned(config, state, worker, turn, &answer),
        (Stmt::Settle { .. }, _) => settled(config, state, worker, &out.stmt, &answer),
        (Stmt::Close { .. }, _) => crate::turns::leave(state, worker),
        (Stmt::Shares, _) => lose_session(config, state, worker),
        (Stmt::TouchSession { .. } | Stmt::Take { .. } | Stmt::HandBack { .. }, _) => {
            answered(config, state, worker, &out)
        }
    }
    Ok(())
}

/// Adds every step that is possible in the state `from`.
pub(crate) fn successors(config: &Config, from: &State, found: &mut Vec<Next>) {
    let mut steps = Steps {
        config,
        from,
        found,
    };
    for worker in 0..config.workers.len() {
        steps.line(worker);
        steps.sending(worker);
        steps.deliveries(worker);
        steps.faults(worker);
    }
    steps.world();
}
