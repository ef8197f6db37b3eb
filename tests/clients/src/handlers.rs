//! The test events and their handlers, which are the same for every PostgreSQL client.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Poll;

use relaybus::store::HandleOf;
use relaybus::{Event, RelayBus};
use relaybus_stores::postgres::PostgreSql;
use serde::{Deserialize, Serialize};

use crate::{Body, Client, Fallible};

/// The table that handlers write to. `tx` is the id of the writing transaction.
pub const EFFECTS: &str = "CREATE TABLE effects (position bigserial, number bigint, tx bigint DEFAULT txid_current(), \
    isolation text DEFAULT current_setting('transaction_isolation'))";

/// What a test handler does besides inserting its row into `effects`.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub enum Act {
    /// The handler returns `Ok`.
    Succeed,
    /// The handler publishes a [`Note`].
    Publish,
    /// The handler returns an error in every call. The following variants apply only to the first call, unless they say
    /// otherwise.
    Fail,
    /// The handler panics.
    Panic,
    /// The handler never returns.
    Hang,
    /// The handler returns a serialization failure of the server.
    Conflict,
    /// The handler returns a deadlock error of the server.
    Deadlock,
    /// The handler ignores a failed statement.
    SwallowError,
    /// The handler runs `ROLLBACK`.
    RollBack,
    /// The handler's connection is terminated.
    LoseConnection,
    /// The response to the handler's commit is lost.
    LoseCommitResponse,
    /// Another connection deletes the handler's delivery.
    LoseDelivery,
    /// Another connection drops the SQL functions that complete a delivery.
    LoseFunctions,
    /// The handler writes in a nested transaction that it abandons.
    AbandonNested,
    /// The handler returns a serialization failure of the server inside `anyhow::Error`.
    HiddenConflict,
    /// The handler waits for an advisory lock.
    WaitForLock,
    /// In every call, the handler drops a nested transaction's future at the await point with this index.
    CancelNested(usize),
    /// The handler opens two levels of nested transactions, cancels the inner one at the await point with this index,
    /// and commits the outer one.
    CancelInNested(usize),
    /// The handler runs `COMMIT` in every call, and ignores an error.
    AlwaysCommit,
    /// The handler runs `COMMIT`, and then gets a serialization failure.
    CommitAndConflict,
    /// The handler runs `COMMIT`, and then postpones its delivery.
    CommitAndPostpone,
    /// The handler runs `ROLLBACK` in every call.
    AlwaysRollBack,
    /// In every call, the handler raises the isolation level before it inserts its row.
    Isolate,
}

/// The instructions that a test event carries for its handler.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Task {
    /// The number that the handler writes.
    pub number: i64,
    /// What the handler does besides writing `number`.
    pub act: Act,
}

macro_rules! events {
    ($($name:ident $id:literal $doc:literal)*) => {$(
        #[doc = $doc]
        #[derive(Debug, Deserialize, Event, Serialize)]
        #[event($id, key = key)]
        pub struct $name {
            /// The ordering key.
            pub key: String,
            /// What the handler does.
            pub task: Task,
        }
    )*};
}

events! {
    Single "single.v1" "Handled in its own transaction, with one attempt."
    Urgent "urgent.v1" "Like [`Single`], with a short timeout."
    Patient "patient.v1" "Like [`Single`], with many attempts."
    Shared "shared.v1" "Handled in a shared transaction."
    Bulk "bulk.v1" "Handled by a batch handler."
}

/// An event without a handler or a key.
#[derive(Debug, Deserialize, Event, Serialize)]
#[event("note.v1")]
pub struct Note(pub String);

/// What handlers share with a test.
#[derive(Debug)]
pub struct Script {
    /// How often handlers have run.
    pub runs: AtomicUsize,
    /// Set by a handler to make the proxy lose the response to the next commit.
    pub loses_commit_response: AtomicBool,
    /// Direct connections to the database.
    pub direct: sqlx_0_9::PgPool,
}

impl Script {
    /// Creates the shared state for handlers that use the database at `url`.
    pub fn new(url: &str) -> Fallible<Self> {
        Ok(Self {
            runs: AtomicUsize::new(0),
            loses_commit_response: AtomicBool::new(false),
            direct: sqlx_0_9::PgPool::connect_lazy(url)?,
        })
    }
}

/// The statement that writes `number`.
pub fn effect(number: i64) -> String {
    format!("INSERT INTO effects (number) VALUES ({number})")
}

/// A statement that fails with this SQLSTATE.
pub fn raise(sqlstate: &str) -> String {
    // Diesel 2.3 reveals a deadlock only through the server's message.
    let message: &str = if sqlstate == "40P01" {
        "deadlock detected"
    } else {
        "injected"
    };
    format!("DO $$ BEGIN RAISE '{message}' USING ERRCODE = '{sqlstate}'; END $$")
}

/// Runs a nested transaction, and drops it at its await point number `point`. Returns `false` if it finished earlier.
pub async fn cancel_nested<C: Client>(tx: &mut C::Handle, point: usize) -> bool {
    let mut nested = C::nest(tx, Box::new(|tx| C::execute(tx, "SELECT 1")));
    let mut passed: usize = 0;
    std::future::poll_fn(|context| {
        passed += 1;
        match nested.as_mut().poll(context) {
            Poll::Pending if passed <= point => Poll::Pending,
            polled => Poll::Ready(polled.is_pending()),
        }
    })
    .await
}

/// The body of every handler.
pub async fn run<C: Client>(
    task: &Task,
    tx: &mut C::Handle,
    script: &Script,
    bus: &RelayBus<C::Store>,
) -> Fallible {
    let is_first: bool = script.runs.fetch_add(1, Ordering::SeqCst) == 0;
    if task.act == Act::Isolate {
        C::execute(tx, "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ").await?;
    }
    C::execute(tx, &effect(task.number)).await?;
    match task.act {
        Act::Publish => {
            let mut tx: &mut dyn HandleOf<PostgreSql> = tx;
            bus.publish(&mut tx, Note(task.number.to_string())).await?;
        }
        Act::Fail => return Err("injected".into()),
        Act::CancelNested(point) => _ = cancel_nested::<C>(tx, point).await,
        Act::CancelInNested(point) => {
            let cancel: Body<'_, C> = Box::new(move |tx| {
                Box::pin(async move {
                    cancel_nested::<C>(tx, point).await;
                    Ok(())
                })
            });
            drop(C::nest(tx, cancel).await);
        }
        Act::AlwaysCommit => drop(C::execute(tx, "COMMIT").await),
        Act::AlwaysRollBack => C::execute(tx, "ROLLBACK").await?,
        Act::Succeed | Act::Isolate => {}
        _ if !is_first => {}
        Act::Panic => std::panic::resume_unwind(Box::new("injected")),
        Act::Hang => std::future::pending().await,
        Act::Conflict => C::execute(tx, &raise("40001")).await?,
        Act::HiddenConflict => C::execute(tx, &raise("40001"))
            .await
            .map_err(anyhow::Error::from_boxed)?,
        Act::WaitForLock => C::execute(tx, "SELECT pg_advisory_xact_lock(7)").await?,
        Act::CommitAndConflict => C::execute(tx, &format!("COMMIT; {}", raise("40001"))).await?,
        Act::CommitAndPostpone => {
            C::execute(tx, "COMMIT").await?;
            return Err(relaybus::Error::postponed(std::time::Duration::ZERO).into());
        }
        Act::Deadlock => C::execute(tx, &raise("40P01")).await?,
        Act::SwallowError => drop(C::execute(tx, "SELECT 1/0").await),
        Act::RollBack => C::execute(tx, "ROLLBACK").await?,
        Act::LoseConnection => {
            C::execute(tx, "SELECT pg_terminate_backend(pg_backend_pid())").await?;
        }
        Act::LoseCommitResponse => script.loses_commit_response.store(true, Ordering::SeqCst),
        Act::LoseDelivery => {
            let delete = sqlx_0_9::raw_sql("DELETE FROM relaybus_deliveries");
            delete.execute(&script.direct).await?;
        }
        Act::LoseFunctions => {
            let remove =
                sqlx_0_9::raw_sql("DROP FUNCTION relaybus_complete_v2, relaybus_complete_by_id_v2");
            remove.execute(&script.direct).await?;
        }
        Act::AbandonNested => C::abandon_nested(tx, &effect(-1)).await?,
    }
    Ok(())
}

/// Declares the handlers for one client, and the function `with_handlers` that registers them.
macro_rules! handlers_of {
    ($client:ty, $store:ty, $handle:ty) => {
        use relaybus::{RelayBus, State, consumer};

        use crate::handlers::{Bulk, Patient, Script, Shared, Single, Urgent, run};

        type Bus = State<RelayBus<$store>>;

        #[consumer(
            Single,
            id = "single",
            transactional,
            retry(attempts = 1),
            on_dead = "release"
        )]
        async fn single(
            event: &Single,
            tx: &mut $handle,
            script: State<Script>,
            bus: Bus,
        ) -> Fallible {
            run::<$client>(&event.task, tx, &script, &bus).await
        }

        #[consumer(
            Urgent,
            id = "urgent",
            transactional,
            timeout = "300ms",
            retry(attempts = 1),
            on_dead = "release"
        )]
        async fn urgent(
            event: &Urgent,
            tx: &mut $handle,
            script: State<Script>,
            bus: Bus,
        ) -> Fallible {
            run::<$client>(&event.task, tx, &script, &bus).await
        }

        #[consumer(
            Patient,
            id = "patient",
            transactional,
            retry(attempts = 20, initial_delay = "10ms")
        )]
        async fn patient(
            event: &Patient,
            tx: &mut $handle,
            script: State<Script>,
            bus: Bus,
        ) -> Fallible {
            run::<$client>(&event.task, tx, &script, &bus).await
        }

        #[consumer(
            Shared,
            id = "shared",
            transactional,
            batch = 10,
            retry(attempts = 1),
            on_dead = "release"
        )]
        async fn shared(
            event: &Shared,
            tx: &mut $handle,
            script: State<Script>,
            bus: Bus,
        ) -> Fallible {
            run::<$client>(&event.task, tx, &script, &bus).await
        }

        #[consumer(
            Bulk,
            id = "bulk",
            transactional,
            batch = 10,
            retry(attempts = 1),
            on_dead = "release"
        )]
        async fn bulk(
            events: &[Bulk],
            tx: &mut $handle,
            script: State<Script>,
            bus: Bus,
        ) -> Fallible {
            for event in events {
                run::<$client>(&event.task, tx, &script, &bus).await?;
            }
            Ok(())
        }

        fn with_handlers(store: $store) -> relaybus::bus::RelayBusBuilder<$store> {
            RelayBus::builder(store)
                .handlers(relaybus::handlers![single, urgent, patient, shared, bulk])
        }
    };
}
pub(crate) use handlers_of;
