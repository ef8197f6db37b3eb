//! The catch-up of a new handler on PostgreSQL: it gets the events that commit after its mark, and no others.
//!
//! The type already has the handler `old`, so no event waits, and only the mark decides.

use relaybus::event::EventId;
use relaybus::store::operate::{Change, Existing, Report, ReportKind};
use relaybus::store::{EventStore, StateKind};
use relaybus::{Event, Handler, RelayBus};
use relaybus_servers::postgres::{SETTINGS, with_settings};
use relaybus_stores::PostgresStore;
use sqlx::postgres::PgConnectOptions;
use sqlx::{AssertSqlSafe, Connection, Executor, PgConnection};

use crate::admin_kit::{Desk, commit, hand_over, open};
use crate::kit::{at, handler, options};
use crate::subscribers::{Note, Recorder, subscribe};

#[tokio::test]
async fn an_open_transaction_of_another_role_is_not_missed() {
    beside_many_later_events(false).await;
}

#[tokio::test]
async fn an_open_transaction_of_the_own_role_brings_no_past_event() {
    beside_many_later_events(true).await;
}

async fn beside_many_later_events(is_own_role: bool) {
    let desk: Desk = with_old_handler().await;
    let role: PgConnectOptions = create_role(&desk).await;
    let mut publisher = match is_own_role {
        true => PgConnection::connect_with(&role).await.unwrap(),
        false => crate::kit::connect().await,
    };
    let late = format!(
        "BEGIN; SELECT {}.relaybus_publish('note.v1', '0')",
        desk.schema.name
    );
    publisher.execute(AssertSqlSafe(late)).await.unwrap();
    desk.run("SELECT @publish('note.v1', to_json(n)) FROM generate_series(1, 2100) n")
        .await;
    let worker = Recorder::start(store(&desk, role), "new").await;
    worker.until_blocked().await;
    commit(publisher).await;
    assert_eq!(worker.finish().await, [0]);
    drop_role(&desk).await;
}

/// A snapshot lists only top-level transactions, so it takes the row's `xmin` for committed.
#[tokio::test]
async fn an_event_that_is_published_in_a_savepoint_is_not_missed() {
    let desk: Desk = with_old_handler().await;
    let late = desk
        .run("BEGIN; SAVEPOINT s; SELECT @publish('note.v1', '1'); RELEASE s")
        .await;
    desk.run("SELECT @publish('note.v1', '0')").await;
    let worker = Recorder::start(open(&desk.schema), "new").await;
    worker.until_blocked().await;
    commit(late).await;
    assert_eq!(worker.finish().await, [1]);
}

#[tokio::test]
async fn a_rewritten_row_stays_on_its_side_of_the_mark() {
    for rewrite in rewrites(&["past", "late"]) {
        let desk: Desk = with_old_handler().await;
        desk.run("SELECT @publish('note.v1', '0', id => 'past')")
            .await;
        let late = desk
            .run("BEGIN; SELECT @publish('note.v1', '1', id => 'late')")
            .await;
        let blocker = desk.run(BLOCK).await;
        let worker = Recorder::start(open(&desk.schema), "new").await;
        commit(late).await;
        assert_eq!(desk.act(rewrite.clone()).await, 2);
        commit(blocker).await;
        assert_eq!(worker.finish().await, [1], "{rewrite:?}");
    }
}

#[tokio::test]
async fn an_event_from_the_dump_of_another_cluster_is_past() {
    assert!(handled_of_a_dump(None).await.is_empty());
}

/// In 32-bit arithmetic, this transaction id seems older than the row.
#[tokio::test]
async fn an_event_from_the_dump_of_a_much_busier_cluster_is_past() {
    let desk: Desk = with_old_handler().await;
    desk.run("SELECT @publish('note.v1', '0'); UPDATE @events SET xid = (xid::text::bigint + 3000000000)::text::xid8").await;
    let worker = Recorder::start(open(&desk.schema), "new").await;
    assert!(worker.finish().await.is_empty());
}

#[tokio::test]
async fn an_event_from_the_dump_of_another_cluster_stays_past_when_it_is_rewritten() {
    for rewrite in rewrites(&["restored"]) {
        let handled: Vec<u32> = handled_of_a_dump(Some(rewrite.clone())).await;
        assert!(handled.is_empty(), "{rewrite:?}");
    }
}

/// The row needs an `xid` that this cluster reaches between the mark and the rewrite. Other tests use transaction ids too,
/// so the row gets it after the mark.
async fn handled_of_a_dump(rewrite: Option<Change>) -> Vec<u32> {
    let desk: Desk = with_old_handler().await;
    desk.run("SELECT @publish('note.v1', '0', id => 'restored')")
        .await;
    let blocker = desk.run(BLOCK).await;
    let worker = Recorder::start(open(&desk.schema), "new").await;
    desk.run("UPDATE @events SET xid = (pg_current_xact_id()::text::bigint + 1)::text::xid8")
        .await;
    if let Some(rewrite) = rewrite {
        assert_eq!(desk.act(rewrite).await, 1);
    }
    commit(blocker).await;
    worker.finish().await
}

#[tokio::test]
async fn a_transaction_that_is_prepared_during_the_wait_is_not_missed() {
    let server = with_settings(&format!("{SETTINGS}max_prepared_transactions = 1\n")).unwrap();
    let store = PostgresStore::builder(server.address()).build().unwrap();
    store.setup().await.unwrap();
    subscribe(&store, "old").await;
    let mut late = PgConnection::connect(server.address()).await.unwrap();
    let publish: &str = "BEGIN; SELECT relaybus_publish('note.v1', '1', wake => false)";
    late.execute(publish).await.unwrap();
    let worker = Recorder::start(store, "new").await;
    for next in ["PREPARE TRANSACTION 'late'", "COMMIT PREPARED 'late'"] {
        worker.until_blocked().await;
        late.execute(next).await.unwrap();
    }
    assert_eq!(worker.finish().await, [1]);
}

#[tokio::test]
async fn rust_and_sql_publishers_are_not_missed_at_any_isolation_level() {
    at_each_isolation_level(options()).await;
}

#[cfg(unix)]
#[tokio::test]
async fn publishers_are_not_missed_behind_a_pooler() {
    let pooler = crate::pooled::start(crate::pooled::IGNORING);
    at_each_isolation_level(options().host("127.0.0.1").port(pooler.port())).await;
}

/// Each round adds a handler, for which the events of the earlier rounds are past.
async fn at_each_isolation_level(server: PgConnectOptions) {
    let desk: Desk = with_old_handler().await;
    let api = RelayBus::builder(store(&desk, server.clone()));
    let api = api.build().unwrap();
    let levels = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];
    let rounds = levels
        .iter()
        .flat_map(|level| [(level, false), (level, true)]);
    for (number, (level, is_sql)) in (0..).zip(rounds) {
        let begin = AssertSqlSafe(format!("BEGIN ISOLATION LEVEL {level}"));
        let mut late = api.store().pool().begin_with(begin).await.unwrap();
        if is_sql {
            let schema: &str = &desk.schema.name;
            let publish = format!("SELECT {schema}.relaybus_publish('note.v1', '{number}', 'k')");
            late.execute(AssertSqlSafe(publish)).await.unwrap();
        } else {
            api.publish(&mut late, Note(number)).key("k").await.unwrap();
        }
        let worker = Recorder::start(store(&desk, server.clone()), &format!("h{number}")).await;
        worker.until_blocked().await;
        late.commit().await.unwrap();
        api.publish_detached(Note(100)).key("k").await.unwrap();
        assert_eq!(worker.finish().await, [number, 100], "{level}, {is_sql}");
    }
}

#[tokio::test]
async fn a_role_without_the_reports_table_starts_and_catches_up() {
    for reports in [false, true] {
        let desk: Desk = Desk::new().await;
        let role: PgConnectOptions = create_role(&desk).await;
        let name: &str = &desk.schema.name;
        desk.run(&format!(
            "REVOKE ALL ON @reports FROM {name}; SELECT @publish('note.v1', '1')"
        ))
        .await;
        let worker = RelayBus::builder(store(&desk, role))
            .reports(reports)
            .handler(Handler::raw("new", [Note::TYPE], |_, _| async {}))
            .build()
            .unwrap();
        worker.start().await.unwrap();
        worker.until_idle().await.unwrap();
        // Another bus may have recorded a longer retention there.
        let error: String = worker.purge_expired().await.unwrap_err().to_string();
        assert!(
            error.contains("the reports table") && error.contains("grant"),
            "{error}"
        );
        worker.stop().await.unwrap();
        let handled = "DO $$ BEGIN ASSERT (SELECT handlers <> '{}' FROM @events) AND NOT EXISTS (SELECT FROM @deliveries); END $$";
        desk.run(handled).await;
        drop_role(&desk).await;
    }
}

/// The trigger runs during the commit, and rejects any other setting than the kind of row needs.
#[tokio::test]
async fn durable_state_commits_synchronously_unlike_the_reports_in_its_table() {
    let desk: Desk = Desk::new().await;
    desk.run(&format!(
        "CREATE FUNCTION @check() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
           ASSERT (current_setting('synchronous_commit') = 'on') = (coalesce(NEW.kind, OLD.kind) = {}); RETURN NULL; END $$;
         CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT OR UPDATE OR DELETE ON @reports INITIALLY DEFERRED
           FOR EACH ROW EXECUTE FUNCTION @check()",
        StateKind::Position as i16
    ))
    .await;
    let store: PostgresStore = store(&desk, options().options([("synchronous_commit", "on")]));
    let parts = store.parts();
    for (body, existing) in [
        (Some("1"), Existing::Keep),
        (Some("2"), Existing::Replace),
        (None, Existing::Replace),
    ] {
        let report = Report {
            kind: ReportKind::Minute,
            at: at(0),
            name: "worker".to_owned(),
            body: "{}".to_owned(),
        };
        parts.admin.put_reports(&[report], existing).await.unwrap();
        let (state, kind) = (&parts.state, StateKind::Position);
        let written = match body {
            Some(body) => state.write_state(kind, &[("group", body)], existing).await,
            None => state.delete_state(kind, "group").await,
        };
        written.unwrap();
    }
}

/// Holds a catch-up back, as a publisher would.
const BLOCK: &str = "BEGIN; LOCK @events IN ROW EXCLUSIVE MODE";

/// The changes with which a backfill and a hand-over update the rows of these events.
fn rewrites(ids: &[&str]) -> [Change; 2] {
    let ids = ids.iter().map(|id| EventId::new(*id).unwrap());
    [
        Change::Deliver(handler("other"), ids.collect()),
        hand_over("old", "other", 10),
    ]
}

async fn with_old_handler() -> Desk {
    let desk: Desk = Desk::new().await;
    subscribe(&desk.store, "old").await;
    desk
}

fn store(desk: &Desk, server: PgConnectOptions) -> PostgresStore {
    let builder = PostgresStore::with_options(server).schema(&desk.schema.name);
    builder.build().unwrap()
}

/// Creates a role with the schema's name, which cannot see the activity of other roles.
async fn create_role(desk: &Desk) -> PgConnectOptions {
    let name: &str = &desk.schema.name;
    desk.run(&format!(
        "CREATE ROLE {name} LOGIN; GRANT USAGE ON SCHEMA {name} TO {name};
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA {name} TO {name};
         GRANT USAGE ON ALL SEQUENCES IN SCHEMA {name} TO {name};
         GRANT EXECUTE ON ALL ROUTINES IN SCHEMA {name} TO {name}"
    ))
    .await;
    options().username(name)
}

async fn drop_role(desk: &Desk) {
    let name: &str = &desk.schema.name;
    desk.run(&format!("DROP OWNED BY {name}; DROP ROLE {name}"))
        .await;
}
