//! The SQL function `relaybus_publish`.

use std::sync::{Arc, Mutex};

use relaybus::store::{EventStore, ORIGINAL_ID};
use relaybus::{Envelope, Event, Handler, RelayBus};
use relaybus_stores::PostgresStore;
use serde::{Deserialize, Serialize};
use sqlx::{AssertSqlSafe, PgConnection};

use crate::admin_kit::{Desk, commit};
use crate::kit::connect;
use crate::subscribers::subscribe;

#[derive(Event, Serialize, Deserialize)]
#[event("note.v1")]
struct Note(u32);

struct Rig {
    desk: Desk,
    bus: RelayBus<PostgresStore>,
    handled: Arc<Mutex<Vec<Envelope>>>,
}

impl Rig {
    /// Sets up a bus with one subscribed handler, which runs only when the test calls `drain`.
    async fn new() -> Self {
        let (desk, handled) = (Desk::new().await, Arc::<Mutex<Vec<Envelope>>>::default());
        let keep = Arc::clone(&handled);
        let handler = Handler::raw("h", [Note::TYPE], move |event, _| {
            keep.lock().unwrap().push(event);
            async {}
        });
        let builder = RelayBus::builder(desk.store.clone())
            .source("rust")
            .durable_subscriptions(true);
        let by_hand = relaybus::DispatcherOptions::default().enabled(false);
        let bus = builder
            .dispatcher(by_hand)
            .handler(handler)
            .build()
            .unwrap();
        bus.start().await.unwrap();
        Self { desk, bus, handled }
    }

    async fn call(&self, connection: &mut PgConnection, arguments: &str) -> sqlx::Result<String> {
        let text = format!(
            "SELECT {}.relaybus_publish({arguments})",
            self.desk.schema.name
        );
        sqlx::query_scalar(AssertSqlSafe(text))
            .fetch_one(connection)
            .await
    }

    async fn drain(&self) -> Vec<Envelope> {
        self.bus.drain().await.unwrap();
        std::mem::take(&mut self.handled.lock().unwrap())
    }
}

#[tokio::test]
async fn a_trigger_publishes_with_its_transaction() {
    let rig = Rig::new().await;
    rig.desk.run(
        "CREATE TABLE @orders (id int);
         CREATE FUNCTION @ordered() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
           PERFORM @publish('note.v1', to_json(NEW.id), key => 'é' || NEW.id % 140, headers => '{\"tenant\": \"acme\"}');
           PERFORM @publish('unsubscribed.v1', '{}');
           RETURN NEW;
         END $$;
         CREATE TRIGGER ordered AFTER INSERT ON @orders FOR EACH ROW EXECUTE FUNCTION @ordered();
         COMMIT; BEGIN; INSERT INTO @orders VALUES (-1); ROLLBACK;
         INSERT INTO @orders SELECT generate_series(0, 149)",
    )
    .await;
    let handled = rig.drain().await;
    assert_eq!(handled.len(), 150);
    let first = handled
        .iter()
        .find(|event| event.payload.as_str() == "0")
        .unwrap();
    assert_eq!(
        (&*first.source, first.key.as_ref().unwrap().as_str()),
        ("sql", "é0")
    );
    assert_eq!(
        (first.headers.get("tenant"), &first.id.as_str()[14..15]),
        (Some("acme"), "7")
    );
}

#[tokio::test]
async fn the_sql_function_shares_key_locks_and_order_with_rust_publishers() {
    let rig = Rig::new().await;
    let open = rig
        .desk
        .run("BEGIN; SELECT @publish('note.v1', '1', 'κλειδί')")
        .await;
    let bus = rig.bus.clone();
    let second = tokio::spawn(async move {
        let mut transaction = bus.begin().await?;
        bus.publish(transaction.store_transaction(), Note(2))
            .key("κλειδί")
            .await?;
        transaction.commit().await
    });
    rig.desk.blocked(1).await;
    commit(open).await;
    second.await.unwrap().unwrap();
    let mut connection = rig
        .desk
        .run("SELECT @publish('note.v1', '3', 'κλειδί')")
        .await;
    let places = format!(
        "SELECT count(DISTINCT (key, lane)) FROM {}.relaybus_deliveries",
        rig.desk.schema.name
    );
    let places: i64 = sqlx::query_scalar(AssertSqlSafe(places))
        .fetch_one(&mut connection)
        .await
        .unwrap();
    let handled = rig.drain().await;
    let payloads: Vec<&str> = handled.iter().map(|event| event.payload.as_str()).collect();
    assert_eq!((places, payloads), (1, vec!["1", "2", "3"]));
}

#[tokio::test]
async fn the_sql_function_deduplicates_by_source_and_id_as_rust_publishers_do() {
    let (rig, mut connection) = (Rig::new().await, connect().await);
    let (uuid, long) = ("0193a3c4-1b2d-7c3e-8f40-123456789abc", "x".repeat(1_008));
    for id in ["1", "fifteen-letters", uuid, &long] {
        for (source, is_aliased) in [
            ("north", false),
            ("rust", true),
            ("rust", true),
            ("north", false),
        ] {
            let arguments = format!("'note.v1', '1', id => '{id}', source => '{source}'");
            let stored = rig.call(&mut connection, &arguments).await.unwrap();
            assert_eq!(stored != id, is_aliased, "{stored}");
        }
        let receipt = rig.bus.publish_detached(Note(1)).id(id).await.unwrap();
        let handled = rig.drain().await;
        let aliased = handled.iter().find(|event| event.id == receipt.id).unwrap();
        assert_eq!((receipt.is_known(), handled.len()), (true, 2));
        assert_eq!(
            (aliased.headers.get(ORIGINAL_ID), &*aliased.correlation_id),
            (Some(id), id)
        );
    }
}

#[tokio::test]
async fn the_error_names_each_invalid_argument() {
    let (rig, mut connection) = (Rig::new().await, connect().await);
    rig.call(&mut connection, "'note.v1', '1', id => 'taken'")
        .await
        .unwrap();
    for (arguments, words) in [
        ("NULL, '1'", "the type"),
        ("'a b', '1'", "the type"),
        ("'note.v1', NULL", "the payload"),
        (r#"'note.v1', '"\u0000"'"#, "Unicode escape"),
        ("'note.v1', '1', ''", "the key"),
        ("'note.v1', '1', id => ''", "the id"),
        ("'note.v1', '1', source => NULL", "the source"),
        (
            "'note.v1', '1', source => repeat('x', 1000000)",
            "at most 255 bytes",
        ),
        (
            "'note.v1', (repeat('[', 128) || repeat(']', 128))::json",
            "127 levels",
        ),
        ("'note.v1', '1', headers => '[]'", "JSON object"),
        (r#"'note.v1', '1', headers => '{"a": 1}'"#, "string value"),
        (
            "'other.v1', '1', id => 'taken'",
            "RELAYBUS_EVENT_ID_CONFLICT",
        ),
    ] {
        let error = rig.call(&mut connection, arguments).await.unwrap_err();
        assert!(error.to_string().contains(words), "{arguments}: {error}");
    }
    assert_eq!(rig.drain().await.len(), 1);
}

#[tokio::test]
async fn setup_adds_the_limits_to_an_older_function_and_keeps_its_attributes() {
    let (rig, mut connection) = (Rig::new().await, connect().await);
    let function = format!("'{}.relaybus_publish'::regproc", rig.desk.schema.name);
    let make_older = format!(
        "DO $do$ BEGIN EXECUTE replace(replace(pg_get_functiondef({function}), 'octet_length(source) > 255', 'false'), \
         'LANGUAGE plpgsql', 'LANGUAGE plpgsql SECURITY DEFINER'); END $do$"
    );
    sqlx::raw_sql(AssertSqlSafe(make_older))
        .execute(&mut connection)
        .await
        .unwrap();
    let long = "'note.v1', '1', source => repeat('x', 256)";
    rig.call(&mut connection, long).await.unwrap();
    rig.desk.store.setup().await.unwrap();
    rig.call(&mut connection, long).await.unwrap_err();
    let deepest = "'note.v1', (repeat('[', 126) || '[], {}' || repeat(']', 126))::json";
    rig.call(&mut connection, deepest).await.unwrap();
    let is_definer = format!("SELECT prosecdef FROM pg_proc WHERE oid = {function}");
    let is_definer: bool = sqlx::query_scalar(AssertSqlSafe(is_definer))
        .fetch_one(&mut connection)
        .await
        .unwrap();
    assert!(is_definer);
}

/// Also checks that `open_transactions` lists the publishing transaction.
#[tokio::test]
async fn an_sql_publish_fails_if_its_snapshot_predates_a_new_subscription() {
    let rig = Rig::new().await;
    let subscriptions = &*rig.desk.store.parts().subscriptions;
    let mut old = rig
        .desk
        .run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT @publish('note.v1', '1')")
        .await;
    assert_eq!(subscriptions.open_transactions().await.unwrap().len(), 1);
    subscribe(&rig.desk.store, "new").await;
    let error = rig.call(&mut old, "'note.v1', '2'").await.unwrap_err();
    assert_eq!(error.as_database_error().unwrap().code().unwrap(), "40001");
}

#[derive(Event, Serialize, Deserialize)]
#[event("keyed.v1", key = key)]
struct Keyed {
    key: u32,
}

#[tokio::test]
async fn an_omitted_key_is_rejected_if_a_handler_expects_one() {
    let (rig, mut connection) = (Rig::new().await, connect().await);
    let handler = Handler::new("keyed", |_: Envelope<Keyed>, _| async {});
    let bus = RelayBus::builder(rig.desk.store.clone())
        .handler(handler)
        .build()
        .unwrap();
    bus.drain().await.unwrap();
    let error = rig
        .call(&mut connection, r#"'keyed.v1', '{"key":1}'"#)
        .await
        .unwrap_err();
    let error = error.as_database_error().unwrap();
    assert_eq!(error.code().as_deref(), Some("22023"));
    assert!(error.message().contains("key => NULL"), "{error}");
    for key in ["NULL", "'1'"] {
        let arguments: String = format!(r#"'keyed.v1', '{{"key":1}}', key => {key}"#);
        rig.call(&mut connection, &arguments).await.unwrap();
    }
    assert_eq!(bus.drain().await.unwrap(), 2);
    rig.call(&mut connection, "'note.v1', '1'").await.unwrap();
    assert_eq!(rig.drain().await[0].key, None);
}
