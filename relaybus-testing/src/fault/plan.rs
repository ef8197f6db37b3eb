//! Fault plans, which decide which store calls fail and how.

use std::time::Duration;

/// A store operation into which a fault can be injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Op {
    /// A call to [`EventStore::setup`](relaybus::store::EventStore::setup), which creates the store's schema.
    Setup,
    /// A call to [`Backend::verify`](relaybus::store::Backend::verify), which checks the store's schema.
    Verify,
    /// A call to [`EventStore::begin`](relaybus::store::EventStore::begin), which opens a transaction.
    Begin,
    /// A call to [`EventStore::append`](relaybus::store::EventStore::append), which stores events in the caller's
    /// transaction.
    Append,
    /// A call to [`Outbox::append_alone`](relaybus::store::Outbox::append_alone), which stores events in their
    /// own transaction.
    AppendAlone,
    /// A call to [`Outbox::open_session`](relaybus::store::Outbox::open_session), which registers a worker with
    /// the store.
    OpenSession,
    /// A call to [`StoreSession::turn`](relaybus::store::StoreSession::turn), which runs one dispatch cycle: it completes
    /// deliveries, renews the worker's lease and claims new deliveries.
    Turn,
    /// A call to [`StoreSession::settle`](relaybus::store::StoreSession::settle), which reschedules, dead-letters or
    /// releases claimed deliveries.
    Settle,
    /// A call to [`EventStore::complete_in`](relaybus::store::EventStore::complete_in), which completes a delivery
    /// inside its handler's transaction.
    CompleteIn,
    /// The commit of a transaction that the store opened.
    Commit,
    /// The rollback of a transaction that the store opened.
    Rollback,
    /// A call to [`Outbox::inspect`](relaybus::store::Outbox::inspect), which reports whether a worker still
    /// holds a delivery.
    Inspect,
    /// A call to [`StoreSession::close`](relaybus::store::StoreSession::close), which deregisters a worker
    /// and releases its deliveries.
    CloseSession,
    /// A call to [`AdminStore::list_deliveries`](relaybus::store::operate::AdminStore::list_deliveries).
    ListDeliveries,
    /// A call to [`AdminStore::list_events`](relaybus::store::operate::AdminStore::list_events).
    ListEvents,
    /// A call to [`AdminStore::requeue`](relaybus::store::operate::AdminStore::requeue), which makes dead letters pending again.
    Requeue,
    /// A call to [`AdminStore::statistics`](relaybus::store::operate::AdminStore::statistics), which counts deliveries by
    /// status.
    Statistics,
    /// A call to [`AdminStore::backlog`](relaybus::store::operate::AdminStore::backlog), which lists the handlers that have
    /// unfinished deliveries.
    Backlog,
    /// A call to [`RetentionStore::purge`](relaybus::store::RetentionStore::purge), which deletes data that is past its
    /// retention period.
    Purge,
    /// A call to [`Outbox::watch`](relaybus::store::Outbox::watch), which subscribes to commit notifications.
    Watch,
    /// A call to [`Backend::close`](relaybus::store::Backend::close), which shuts the store down.
    Close,
}

impl Op {
    const ALL: [Self; 21] = [
        Self::Setup,
        Self::Verify,
        Self::Begin,
        Self::Append,
        Self::AppendAlone,
        Self::OpenSession,
        Self::Turn,
        Self::Settle,
        Self::CompleteIn,
        Self::Commit,
        Self::Rollback,
        Self::Inspect,
        Self::CloseSession,
        Self::ListDeliveries,
        Self::ListEvents,
        Self::Requeue,
        Self::Statistics,
        Self::Backlog,
        Self::Purge,
        Self::Watch,
        Self::Close,
    ];

    /// The operation of this name.
    pub(super) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|op| op.name() == name)
    }

    /// Returns the operation's method name, such as `append_alone`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Setup => "setup",
            Self::Verify => "verify",
            Self::Begin => "begin",
            Self::Append => "append",
            Self::AppendAlone => "append_alone",
            Self::OpenSession => "open_session",
            Self::Turn => "turn",
            Self::Settle => "settle",
            Self::CompleteIn => "complete_in",
            Self::Commit => "commit",
            Self::Rollback => "rollback",
            Self::Inspect => "inspect",
            Self::CloseSession => "close_session",
            Self::ListDeliveries => "list_deliveries",
            Self::ListEvents => "list_events",
            Self::Requeue => "requeue",
            Self::Statistics => "statistics",
            Self::Backlog => "backlog",
            Self::Purge => "purge",
            Self::Watch => "watch",
            Self::Close => "close",
        }
    }
}

/// A fault to inject into one store call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// The call fails before the store does anything. If the call is a commit, the transaction is rolled back and the
    /// error says that the commit definitely failed.
    Fail,
    /// The request never reaches the store, and the caller gets an error. If the call is a commit, the transaction is
    /// not committed, and the error says that the outcome is unknown.
    LoseRequest,
    /// The store performs the operation, but the response is lost and the caller gets an error. If the call is a
    /// commit, the transaction is committed, but the error says that the outcome is unknown.
    LoseAnswer,
    /// The request is delayed by this duration before it reaches the store.
    Delay(Duration),
    /// The store performs the operation immediately, and the response is delayed by this duration.
    DelayAnswer(Duration),
    /// The request never reaches the store and the call never returns, so the caller must time out or cancel it.
    Hang,
}

/// Decides which faults are injected into which store calls. A new plan injects none.
///
/// [`FaultPlan::on`] scripts a fault for a specific call of an operation. [`FaultPlan::seeded`] enables random faults
/// for all calls that have no scripted fault.
///
/// ```
/// use std::time::Duration;
/// use relaybus_testing::fault::{Fault, FaultPlan, Op};
/// let plan = FaultPlan::new()
///     .on(Op::Turn, 3, Fault::LoseAnswer)
///     .seeded(42)
///     .fail(0.02)
///     .delay(0.2, Duration::from_millis(50))
///     .sparing(&[Op::Setup]);
/// # let _ = plan;
/// ```
#[derive(Clone, Debug, Default)]
pub struct FaultPlan {
    script: Vec<(Op, u64, Fault)>,
    seed: Option<fastrand::Rng>,
    rates: Rates,
    spared: Vec<Op>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Rates {
    fail: f64,
    lose_request: f64,
    lose_answer: f64,
    delay: f64,
    longest_delay: Duration,
}

impl FaultPlan {
    /// Creates a plan that injects no faults.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Injects `fault` into call number `call` of `op`. Calls are numbered from 1.
    #[must_use]
    pub fn on(mut self, op: Op, call: u64, fault: Fault) -> Self {
        self.script.push((op, call, fault));
        self
    }

    /// Enables random faults, which are reproducible for the same `seed`. Set their probabilities with
    /// [`fail`](Self::fail), [`lose_request`](Self::lose_request), [`lose_answer`](Self::lose_answer) and
    /// [`delay`](Self::delay). All probabilities default to zero.
    #[must_use]
    pub fn seeded(mut self, seed: u64) -> Self {
        self.seed = Some(fastrand::Rng::with_seed(seed));
        self
    }

    /// Sets the probability, from 0 to 1, that a call fails before the store does anything ([`Fault::Fail`]).
    #[must_use]
    pub fn fail(mut self, rate: f64) -> Self {
        self.rates.fail = rate;
        self
    }

    /// Sets the probability, from 0 to 1, that a request is lost before it reaches the store ([`Fault::LoseRequest`]).
    #[must_use]
    pub fn lose_request(mut self, rate: f64) -> Self {
        self.rates.lose_request = rate;
        self
    }

    /// Sets the probability, from 0 to 1, that the store's response is lost ([`Fault::LoseAnswer`]).
    #[must_use]
    pub fn lose_answer(mut self, rate: f64) -> Self {
        self.rates.lose_answer = rate;
        self
    }

    /// Sets the probability, from 0 to 1, that a call is delayed by a random duration of up to `longest`. Half of the
    /// delays occur before the store performs the operation, and half of them after.
    #[must_use]
    pub fn delay(mut self, rate: f64, longest: Duration) -> Self {
        (self.rates.delay, self.rates.longest_delay) = (rate, longest);
        self
    }

    /// Excludes these store operations from random faults. Faults that you schedule with [`FaultPlan::on`] still apply
    /// to them.
    #[must_use]
    pub fn sparing(mut self, ops: &[Op]) -> Self {
        self.spared.extend_from_slice(ops);
        self
    }

    /// The fault of this call.
    pub(super) fn decide(&mut self, op: Op, call: u64) -> Option<Fault> {
        if let Some((_, _, fault)) = self
            .script
            .iter()
            .find(|(on, number, _)| *on == op && *number == call)
        {
            return Some(*fault);
        }
        let seed = self.seed.as_mut()?;
        // Drawn for spared calls too, so that sparing one operation leaves the faults of the others
        // where they were.
        let (drawn, late, after) = (seed.f64(), seed.f64(), seed.bool());
        if self.spared.contains(&op) {
            return None;
        }
        let rates = self.rates;
        let mut bound = 0.0;
        let mut falls_below = |rate: f64| {
            bound += rate;
            drawn < bound
        };
        if falls_below(rates.fail) {
            Some(Fault::Fail)
        } else if falls_below(rates.lose_request) {
            Some(Fault::LoseRequest)
        } else if falls_below(rates.lose_answer) {
            Some(Fault::LoseAnswer)
        } else if falls_below(rates.delay) {
            let delay = rates.longest_delay.mul_f64(late);
            Some(if after {
                Fault::DelayAnswer(delay)
            } else {
                Fault::Delay(delay)
            })
        } else {
            None
        }
    }
}
