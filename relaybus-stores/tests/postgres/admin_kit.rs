//! Shared helpers for the tests of admin queries and admin actions.

use std::time::Duration;

use relaybus::store::operate::{AdminStore, Change, DeadRange, Delivery, Record, Step};
use relaybus::store::{AppendBatch, EventStore, Settlement, Verdict};
use relaybus::{clock::Timestamp, event::EventId};
use relaybus_stores::PostgresStore;
use sqlx::{AssertSqlSafe, PgConnection};
use tokio::task::JoinHandle;

use crate::kit::{Schema, Worker, at, connect, event, handler, options};

pub const ERROR: &str = r#"{"name":"Error","message":"it failed"}"#;

/// A store whose connections use the schema's name as their `application_name`.
pub struct Desk {
    pub store: PostgresStore,
    pub schema: Schema,
}

impl Desk {
    pub async fn new() -> Self {
        let schema = Schema::new();
        let store = open(&schema);
        store.setup().await.unwrap();
        Self { store, schema }
    }

    pub fn admin(&self) -> &dyn AdminStore {
        &*self.store.parts().admin
    }

    /// Runs SQL in which `@` stands for the schema and table prefix. An open transaction lasts as long as the returned
    /// connection.
    pub async fn run(&self, text: &str) -> PgConnection {
        let text = text.replace('@', &format!("{}.relaybus_", self.schema.name));
        let mut connection = connect().await;
        sqlx::raw_sql(AssertSqlSafe(text))
            .execute(&mut connection)
            .await
            .unwrap();
        connection
    }

    /// Waits until exactly `wanted` of the store's connections match `condition` in `pg_stat_activity`.
    pub async fn until(&self, wanted: i64, condition: &str) {
        let name = &self.schema.name;
        let text = format!(
            "SELECT count(*) FROM pg_stat_activity WHERE application_name = '{name}' AND {condition}"
        );
        let mut watch = connect().await;
        for _ in 0..6_000 {
            let count = sqlx::query_scalar::<_, i64>(AssertSqlSafe(text.clone()));
            if count.fetch_one(&mut watch).await.unwrap() == wanted {
                return;
            }
            // sleep: `pg_stat_activity` can only be polled.
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        panic!("never {wanted} connections with {condition}");
    }

    /// Closes the store, and waits until the server's statistics include what its connections have read.
    pub async fn close_and_await_statistics(&self) {
        self.store.parts().backend.close().await.unwrap();
        self.until(0, "true").await;
        if connect().await.server_version_num() < Some(150_000) {
            // sleep: before version 15, a session may read statistics that are up to 500 ms old.
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    pub async fn blocked(&self, wanted: i64) {
        self.until(wanted, "wait_event_type = 'Lock'").await;
    }

    pub async fn publish(&self, id: &str, key: Option<&str>, to: &str) {
        let batch = AppendBatch::new(vec![event(id, key, &[to], at(0))], at(0));
        self.store
            .parts()
            .outbox
            .append_alone(&batch)
            .await
            .unwrap();
    }

    /// Creates a dead letter for the handler `h`.
    pub async fn dead(&self, id: &str) -> Delivery {
        self.publish(id, None, "h").await;
        let mut worker = Worker::new(&self.store, &["h"], at(0)).await;
        let lease = worker.claim(1, at(0)).await.remove(0).lease;
        let verdict = Verdict::DeadLetter {
            error: ERROR.to_owned(),
            counted: true,
        };
        worker.settle(Settlement::new(lease, verdict), at(0)).await;
        worker.close(at(0)).await;
        self.only(id).await
    }

    /// Returns the event's only delivery.
    pub async fn only(&self, id: &str) -> Delivery {
        let located = self.admin().locate(&EventId::new(id).unwrap()).await;
        let mut deliveries = located.unwrap().unwrap().deliveries;
        assert_eq!(deliveries.len(), 1, "{id}: {deliveries:?}");
        deliveries.remove(0)
    }

    pub fn start(&self, step: Step) -> JoinHandle<Record> {
        let store = self.store.clone();
        tokio::spawn(async move { store.parts().admin.step(&step).await.unwrap() })
    }

    /// Applies `change` as an admin action, and returns the number of affected rows.
    pub async fn act(&self, change: Change) -> u64 {
        self.start(step(change)).await.unwrap().count
    }
}

pub fn open(schema: &Schema) -> PostgresStore {
    let builder = PostgresStore::with_options(options().application_name(&schema.name));
    builder.schema(&schema.name).build().unwrap()
}

pub fn step(change: Change) -> Step {
    Step {
        plan: format!("{:032x}", fastrand::u128(..)),
        steps_before: 0,
        body: "{}".to_owned(),
        changes: vec![(change, at(1))],
        is_last: true,
        now: at(1),
    }
}

pub fn hand_over(from: &str, to: &str, limit: usize) -> Change {
    Change::HandOver {
        from: handler(from),
        to: handler(to),
        limit,
    }
}

pub fn all_dead() -> DeadRange {
    DeadRange {
        handler: handler("h"),
        error_id: None,
        died: Timestamp::EPOCH..=Timestamp::MAX,
    }
}

pub async fn commit(mut connection: PgConnection) {
    sqlx::raw_sql("COMMIT")
        .execute(&mut connection)
        .await
        .unwrap();
}
