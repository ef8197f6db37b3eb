//! Workers keep their throughput without any one of the indexes that `start` does not wait for.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::bus::RetentionOptions;
use relaybus::store::EventStore;
use relaybus::{DispatcherOptions, Envelope, Error, Event, EventBatch, Handler, RelayBus};
use relaybus_servers::wait::until;
use relaybus_stores::PostgresStore;
use relaybus_stores::postgres::PostgresStoreBuilder;
use serde::{Deserialize, Serialize};

use crate::admin_kit::Desk;
use crate::kit::{connect, options};
use crate::log::Warnings;

/// The backlog of each of the three handlers.
const BACKLOG: usize = 2_000;
/// How many events each handler must handle without an index.
const QUOTA: usize = 150;

#[derive(Event, Serialize, Deserialize)]
#[event("plain.v1")]
struct Plain {}

#[derive(Event, Serialize, Deserialize)]
#[event("keyed.v1", key = key)]
struct Keyed {
    key: String,
}

#[derive(Event, Serialize, Deserialize)]
#[event("mail.v1", tenant = tenant)]
struct Mail {
    tenant: String,
}

type Counts = Arc<[AtomicUsize; 3]>;

fn mail(tenant: impl ToString) -> Mail {
    Mail {
        tenant: tenant.to_string(),
    }
}

fn scheduling(desk: &Desk) -> PostgresStoreBuilder {
    let named = options().application_name(&desk.schema.name);
    PostgresStore::with_options(named)
        .schema(&desk.schema.name)
        .scheduling(true)
}

/// Applies the whole schema in one transaction. A concurrent build would wait for the transactions of other tests.
async fn create_missing_objects(desk: &Desk) {
    let text = sqlx::AssertSqlSafe(scheduling(desk).schema_sql().unwrap());
    sqlx::raw_sql(text)
        .execute(&mut connect().await)
        .await
        .unwrap();
}

fn counting_bus(desk: &Desk, counts: &Counts) -> RelayBus<PostgresStore> {
    let counter = |place: usize| {
        let counts: Counts = Arc::clone(counts);
        move || {
            counts[place].fetch_add(1, SeqCst);
            async {}
        }
    };
    let (plain, keyed, mail) = (counter(0), counter(1), counter(2));
    RelayBus::builder(scheduling(desk).build().unwrap())
        .setup_store(false)
        .reports(false)
        .retention(RetentionOptions::default().keep_completed())
        .handler(Handler::new("plain", move |_: Envelope<Plain>, _| plain()))
        .handler(Handler::new("keyed", move |_: Envelope<Keyed>, _| keyed()))
        .handler(Handler::new("mail", move |_: Envelope<Mail>, _| mail()))
        .build()
        .unwrap()
}

async fn publish(desk: &Desk, [plain, keyed, mails]: [usize; 3]) {
    let bus = counting_bus(desk, &Counts::default());
    bus.store().parts().backend.verify().await.unwrap();
    let key = |_| Keyed {
        key: fastrand::u64(..).to_string(),
    };
    let batches: [EventBatch; 3] = [
        (0..plain).map(|_| Plain {}).collect(),
        (0..keyed).map(key).collect(),
        (0..mails).map(|number| mail(number % 100)).collect(),
    ];
    for batch in batches {
        bus.publish_all_detached(batch).await.unwrap();
    }
    bus.store().parts().backend.close().await.unwrap();
}

/// The live rows that have been read from all tables of the store.
async fn rows_read(desk: &Desk) -> usize {
    const READ: &str = "SELECT sum(seq_tup_read + coalesce(idx_tup_fetch, 0))::bigint FROM pg_stat_user_tables WHERE schemaname = $1";
    desk.close_and_await_statistics().await;
    let read = sqlx::query_scalar::<_, i64>(READ).bind(&desk.schema.name);
    read.fetch_one(&mut connect().await)
        .await
        .unwrap()
        .try_into()
        .unwrap()
}

#[tokio::test]
async fn a_worker_does_not_scan_the_backlog_when_an_optional_index_is_missing() {
    let desk = Desk::new().await;
    create_missing_objects(&desk).await;
    // A handler's first subscription reads the last hour's events, so let it happen before there are any.
    let first = counting_bus(&desk, &Counts::default());
    first.start().await.unwrap();
    first.stop().await.unwrap();
    let steps = scheduling(&desk).upgrade_steps().unwrap();
    let indexes = steps.iter().filter_map(|step| {
        let (_, rest) = step
            .sql
            .split_once("CONCURRENTLY IF NOT EXISTS \"relaybus_")?;
        rest.split('"').next()
    });
    let mut costs: Vec<(&str, usize)> = Vec::new();
    let mut handled: [usize; 3] = [BACKLOG; 3];
    for index in indexes {
        publish(&desk, handled).await;
        desk.run(&match index {
            "deliveries_pkey" => {
                "ALTER TABLE @deliveries DROP CONSTRAINT relaybus_deliveries_pkey".to_owned()
            }
            _ => format!("DROP INDEX @{index}"),
        })
        .await;
        let (before, counts) = (rows_read(&desk).await, Counts::default());
        let bus = counting_bus(&desk, &counts);
        bus.start().await.unwrap();
        until("every handler has made progress", async || {
            counts.iter().all(|count| count.load(SeqCst) >= QUOTA)
        })
        .await;
        bus.stop().await.unwrap();
        handled = counts.each_ref().map(|count| count.load(SeqCst));
        costs.push((
            index,
            (rows_read(&desk).await - before) / handled.iter().sum::<usize>(),
        ));
        create_missing_objects(&desk).await;
    }
    println!("rows per event: {costs:?}");
    assert!(costs.len() >= 10, "{costs:?}");
    assert!(
        costs.iter().all(|(_, rows)| (1..60).contains(rows)),
        "{costs:?}"
    );
}

/// Tenants take turns again only once the index is valid.
#[tokio::test]
async fn rate_limits_still_apply_while_the_scheduling_index_is_invalid() {
    let (desk, calls) = (Desk::new().await, Arc::<Mutex<Vec<String>>>::default());
    create_missing_objects(&desk).await;
    desk.run(
        "UPDATE pg_index SET indisvalid = false WHERE indexrelid = '@deliveries_queued'::regclass",
    )
    .await;
    let (keep, warnings) = (Arc::clone(&calls), Warnings::collect());
    let send = Handler::new("send", move |mail: Envelope<Mail>, _| {
        let is_limited: bool = mail.payload.tenant == "limited";
        keep.lock().unwrap().push(mail.payload.tenant);
        std::future::ready(match is_limited {
            true => Err(Error::tenant_rate_limited(Duration::from_secs(3_600))),
            false => Ok(()),
        })
    });
    let bus = RelayBus::builder(scheduling(&desk).build().unwrap())
        .setup_store(false)
        .dispatcher(DispatcherOptions::default().concurrency(1))
        .handler(send)
        .build()
        .unwrap();
    bus.store().parts().backend.verify().await.unwrap();
    let publish = async |tenants: &[&str]| {
        let batch: EventBatch = tenants.iter().map(mail).collect();
        bus.publish_all_detached(batch).await.unwrap();
    };
    let called = async |count: usize| {
        until("the handler has been called", async || {
            calls.lock().unwrap().len() >= count
        })
        .await;
        std::mem::take(&mut *calls.lock().unwrap())
    };
    publish(&["limited", "limited", "a", "a", "a", "b"]).await;
    bus.start().await.unwrap();
    assert_eq!(called(5).await, ["limited", "a", "a", "a", "b"]);
    assert_eq!(warnings.count("ignores priorities and tenants"), 1);

    // Let the worker run out of due deliveries, then check that it uses the repaired index without a restart.
    until("only the limited tenant waits", async || {
        bus.statistics().await.unwrap().pending == 2
    })
    .await;
    desk.run(
        "UPDATE pg_index SET indisvalid = true WHERE indexrelid = '@deliveries_queued'::regclass",
    )
    .await;
    publish(&["a", "a", "a", "b"]).await;
    assert_eq!(called(4).await, ["a", "b", "a", "a"]);
    bus.stop().await.unwrap();
}

#[tokio::test]
async fn the_first_warning_about_missing_indexes_names_the_scheduling_index() {
    let (desk, warnings) = (Desk::new().await, Warnings::collect());
    let report = desk
        .run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        .await;
    let store = scheduling(&desk).build().unwrap();
    store.setup().await.unwrap();
    assert!(warnings.count("missing_indexes=\"relaybus_deliveries_queued\"") > 0);
    assert_eq!(warnings.count("missing_indexes=\"\""), 0);
    store.parts().backend.close().await.unwrap();
    // Terminate the index build, which would block dropping the schema.
    desk.run(&format!(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = '{}'",
        desk.schema.name
    ))
    .await;
    drop(report);
}
