//! Priorities, tenants and rate limits with running buses.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::admin::{Action, Actor, HandlerState, Why};
use relaybus::event::{Priority, TENANT_HEADER};
use relaybus::store::operate::PauseTarget;
use relaybus::store::{AnyStore, DeliveryId};
use relaybus::{
    DispatcherOptions, Envelope, Error, Event, EventBatch, Handler, RelayBus, Result, RetryPolicy,
};
use relaybus_tests::database::{StoreOptions, TestDatabase};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use crate::checks::until;

const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Event, Clone, Debug, Serialize, Deserialize)]
#[event("mail.v1", priority = priority, tenant = tenant)]
struct Mail {
    priority: Priority,
    tenant: String,
    number: usize,
}

/// The same event type, as declared by a publisher that does not use priorities.
#[derive(Event, Serialize, Deserialize)]
#[event("mail.v1")]
struct OldMail(Mail);

/// The mails that were sent, in order.
#[derive(Clone, Default)]
struct Sent(Arc<Mutex<Vec<Mail>>>);

impl Sent {
    fn all(&self) -> Vec<Mail> {
        self.0.lock().unwrap().clone()
    }

    fn of(&self, tenant: &str) -> usize {
        self.0
            .lock()
            .unwrap()
            .iter()
            .filter(|mail| mail.tenant == tenant)
            .count()
    }
}

fn mails(priority: Priority, tenant: &str, count: usize) -> Vec<Mail> {
    (0..count)
        .map(|number| Mail {
            priority,
            tenant: tenant.to_owned(),
            number,
        })
        .collect()
}

async fn publish(bus: &RelayBus<AnyStore>, mails: Vec<Mail>) -> DeliveryId {
    let receipts = bus
        .publish_all_detached(EventBatch::from(mails))
        .await
        .unwrap();
    format!("send#{}", receipts[0].id).parse().unwrap()
}

/// A bus whose handler has a single attempt, and sends a mail if `decide` succeeds.
async fn worker<F: Future<Output = Result> + Send + 'static>(
    database: &TestDatabase,
    concurrency: usize,
    sent: &Sent,
    decide: impl Fn(&Mail) -> F + Send + Sync + 'static,
) -> RelayBus<AnyStore> {
    let sent = sent.clone();
    let send = Handler::new("send", move |mail: Envelope<Mail>, _| {
        let (sent, decision) = (sent.clone(), decide(&mail.payload));
        async move {
            decision.await?;
            sent.0.lock().unwrap().push(mail.payload);
            Ok::<(), Error>(())
        }
    });
    let with_scheduling = StoreOptions {
        scheduling: true,
        ..StoreOptions::SMALL_POOL
    };
    let store = database.open_with(with_scheduling).await;
    relaybus::store::EventStore::setup(&store).await.unwrap();
    let once = RetryPolicy {
        attempts: Some(1),
        ..RetryPolicy::default()
    };
    let options = DispatcherOptions::default()
        .concurrency(concurrency)
        .poll_interval("100ms");
    RelayBus::builder(store)
        .dispatcher(options)
        .retry(once)
        .handler(send)
        .build()
        .unwrap()
}

pub(crate) async fn higher_priorities_run_first_and_tenants_alternate(database: &TestDatabase) {
    let sent = Sent::default();
    let bus = worker(database, 1, &sent, |_| async { Ok(()) }).await;
    publish(&bus, mails(Priority::Low, "low", 3)).await;
    publish(&bus, mails(Priority::Normal, "big", 20)).await;
    publish(&bus, mails(Priority::Normal, "small", 3)).await;
    publish(&bus, mails(Priority::High, "high", 2)).await;
    assert_eq!(bus.drain().await.unwrap(), 28);
    let order: String = sent.all().iter().map(|mail| &mail.tenant[..1]).collect();
    assert_eq!(order, format!("hhbsbsbs{}lll", "b".repeat(17)));
}

pub(crate) async fn a_backlog_delays_neither_high_priority_nor_a_new_tenant(
    database: &TestDatabase,
) {
    let (sent, waiting, gate) = (
        Sent::default(),
        Arc::new(Semaphore::new(0)),
        Arc::new(Semaphore::new(0)),
    );
    let (arrives, passes) = (waiting.clone(), gate.clone());
    let bus = worker(database, 1, &sent, move |_| {
        let (arrives, passes) = (arrives.clone(), passes.clone());
        async move {
            arrives.add_permits(1);
            if let Ok(permit) = passes.acquire().await {
                permit.forget();
            }
            Ok(())
        }
    })
    .await;
    publish(&bus, mails(Priority::Normal, "big", 1_000)).await;
    bus.start().await.unwrap();
    let next = async || {
        gate.add_permits(1);
        waiting.acquire().await.unwrap().forget();
    };
    waiting.acquire().await.unwrap().forget();
    publish(&bus, mails(Priority::High, "high", 1)).await;
    next().await;
    next().await;
    assert_eq!(sent.all()[1].tenant, "high", "it takes the next free slot");
    publish(&bus, mails(Priority::Normal, "small", 1)).await;
    until("the new tenant is served", async || {
        next().await;
        sent.of("small") == 1
    })
    .await;
    // Mails are at least 100 ms apart, so the worker has time to discover the new tenant after only a few.
    assert!(sent.of("big") <= 8, "{} mails came first", sent.of("big"));
    gate.close();
    bus.stop().await.unwrap();
}

pub(crate) async fn a_rate_limit_applies_to_every_worker_until_an_operator_resumes_the_handler(
    database: &TestDatabase,
) {
    for of_tenant in [true, false] {
        let (sent, rejects) = (Sent::default(), Arc::new(AtomicBool::new(true)));
        let is_rejecting = rejects.clone();
        let first = worker(database, 1, &sent, move |mail| {
            let is_rejected = mail.tenant == "a" && is_rejecting.load(Ordering::SeqCst);
            let limit = if of_tenant {
                Error::tenant_rate_limited(HOUR)
            } else {
                Error::rate_limited(HOUR)
            };
            async move { if is_rejected { Err(limit) } else { Ok(()) } }
        })
        .await;
        let rejected = publish(&first, mails(Priority::Normal, "a", 1)).await;
        assert_eq!(first.drain().await.unwrap(), 1);
        rejects.store(false, Ordering::SeqCst);

        // Check that both the first worker and a newly started one obey the rate limit.
        let second = worker(database, 4, &sent, |_| async { Ok(()) }).await;
        for priority in [Priority::High, Priority::Normal, Priority::Low] {
            publish(
                &second,
                [mails(priority, "a", 10), mails(priority, "b", 2)].concat(),
            )
            .await;
        }
        second.drain().await.unwrap();
        first.drain().await.unwrap();
        assert_eq!(
            (sent.of("a"), sent.of("b")),
            (0, if of_tenant { 6 } else { 0 })
        );
        second.start().await.unwrap();
        first.start().await.unwrap();
        let admin = second.admin();
        let limits = admin.rate_limits().await.unwrap();
        assert_eq!(
            limits
                .iter()
                .map(|limit| limit.tenant.as_deref())
                .collect::<Vec<_>>(),
            [of_tenant.then_some("a")]
        );
        assert_eq!(
            admin.explain(&rejected).await.unwrap().why,
            Why::RateLimited(limits[0].clone())
        );
        until("the workers have reported", async || {
            admin.overview().await.unwrap().totals.workers > 0
        })
        .await;
        let overview = admin.overview().await.unwrap();
        let state = if of_tenant {
            HandlerState::Running
        } else {
            HandlerState::RateLimited
        };
        assert_eq!(
            (&overview.needs[..], overview.handlers[0].state),
            (&[][..], state)
        );

        let resume = Action::Resume(PauseTarget {
            handler: rejected.handler().clone(),
            key: None,
        });
        admin
            .act(admin.plan(resume).await.unwrap(), &Actor::new("test"), "")
            .await
            .unwrap();
        until("every mail is sent", async || sent.all().len() >= 37).await;
        first.stop().await.unwrap();
        let left = second.statistics().await.unwrap();
        second.stop().await.unwrap();
        assert_eq!((sent.of("a"), sent.of("b"), left.dead), (31, 6, 0));
    }
}

pub(crate) async fn rate_limits_and_postponements_expire_and_count_no_attempt(
    database: &TestDatabase,
) {
    let (sent, seen) = (Sent::default(), Mutex::new(HashSet::<String>::new()));
    let bus = worker(database, 2, &sent, move |mail| {
        let is_first = seen.lock().unwrap().insert(mail.tenant.clone());
        let delay = Duration::from_millis(150);
        let error = match mail.tenant.as_str() {
            "postponed" => Error::postponed(delay),
            "handler" => Error::rate_limited(delay),
            _ => Error::tenant_rate_limited(delay),
        };
        async move { if is_first { Err(error) } else { Ok(()) } }
    })
    .await;
    bus.start().await.unwrap();
    for tenant in ["postponed", "handler", "tenant", ""] {
        publish(&bus, mails(Priority::Normal, tenant, 3)).await;
    }
    // Also test events with an ordering key, which are not scheduled by tenant.
    for mail in mails(Priority::Normal, "keyed", 3) {
        bus.publish_detached(mail).key("k").await.unwrap();
    }
    until("every mail is sent", async || sent.all().len() >= 15).await;
    assert_eq!(bus.statistics().await.unwrap().dead, 0);
    bus.stop().await.unwrap();
    let keyed = sent.all().into_iter().filter(|mail| mail.tenant == "keyed");
    assert_eq!(
        (
            keyed.map(|mail| mail.number).collect::<Vec<_>>(),
            sent.all().len()
        ),
        (vec![0, 1, 2], 15)
    );
}

pub(crate) async fn deliveries_from_a_publisher_without_priorities_and_tenants_are_still_handled(
    database: &TestDatabase,
) {
    let store = database.open().await;
    relaybus::store::EventStore::setup(&store).await.unwrap();
    let handler = Handler::new("send", async |_: Envelope<OldMail>, _| {});
    let old = RelayBus::builder(store).handler(handler).build().unwrap();
    let publish_old = async || {
        for mail in mails(Priority::Normal, "a", 2) {
            old.publish_detached(OldMail(mail.clone())).await.unwrap();
            old.publish_detached(OldMail(mail))
                .header(TENANT_HEADER, "a")
                .await
                .unwrap();
        }
    };
    publish_old().await;
    let sent = Sent::default();
    let bus = worker(database, 1, &sent, |_| async { Ok(()) }).await;
    publish_old().await;
    publish(&bus, mails(Priority::High, "high", 1)).await;
    assert_eq!(bus.drain().await.unwrap(), 9);
    assert_eq!((sent.all()[0].tenant.as_str(), sent.of("a")), ("high", 8));
}
