//! The memory that large events take, measured in a process of its own.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::Request;
use relaybus::admin::{Action, DeadLetters, Deliveries, HandlerId};
use relaybus::store::{AnyStore, DeliveryStatus, EventQuery};
use relaybus::{Envelope, Error, Event, Handler, RelayBus};
use relaybus_servers::memory::{capped_argument, peak_of, run_capped};
use relaybus_tests::database::{StoreOptions, TestDatabase, open};
use relaybus_web::{Access, Dashboard};
use serde::{Deserialize, Serialize};
use tower::ServiceExt;

use crate::recurring::prepare;

const LETTERS: usize = 100;
const SCANS: HandlerId = HandlerId::from_static("scans");

#[derive(Event, Serialize, Deserialize)]
#[event("scan.uploaded.v1", key = customer)]
struct Uploaded {
    customer: String,
    image: String,
}

/// Has no handler, so that all of its events can share a key.
#[derive(Event, Serialize, Deserialize)]
#[event("scan.archived.v1")]
struct Archived {
    image: String,
}

fn uploaded(number: usize, bytes: usize) -> Uploaded {
    Uploaded {
        customer: format!("c-{number}"),
        image: "pixel ".repeat(bytes / 6),
    }
}

/// The store of the process that started this one, if one did.
async fn parents_store() -> Option<AnyStore> {
    let argument: String = capped_argument()?;
    let (name, address) = argument.split_once(' ').unwrap();
    Some(open(address, name, StoreOptions::SMALL_POOL).await.unwrap())
}

fn run_again(database: &TestDatabase) {
    run_capped(512, &format!("{} {}", database.name(), database.address())).unwrap();
}

pub(crate) async fn no_admin_read_takes_much_more_memory_than_an_export(database: &TestDatabase) {
    if let Some(store) = parents_store().await {
        return compare_reads(RelayBus::builder(store).build().unwrap()).await;
    }
    prepare(database).await;
    let handler = Handler::new(SCANS.as_str(), |_: Envelope<Uploaded>, _| async {
        Err::<(), _>(Error::non_retryable("unreadable"))
    });
    let bus = RelayBus::builder(database.open().await)
        .handler(handler)
        .build()
        .unwrap();
    let large: usize =
        std::env::var("RELAYBUS_LETTER_BYTES").map_or(600_000, |bytes| bytes.parse().unwrap());
    for bytes in [large / 10, large] {
        for number in 0..LETTERS {
            let image: String = "x".repeat(bytes);
            bus.publish_detached(Archived { image })
                .key("archive")
                .await
                .unwrap();
            bus.publish_detached(uploaded(bytes + number, bytes))
                .await
                .unwrap();
        }
        assert_eq!(bus.drain().await.unwrap(), LETTERS);
        run_again(database);
    }
}

async fn compare_reads(bus: RelayBus) {
    let admin = bus.admin();
    let dashboard = Dashboard::new(bus.admin())
        .access(Access::bearer("a-token-that-is-long-enough"))
        .router();
    let get = async |path: &str| {
        let request = Request::get(path)
            .header("host", "localhost")
            .header("authorization", "Bearer a-token-that-is-long-enough");
        let response = dashboard
            .clone()
            .oneshot(request.body(Body::empty()).unwrap())
            .await
            .unwrap();
        println!("{path}: {}", response.status());
        assert!(!response.status().is_client_error());
        to_bytes(response.into_body(), usize::MAX).await.unwrap();
    };
    // The program's own pages count as memory once they have been used.
    get("/workers").await;
    let mut dead = Deliveries::default();
    dead.status = Some(DeliveryStatus::Dead);
    let export: u64 = peak_of_export(&admin, &dead).await;
    println!("export: {export} MiB");
    let check = |what: &str, peak: u64| {
        println!("{what}: {peak} MiB");
        assert!(
            2 * peak <= 3 * export,
            "{what} took {peak} MiB, and the export {export}"
        );
    };
    let mut newest = None;
    let listing = peak_of(async {
        let mut letters = admin.deliveries(&dead, LETTERS).await.unwrap().items;
        assert_eq!(letters.len(), LETTERS);
        newest = Some(letters.remove(0).id);
    });
    check("listing", listing.await.unwrap());
    let finding = peak_of(async {
        let found = admin
            .find_within("pixel", None, Duration::MAX)
            .await
            .unwrap();
        assert!(found.events.len() >= 20);
    });
    check("find", finding.await.unwrap());
    let events = peak_of(async {
        assert!(
            !bus.list_events(&EventQuery::all().limit(1_000))
                .await
                .unwrap()
                .events
                .is_empty()
        );
    });
    check("list_events", events.await.unwrap());
    let plan = peak_of(async {
        admin
            .plan(Action::requeue(DeadLetters::of(SCANS)))
            .await
            .unwrap();
    });
    check("plan", plan.await.unwrap());
    let delivery = format!("/delivery?id=scans%23{}", newest.unwrap().event_id());
    for path in [
        "/",
        "/dead",
        "/keys",
        "/deliveries",
        "/timeline?key=archive",
        &delivery,
    ] {
        check(path, peak_of(get(path)).await.unwrap());
    }
    check("erase", peak_of(erase_archive(&admin)).await.unwrap());
}

async fn erase_archive(admin: &relaybus::admin::Admin) {
    let key = relaybus::event::OrderingKey::new("archive").unwrap();
    let plan = admin
        .plan(Action::erase_key(key).discard_work())
        .await
        .unwrap();
    let record = admin
        .act(plan, &relaybus::admin::Actor::new("maria"), "")
        .await;
    assert_eq!(record.unwrap().count, LETTERS as u64);
}

async fn peak_of_export(admin: &relaybus::admin::Admin, dead: &Deliveries) -> u64 {
    let export = peak_of(async {
        let (mut export, mut count) = (admin.export(dead.clone()), 0);
        while let Some(batch) = export.next_batch().await.unwrap() {
            let payloads = batch
                .iter()
                .map(|one| one.event.as_ref().unwrap().payload.as_ref());
            count += payloads
                .filter(|payload| payload.unwrap().ends_with("pixel \"}"))
                .count();
            serde_json::to_string(&batch).unwrap();
        }
        assert!(count >= LETTERS);
    });
    export.await.unwrap()
}

pub(crate) async fn an_id_adds_no_copy_of_a_large_event(database: &TestDatabase) {
    let Some(store) = parents_store().await else {
        prepare(database).await;
        return run_again(database);
    };
    let bus = RelayBus::builder(store).build().unwrap();
    for megabytes in [3, 30] {
        let publish = || bus.publish_detached(uploaded(1, megabytes << 20));
        let id = format!("own-{megabytes}");
        let without = peak_of(async { drop(publish().await.unwrap()) })
            .await
            .unwrap();
        let with = peak_of(async { drop(publish().id(id).await.unwrap()) })
            .await
            .unwrap();
        println!("{megabytes} MiB: {without} MiB without an id, {with} with one");
        assert!(10 * with <= 12 * without);
    }
}
