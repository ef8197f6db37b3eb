//! Durable subscriptions on PostgreSQL: when a publisher checks for new ones, and the schema upgrade that adds them.

use relaybus::store::{AppendBatch, EventStore, HandleOf, StoreTransaction, TransactionOptions};
use relaybus::{Error, Event, Handler, RelayBus};
use relaybus_stores::PostgresStore;
use serde::{Deserialize, Serialize};

use crate::admin_kit::{Desk, open};
use crate::kit::{at, named, options};

#[derive(Event, Serialize, Deserialize)]
#[event("note.v1")]
struct Note {}

/// Takes the tables back to those of release 0.2.0.
const WITHOUT_ADDITIONS: &str = "DROP TABLE @subscriptions; DROP SEQUENCE @subscriptions_version; DROP FUNCTION @publish; \
    ALTER TABLE @events DROP due_at, DROP xid; ALTER TABLE @deliveries DROP parked; DELETE FROM @meta WHERE name IN ('revision', 'subscriptions'); \
    UPDATE @meta SET value = 3 WHERE name = 'version'";

#[tokio::test]
async fn a_publisher_checks_for_new_subscriptions_after_waiting_for_its_key() {
    let desk = Desk::new().await;
    let subscriptions = &*desk.store.parts().subscriptions;
    let many: Vec<String> = (0..130).map(|number| format!("k{number}")).collect();
    for (round, keys) in [&many[..1], &many[..2], &many[..]].into_iter().enumerate() {
        let mut holder = desk
            .store
            .begin(&TransactionOptions::default())
            .await
            .unwrap();
        let held = named(&[&format!("held {round}")], Some("k0"), at(0));
        desk.store.append(holder.handle(), &held).await.unwrap();
        let events = keys
            .iter()
            .flat_map(|key| named(&[&format!("{key} {round}")], Some(key), at(0)).events);
        let mut batch = AppendBatch::new(events.collect(), at(0));
        batch
            .events
            .iter_mut()
            .for_each(|event| event.fresh_id = true);
        batch.subscriptions_version = Some(subscriptions.version().await.unwrap());
        let store = desk.store.clone();
        let waiting = tokio::spawn(async move {
            let mut transaction = store.begin(&TransactionOptions::default()).await?;
            store.append(transaction.handle(), &batch).await
        });
        desk.blocked(1).await;
        subscriptions.advance_version().await.unwrap();
        assert_eq!(subscriptions.open_transactions().await.unwrap().len(), 2);
        holder.commit().await.unwrap();
        let answer = waiting.await.unwrap();
        assert!(
            matches!(answer, Err(Error::SubscriptionsChanged { .. })),
            "{} keys: {answer:?}",
            keys.len()
        );
        desk.until(0, "state LIKE 'idle in transaction%'").await;
    }
}

/// The role has privileges only on the objects that existed before the upgrade, and cannot run DDL.
#[tokio::test]
async fn old_tables_are_rejected_until_an_upgrade_which_copies_the_privileges() {
    let desk = Desk::new().await;
    let (schema, role) = (&desk.schema.name, format!("api_{}", desk.schema.name));
    desk.run(&format!(
        "{WITHOUT_ADDITIONS}; CREATE ROLE {role} LOGIN; GRANT USAGE ON SCHEMA {schema} TO {role};
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA {schema} TO {role};
         GRANT USAGE ON ALL SEQUENCES IN SCHEMA {schema} TO {role}"
    ))
    .await;
    let restricted = || {
        let store = PostgresStore::with_options(options().username(&role)).schema(schema);
        RelayBus::builder(store.build().unwrap()).setup_store(false)
    };
    let api = restricted().build().unwrap();
    let error = api.publish_detached(Note {}).await.unwrap_err();
    assert!(error.to_string().contains("call `setup`"), "{error}");
    let handler = Handler::raw("h", [Note::TYPE], |_, _| async {});
    let worker = restricted().handler(handler).build().unwrap();
    let error = worker.start().await.unwrap_err();
    assert!(
        error.to_string().contains("run `relaybus setup`"),
        "{error}"
    );

    open(&desk.schema).complete_setup().await.unwrap();
    worker.start().await.unwrap();
    worker.stop().await.unwrap();
    api.publish_detached(Note {}).await.unwrap();
    desk.run(&format!(
        "SET ROLE {role}; SELECT @publish('note.v1', '{{}}', 'k')"
    ))
    .await;
    assert_eq!(api.statistics().await.unwrap().pending, 2);
    api.stop().await.unwrap();
    desk.run(&format!("DROP OWNED BY {role}; DROP ROLE {role}"))
        .await;
}

#[tokio::test]
async fn a_role_that_only_publishes_starts_a_bus_that_registers_a_handler() {
    let desk = Desk::new().await;
    let (schema, role) = (&desk.schema.name, format!("api_{}", desk.schema.name));
    desk.publish("e", None, "h").await;
    desk.run(&format!(
        "CREATE ROLE {role} LOGIN; GRANT USAGE ON SCHEMA {schema} TO {role};
         GRANT SELECT ON @events, @subscriptions, @busy_keys, @handlers, @meta TO {role};
         GRANT INSERT ON @events, @deliveries, @meta, @busy_keys TO {role};
         GRANT UPDATE ON @events, @busy_keys TO {role}; GRANT USAGE ON ALL SEQUENCES IN SCHEMA {schema} TO {role}"
    ))
    .await;
    let store = PostgresStore::with_options(options().username(&role)).schema(schema);
    let api = RelayBus::builder(store.build().unwrap())
        .dispatcher(relaybus::DispatcherOptions::default().enabled(false))
        .handler(Handler::raw("h", [Note::TYPE], |_, _| async {}))
        .build()
        .unwrap();
    api.start().await.unwrap();
    api.publish_detached(Note {}).await.unwrap();
    let owner = RelayBus::builder(desk.store.clone()).build().unwrap();
    assert_eq!(owner.statistics().await.unwrap().pending, 2);
    api.stop().await.unwrap();
    desk.run(&format!("DROP OWNED BY {role}; DROP ROLE {role}"))
        .await;
}

#[tokio::test]
async fn a_subscribed_worker_restarts_while_the_database_is_read_only() {
    let desk = Desk::new().await;
    for is_read_only in ["off", "on"] {
        let options = options().options([("default_transaction_read_only", is_read_only)]);
        let store = PostgresStore::with_options(options).schema(&desk.schema.name);
        let worker = RelayBus::builder(store.build().unwrap())
            .handler(Handler::raw("h", [Note::TYPE], |_, _| async {}))
            .build()
            .unwrap();
        worker.start().await.unwrap();
        worker.stop().await.unwrap();
    }
}

/// The failure must not be reported with `stage="backlog"`, which would clear the backlog metrics.
#[tokio::test]
async fn a_failed_backfill_is_logged_with_stage_backfill() {
    let (desk, warnings) = (Desk::new().await, crate::log::Warnings::collect());
    let bus = RelayBus::builder(desk.store.clone())
        .handler(Handler::raw("h", [Note::TYPE], |_, _| async {}))
        .build()
        .unwrap();
    bus.start().await.unwrap();
    desk.store.parts().backend.force_close();
    relaybus_servers::wait::until("the backfill task fails", async || {
        warnings.count("stage=\"backfill\"") > 0
    })
    .await;
}
