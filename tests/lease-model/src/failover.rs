//! The PostgreSQL store's protocol when the database loses a suffix of its commits.
//!
//! The main model identifies a delivery by its index, so it cannot give one id to two events. This one can, and is
//! smaller in other ways: two workers share one key. A standby copies the primary at any moment and replaces it at any
//! later one. Leases never expire, so work must continue without a takeover.

use std::fmt;

use crate::explore::{Model, Next, Report, explore};

/// Invariant: if a failover loses a delivery and its id is reused, a write for the lost delivery does not change the
/// new one.
pub const OWN_ROW: &str = "a write changes only the delivery that was claimed";
/// Invariant: on the primary, the deliveries of one key finish in order.
pub const IN_ORDER: &str = "a delivery ends only at the head of its key";
/// A server restart does not end a session.
pub const KEEPS_SESSION: &str = "only a failover ends a session";

const EVENTS: u8 = 3;

/// A rule of the protocol that a search can leave out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// A session checks for a failover (a new PostgreSQL timeline) when it opens a connection.
    CheckOnConnect,
    /// Behind a connection pooler, a session checks for a failover in each transaction.
    CheckOnBegin,
    /// A handler's transaction checks for a failover when it completes a delivery.
    CheckOnCompletion,
    /// A session continues after a reconnect if there was no failover.
    SurviveRestart,
    /// After a failover, a worker's new session releases its old session.
    ReleaseOldSession,
}

/// The scenario that one search explores.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// Whether completions use the handler's connection, and also compare the due time.
    pub transactional: bool,
    /// Whether the worker connects through a pooler, so that its connection survives a failover.
    pub pooled: bool,
    /// The maximum number of deliveries in a run.
    pub run: usize,
    /// The rule that is left out.
    pub without: Option<Rule>,
}

#[derive(Clone, Copy, Debug, Hash)]
struct Row {
    id: u8,
    claims: u8,
    event: u8,
}

#[derive(Clone, Debug, Default, Hash)]
struct Database {
    rows: Vec<Row>,
    next_id: u8,
    /// The session that owns the lane, as its worker and the timeline on which it opened.
    owner: Option<(usize, u8)>,
}

#[derive(Clone, Debug, Default, Hash)]
struct Worker {
    timeline: u8,
    is_disconnected: bool,
    is_lost: bool,
    run: Vec<Row>,
}

/// The servers and the workers.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct State {
    primary: Database,
    standby: Database,
    timeline: u8,
    published: u8,
    has_retried: bool,
    workers: [Worker; 2],
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    Publish,
    Replicate,
    Restart,
    FailOver,
    Reopen(usize),
    Send(usize, Statement),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Statement {
    Claim,
    YieldLane,
    Complete,
    Retry,
    DeadLetter,
}

/// `None` if the step is impossible in this state, and an error if it violates an invariant.
type Effect = Option<Result<(), &'static str>>;

impl Config {
    /// Searches at most `limit` states.
    #[must_use]
    pub fn search(&self, limit: usize) -> Report {
        explore(self, format!("{self:?}"), limit)
    }

    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn apply(&self, state: &mut State, step: Step) -> Effect {
        match step {
            Step::Publish if state.published < EVENTS => {
                let (id, event) = (state.primary.next_id, state.published);
                state.primary.rows.push(Row {
                    id,
                    claims: 0,
                    event,
                });
                (state.primary.next_id, state.published) = (id + 1, event + 1);
            }
            Step::Replicate if state.timeline == 0 => state.standby = state.primary.clone(),
            Step::FailOver if state.timeline == 0 => {
                (state.primary, state.timeline) = (std::mem::take(&mut state.standby), 1);
                return self.apply(state, Step::Restart);
            }
            Step::Restart => {
                for worker in &mut state.workers {
                    worker.is_disconnected = !self.pooled;
                }
            }
            Step::Reopen(me) if state.workers[me].is_lost => {
                let old = (me, state.workers[me].timeline);
                if self.has(Rule::ReleaseOldSession) && state.primary.owner == Some(old) {
                    state.primary.owner = None;
                }
                state.workers[me] = Worker {
                    timeline: state.timeline,
                    ..Worker::default()
                };
            }
            Step::Send(me, statement) if !state.workers[me].is_lost => {
                return self.send(state, me, statement);
            }
            _ => return None,
        }
        Some(Ok(()))
    }

    fn send(&self, state: &mut State, me: usize, statement: Statement) -> Effect {
        let (worker, database) = (&mut state.workers[me], &mut state.primary);
        let is_stale = worker.timeline != state.timeline;
        let in_handler = self.transactional && statement == Statement::Complete;
        if in_handler && is_stale && self.has(Rule::CheckOnCompletion) {
            worker.run.clear();
            return Some(Ok(()));
        }
        if !in_handler {
            let connects = std::mem::take(&mut worker.is_disconnected);
            let checks = connects && self.has(Rule::CheckOnConnect)
                || self.pooled && self.has(Rule::CheckOnBegin);
            if checks && is_stale || connects && !self.has(Rule::SurviveRestart) {
                worker.is_lost = true;
                worker.run.clear();
                return Some(is_stale.then_some(()).ok_or(KEEPS_SESSION));
            }
        }
        let session = (me, worker.timeline);
        if matches!(statement, Statement::Claim | Statement::YieldLane) {
            if !worker.run.is_empty() || *database.owner.get_or_insert(session) != session {
                return None;
            }
            if statement == Statement::Claim {
                worker.run.extend(database.rows.iter().take(self.run));
            } else {
                database.owner = None;
            }
            return Some(Ok(()));
        }
        let held = (!worker.run.is_empty()).then(|| worker.run.remove(0))?;
        let matches = |row: &Row| {
            (row.id, row.claims) == (held.id, held.claims)
                && (!in_handler || row.event == held.event)
        };
        match database.rows.iter().position(matches) {
            None => worker.run.clear(),
            Some(at) if database.rows[at].event != held.event => return Some(Err(OWN_ROW)),
            Some(_) if statement == Statement::Retry && state.has_retried => return None,
            Some(at) if statement == Statement::Retry => {
                state.has_retried = true;
                database.rows[at].claims += 1;
                worker.run.clear();
            }
            Some(0) => _ = database.rows.remove(0),
            Some(_) => return Some(Err(IN_ORDER)),
        }
        Some(Ok(()))
    }
}

impl Model for Config {
    type State = State;
    type Step = Step;

    fn start(&self) -> State {
        State::default()
    }

    fn has_ended(&self, state: &State) -> bool {
        state.published == EVENTS && state.primary.rows.is_empty()
    }

    fn successors(&self, state: &State, found: &mut Vec<Next<Step, State>>) {
        use Statement::{Claim, Complete, DeadLetter, Retry, YieldLane};
        let mut steps = vec![
            Step::Publish,
            Step::Replicate,
            Step::Restart,
            Step::FailOver,
        ];
        for me in 0..state.workers.len() {
            steps.push(Step::Reopen(me));
            steps.extend(
                [Claim, YieldLane, Complete, Retry, DeadLetter].map(|one| Step::Send(me, one)),
            );
        }
        for step in steps {
            let mut state = state.clone();
            if let Some(result) = self.apply(&mut state, step) {
                let helpful = matches!(
                    step,
                    Step::Publish | Step::Reopen(_) | Step::Send(_, Claim | Complete)
                );
                found.push(Next {
                    step,
                    state,
                    helpful,
                    broken: result.err(),
                });
            }
        }
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}
