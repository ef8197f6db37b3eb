//! The handlers. Each notes in the journal when it starts and when it is about to succeed.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use relaybus::{
    AnyTransaction, BoxError, Envelope, Error, HandlerContext, RelayBus, Result, State, consumer,
};
use relaybus_stores::SqliteStore;
use sqlx::SqliteConnection;

use super::base::{Base, Connection};
use super::events::{Booked, Chore, Moved, Poison, Tallied};
use super::journal::{DEADLOCK, Journal, Start, What};
use crate::sim::features::{Features, request_to_wait};

/// The state that the handlers of a process share.
#[derive(Debug)]
pub(super) struct World {
    pub(super) journal: Journal,
    pub(super) process: u32,
    pub(super) chance: Mutex<fastrand::Rng>,
    pub(super) features: Features,
}

impl World {
    pub(super) fn starts(&self, context: &HandlerContext, name: &str) {
        let start = Start {
            handler: context.handler().as_str().to_owned(),
            event: context.event_id().as_str().to_owned(),
            name: name.to_owned(),
            key: context.key().map(|key| key.as_str().to_owned()),
            claims: context.fencing_token().claims,
            attempt: context.attempt(),
        };
        self.journal.enter(self.process, &What::Start(start));
    }

    pub(super) fn succeeds(&self, context: &HandlerContext) {
        let (handler, event) = (
            context.handler().as_str().to_owned(),
            context.event_id().as_str().to_owned(),
        );
        self.journal
            .enter(self.process, &What::Ok { handler, event });
    }

    /// Records a deadlock in the journal. PostgreSQL may abort a handler that waits behind deadlocked publishers, and
    /// the bus then reruns the handler within the same attempt without notifying observers.
    fn note_conflict(&self, context: &HandlerContext, error: &Error) {
        let causes = std::iter::successors(Some(error as &dyn std::error::Error), |e| e.source());
        let mut codes = causes.filter_map(|cause| {
            let error: &sqlx::Error = cause.downcast_ref()?;
            error.as_database_error()?.code()
        });
        if codes.any(|code| code == DEADLOCK) {
            let failed = What::Failed {
                handler: context.handler().as_str().to_owned(),
                event: context.event_id().as_str().to_owned(),
                code: DEADLOCK.to_owned(),
            };
            self.journal.enter(self.process, &failed);
        }
    }

    pub(super) fn one_in(&self, many: u32) -> bool {
        self.chance
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .u32(0..many)
            == 0
    }

    /// If the seed enables rate limits, sometimes returns an error that postpones the delivery or reports a rate limit.
    pub(super) fn asks_to_wait(&self) -> Result {
        if self.features.rate_limits && self.one_in(300) {
            return Err(request_to_wait(
                &mut self.chance.lock().unwrap_or_else(PoisonError::into_inner),
            ));
        }
        Ok(())
    }

    /// Sometimes sleeps, so that a kill can interrupt a handler in the middle of a call.
    pub(super) async fn takes_a_while(&self) {
        if self.one_in(10) {
            let millis = self
                .chance
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .u64(1..40);
            tokio::time::sleep(Duration::from_millis(millis)).await;
        }
    }
}

/// Writes an effect and publishes a follow-up event, both in the handler's transaction.
async fn ledger<B: Base>(
    event: &Moved,
    tx: &mut Connection<B>,
    bus: &RelayBus<B>,
    world: &World,
    context: &HandlerContext,
) -> std::result::Result<(), BoxError> {
    world.starts(context, &event.name);
    B::effect(tx, &event.name, event.key.as_deref(), world.process).await?;
    let booked = Booked {
        name: event.name.clone(),
        key: event.key.clone(),
    };
    let published = bus.publish(tx, booked).await;
    published.inspect_err(|error| world.note_conflict(context, error))?;
    if world.one_in(30) {
        return Err("changed its mind after writing".into());
    }
    if world.one_in(50) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    world.succeeds(context);
    Ok(())
}

/// [`ledger`] in SQLite's transactions.
#[consumer(Moved, id = "ledger", transactional)]
pub(super) async fn sqlite_ledger(
    event: &Moved,
    tx: &mut SqliteConnection,
    bus: State<RelayBus<SqliteStore>>,
    world: State<World>,
    context: &HandlerContext,
) -> std::result::Result<(), BoxError> {
    ledger::<SqliteStore>(event, tx, &bus, &world, context).await
}

/// [`ledger`] in PostgreSQL's transactions.
#[cfg(feature = "postgres")]
#[consumer(Moved, id = "ledger", transactional)]
pub(super) async fn postgres_ledger(
    event: &Moved,
    tx: &mut sqlx::PgConnection,
    bus: State<RelayBus<relaybus_stores::PostgresStore>>,
    world: State<World>,
    context: &HandlerContext,
) -> std::result::Result<(), BoxError> {
    ledger::<relaybus_stores::PostgresStore>(event, tx, &bus, &world, context).await
}

/// [`ledger`] in MongoDB's transactions.
#[cfg(feature = "mongodb")]
#[consumer(Moved, id = "ledger", transactional)]
pub(super) async fn mongodb_ledger(
    event: &Moved,
    tx: &mut mongodb::ClientSession,
    bus: State<RelayBus<relaybus_stores::MongoStore>>,
    world: State<World>,
    context: &HandlerContext,
) -> std::result::Result<(), BoxError> {
    ledger::<relaybus_stores::MongoStore>(event, tx, &bus, &world, context).await
}

/// Sometimes fails after writing. The retry delay is an hour, so only the simulated operator makes it run again.
#[consumer(
    Chore,
    id = "chore",
    transactional,
    retry(initial_delay = "1h", max_delay = "1h"),
    on_dead = "release"
)]
pub(super) async fn chore(
    event: &Chore,
    tx: &mut AnyTransaction,
    bus: State<RelayBus>,
    world: State<World>,
) -> Result {
    let name: String = format!("chore/{}", event.name);
    Tallied::publish(name, tx, &bus).await?;
    match (world.one_in(3), world.one_in(2)) {
        (true, true) => Err(Error::non_retryable("needs an operator")),
        (true, false) => Err(Error::store_retryable("failed by chance", "after writing")),
        (false, _) => Ok(()),
    }
}

/// Handles the events that the transactional handler publishes.
#[consumer(Booked, id = "audit")]
pub(super) async fn audit(event: &Booked, world: State<World>, context: &HandlerContext) -> Result {
    world.starts(context, &event.name);
    world.succeeds(context);
    Ok(())
}

/// A non-transactional handler that only writes to the journal.
#[consumer(Moved, id = "note")]
pub(super) async fn note(event: &Moved, world: State<World>, context: &HandlerContext) -> Result {
    world.starts(context, &event.name);
    world.takes_a_while().await;
    world.succeeds(context);
    Ok(())
}

/// Fails at random, with an error or a panic.
#[consumer(Moved, id = "flaky")]
pub(super) async fn flaky(
    event: &Moved,
    world: State<World>,
    context: &HandlerContext,
) -> std::result::Result<(), BoxError> {
    world.starts(context, &event.name);
    if world.one_in(8) {
        return Err("failed by chance".into());
    }
    assert!(!world.one_in(100), "panicked by chance");
    world.takes_a_while().await;
    world.succeeds(context);
    Ok(())
}

/// Fails permanently on the events that are marked as `refused`.
#[consumer(Moved, id = "refuse", concurrency = 3, on_dead = "release")]
pub(super) async fn refuse(
    event: Envelope<Moved>,
    world: State<World>,
    context: &HandlerContext,
) -> Result {
    world.starts(context, &event.payload.name);
    if event.payload.refused {
        return Err(Error::non_retryable("refused"));
    }
    world.succeeds(context);
    Ok(())
}

/// Starts a key's next event before the previous completion is durable.
#[consumer(Moved, id = "replay", order = "replay")]
pub(super) async fn replay(event: &Moved, world: State<World>, context: &HandlerContext) -> Result {
    world.starts(context, &event.name);
    world.takes_a_while().await;
    world.succeeds(context);
    Ok(())
}

/// How often a poison message may start: three attempts, and a last one in isolation.
pub(super) const POISON_STARTS: u32 = 4;

/// Aborts the process if the event is marked as `deadly`.
#[consumer(Poison, id = "poison", retry(attempts = 3), on_dead = "release")]
pub(super) async fn poison(
    event: &Poison,
    world: State<World>,
    context: &HandlerContext,
) -> Result {
    world.starts(context, &event.name);
    if event.deadly {
        world.journal.enter(world.process, &What::Abort);
        std::process::abort();
    }
    world.succeeds(context);
    Ok(())
}
