//! A store uses the tables of its own schema, also after a rename.

use relaybus::store::EventStore;
use relaybus::{DispatcherOptions, Event, RelayBus, consumer, handlers};
use relaybus_stores::PostgresStore;
use sqlx::{AssertSqlSafe, Executor, PgConnection};

use crate::kit::{Schema, connect};

const OUTDATED: &str = "use the tables of another schema";

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("note.v1")]
struct Note {}

#[consumer(Note, id = "notes", transactional, retry(attempts = 1))]
async fn notes(_: &Note, _tx: &mut PgConnection) {}

async fn run(sql: String) {
    connect().await.execute(AssertSqlSafe(sql)).await.unwrap();
}

async fn count(schema: &Schema, table: &str) -> i64 {
    let query = AssertSqlSafe(format!(
        "SELECT count(*) FROM {}.relaybus_{table}",
        schema.name
    ));
    sqlx::query_scalar(query)
        .fetch_one(&mut connect().await)
        .await
        .unwrap()
}

#[tokio::test]
async fn a_renamed_schema_uses_its_own_tables() {
    let (old, new): (Schema, Schema) = (Schema::new(), Schema::new());
    old.builder().build().unwrap().setup().await.unwrap();
    run(format!("ALTER SCHEMA {} RENAME TO {}", old.name, new.name)).await;
    // Recreate tables under the old schema name, so that the store could use the wrong ones.
    old.builder().build().unwrap().setup().await.unwrap();

    let store: PostgresStore = new.builder().build().unwrap();
    let builder = RelayBus::builder(store.clone()).handlers(handlers![notes]);
    let bus: RelayBus<PostgresStore> = builder
        .dispatcher(DispatcherOptions::default().enabled(false))
        .build()
        .unwrap();
    for is_set_up in [false, true] {
        if is_set_up {
            store.setup().await.unwrap();
        }
        let rejection = store.parts().backend.verify().await.err();
        assert_eq!(
            rejection.map(|error| error.to_string().contains(OUTDATED)),
            (!is_set_up).then_some(true)
        );
        bus.publish_detached(Note {}).await.unwrap();
        bus.drain().await.unwrap();
        assert_eq!(count(&new, "deliveries").await, 0);
    }
    run(format!(
        "SELECT {}.relaybus_publish('note.v1', '{{}}')",
        new.name
    ))
    .await;
    assert_eq!(
        (count(&old, "events").await, count(&new, "events").await),
        (0, 3)
    );
}
