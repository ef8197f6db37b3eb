//! Fills a second store with the data of the opt-in features. `dump.sh` runs it.
//!
//! The store of `writer.rs` keeps the default options, so the dumps have the schema both with and
//! without scheduling.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use relaybus::admin::{Action, Actor, HandlerId, Retries, Subscription};
use relaybus::bus::{RelayBusBuilder, RetainPayloads, RetentionOptions};
use relaybus::clock::Timestamp;
use relaybus::event::{EventId, EventType, Priority, RawPayload};
use relaybus::recurring::{Recurring, cron};
use relaybus::store::subscriptions::Decision;
use relaybus::store::{EventStore, Intercepted, Interceptor, Settled, Settlement, StoreSession};
use relaybus::transport::ReceiveOutcome;
use relaybus::{BoxError, Envelope, Error, Event, Handler, OnDead, RelayBus, RetryPolicy, Route};
use serde::{Deserialize, Serialize};

use crate::vocabulary::{Call, Changed, Mail, Mirror, Note, Secret, StubBroker, Text, listing};

type Result<T = ()> = std::result::Result<T, BoxError>;

const CENTURIES: Duration = Duration::from_secs(2_000 * 365 * 86_400);
const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Event, Serialize, Deserialize)]
#[event("report.due.v1")]
struct ReportDue {}

#[derive(Event, Serialize, Deserialize)]
#[event("refund.issued.v1")]
struct Refunded {}

#[derive(Event, Serialize, Deserialize)]
#[event("refund.issued.v2")]
struct RefundedV2 {}

/// Writes the data and prints the listing. `publish_from_sql` publishes the event `from-sql` if
/// the store has a function for that.
pub async fn write<S: EventStore>(
    open: impl AsyncFn() -> Result<S>,
    publish_from_sql: impl AsyncFnOnce() -> Result,
) -> Result {
    let api: RelayBus = publisher(open().await?, "writer")?;
    let bus: RelayBus = worker(open().await?, RetainPayloads::None).build()?.any();
    bus.store().setup().await?;
    erase(&bus).await?;

    // These are stored before `projection` subscribes, so only a backfill delivers them.
    for id in ["note-1", "note-2"] {
        api.publish_detached(Note {}).id(id).key("notes").await?;
    }
    let delayed = api.publish_detached(Note {}).id("note-delayed");
    delayed.delay(CENTURIES).await?;
    subscribe_without_adoption(&api, HandlerId::from_static("projection"), Note::TYPE).await?;
    let starting = worker(open().await?, RetainPayloads::All).handler(handler::<Call>("retired"));
    subscribe(&starting.durable_subscriptions(true).build()?.any(), &api).await?;

    fail(&api, &bus).await?;

    // The handlers of `worker` do not run from here on.
    api.publish_detached(Note {})
        .id("note-3")
        .key("notes")
        .await?;
    api.publish_detached(secret()).id("sealed").await?;
    api.publish_detached(Changed {}).id("shared-id").await?;
    let other: RelayBus = publisher(open().await?, "other")?;
    other.publish_detached(Changed {}).id("shared-id").await?;
    publish_from_sql().await?;
    schedule(&api).await?;
    interrupt_a_backfill(&api).await?;
    skip_erased_events(open().await?, &api).await?;
    tick(open().await?).await?;
    receive_another_version(open().await?).await?;
    interrupt_the_backfill_of_a_route(open().await?, &api).await?;
    crate::records::write(&open).await?;
    crate::marks::write(open).await?;

    for line in listing(&api).await? {
        println!("{line}");
    }
    // The MongoDB driver can panic if a client is dropped while the runtime shuts down.
    std::process::exit(0)
}

/// Leaves a completed event and a dead letter without their payloads.
async fn erase(bus: &RelayBus) -> Result {
    bus.publish_detached(secret()).id("erased").await?;
    bus.publish_detached(secret()).id("dead-erased").await?;
    bus.drain().await?;
    bus.purge_expired().await?;
    Ok(())
}

/// Leaves ready subscriptions, an unconfirmed one, and the audit log entry of a removed one.
async fn subscribe(worker: &RelayBus, api: &RelayBus) -> Result {
    worker.start().await?;
    worker.stop().await?;
    let unsubscribe: Action = Action::Unsubscribe {
        handler: HandlerId::from_static("retired"),
        event_type: None,
        discard: true,
    };
    act(api, unsubscribe).await?;
    let unconfirmed: Subscription = Subscription::new(
        HandlerId::from_static("starting"),
        EventType::from_static("parcel.shipped.v1"),
        api.admin().now().await?,
    );
    put_subscription(api, unconfirmed).await
}

/// Leaves a parked key, a postponed delivery, both kinds of rate limit, and the audit log entries
/// of the actions on retries.
async fn fail(api: &RelayBus, bus: &RelayBus) -> Result {
    for id in ["dead-parked", "behind-parked-1", "behind-parked-2"] {
        api.publish_detached(Changed {})
            .id(id)
            .key("parked")
            .await?;
    }
    api.publish_detached(Changed {}).id("postponed").await?;
    api.publish_detached(Changed {}).id("given-up").await?;
    api.publish_detached(Call {}).id("limited").await?;
    let account: String = "acmé".to_owned();
    api.publish_detached(Text { account })
        .id("tenant-limited")
        .await?;
    bus.drain().await?;

    let mut retries: Retries = Retries::of(HandlerId::from_static("accounts"));
    retries.message = Some("503".to_owned());
    act(api, Action::run_retries(retries.clone())).await?;
    bus.drain().await?;
    act(api, Action::give_up_retries(retries)).await?;

    let account: String = "globex".to_owned();
    api.publish_detached(Text { account })
        .id("other-tenant")
        .await?;
    Ok(())
}

/// Publishes mails in the reverse of the order that scheduling gives them.
async fn schedule(api: &RelayBus) -> Result {
    for (name, priority, account, count) in [
        ("low", Priority::Low, "acmé", 4),
        ("bulk", Priority::Normal, "acmé", 4),
        ("single", Priority::Normal, "globex", 1),
        ("high", Priority::High, "acmé", 1),
    ] {
        for number in 1..=count {
            let account: String = account.to_owned();
            let mail = api.publish_detached(Mail { priority, account });
            mail.id(format!("{name}-{number}")).await?;
        }
    }
    Ok(())
}

/// Leaves action 4 unfinished: it has paused `projection`, and has not scanned any event.
async fn interrupt_a_backfill(api: &RelayBus) -> Result {
    let (admin, actor) = (api.admin(), Actor::new("maria"));
    let handler: HandlerId = HandlerId::from_static("projection");
    let plan = admin
        .plan(Action::Backfill {
            handler,
            since: None,
        })
        .await?;
    {
        let mut acting = pin!(admin.act(plan, &actor, "new projection"));
        while admin.action(4).await.is_err() {
            let polled = poll_fn(|context| Poll::Ready(acting.as_mut().poll(context))).await;
            assert!(polled.is_pending());
            tokio::time::sleep(Duration::from_millis(100)).await; // sleep: lets the query finish
        }
    }
    assert!(!admin.action(4).await?.is_finished);
    Ok(())
}

/// Leaves action 5, a backfill that skipped the erased events, for a handler with global limits.
async fn skip_erased_events(store: impl EventStore, api: &RelayBus) -> Result {
    let archive: Handler = Handler::new("archive", async |_: Envelope<Secret>, _| {});
    let bus = RelayBus::builder(store)
        .sealer(Mirror)
        .durable_subscriptions(true)
        .handler(archive.global_concurrency(3).global_rate(36_000, HOUR))
        .build()?;
    bus.start().await?;
    let handler: HandlerId = HandlerId::from_static("archive");
    act(
        api,
        Action::Backfill {
            handler,
            since: None,
        },
    )
    .await?;
    assert_eq!(api.admin().action(5).await?.skipped, 2);
    while api
        .store()
        .parts()
        .admin
        .backlog()
        .await?
        .iter()
        .any(|left| left.handler.as_str() == "archive")
    {
        tokio::time::sleep(Duration::from_millis(100)).await; // sleep: polls the backlog
    }
    bus.stop().await?;
    Ok(())
}

/// Leaves the record of a schedule, and the event of its last tick.
async fn tick(store: impl EventStore) -> Result {
    let schedule = Recurring::new("report", cron!("* * * * * *", "Europe/Berlin"), |_| {
        ReportDue {}
    });
    let bus = RelayBus::builder(store)
        .recurring(schedule)
        .handler(handler::<ReportDue>("reports"))
        .build()?;
    while bus.drain().await? == 0 {
        tokio::time::sleep(Duration::from_millis(100)).await; // sleep: waits for the next second
    }
    Ok(())
}

/// Leaves the received event `refund-received` without a delivery, because only another version of its type has a handler.
async fn receive_another_version(store: impl EventStore) -> Result {
    let bus = RelayBus::builder(store)
        .handler(handler::<RefundedV2>("refunds"))
        .build()?;
    let event: Envelope = Envelope::new(
        EventId::new("refund-received")?,
        Refunded::TYPE,
        "partner",
        RawPayload::stored("{}"),
        bus.admin().now().await?,
    );
    assert_eq!(bus.receive(event).await?, ReceiveOutcome::Accepted);
    Ok(())
}

/// Leaves action 6 unfinished: the backfill of a route, which has recorded the publishing sources and has not scanned any event.
async fn interrupt_the_backfill_of_a_route(store: impl EventStore, api: &RelayBus) -> Result {
    let publish = |id: &'static str| api.publish_detached(Refunded {}).id(id).key("refunds");
    publish("refund-missed").await?;
    let route: Route = Route::to("broker", "refunds").event::<Refunded>();
    let handler: HandlerId = route.handler_id()?;
    subscribe_without_adoption(api, handler.clone(), Refunded::TYPE).await?;
    let relay = RelayBus::builder(store)
        .durable_subscriptions(true)
        .transport(Arc::new(StubBroker::default()))
        .source("relaybus")
        .route(route)
        .build()?;
    relay.start().await?;
    relay.stop().await?;
    publish("refund-routed").await?;

    let (admin, actor) = (api.admin(), Actor::new("maria"));
    let plan = admin
        .plan(Action::Backfill {
            handler,
            since: None,
        })
        .await?;
    let log = &api.store().parts().admin;
    {
        let mut acting = pin!(admin.act(plan, &actor, "new route"));
        while !log.records(None, 1).await?[0].body.contains(r#""sources""#) {
            let polled = poll_fn(|context| Poll::Ready(acting.as_mut().poll(context))).await;
            assert!(polled.is_pending());
            tokio::time::sleep(Duration::from_millis(100)).await; // sleep: lets the query finish
        }
    }
    let action = admin.action(6).await?;
    assert_eq!((action.count, action.is_finished), (0, false));
    Ok(())
}

/// A handler that already has a ready subscription adopts no earlier events when it starts.
async fn subscribe_without_adoption(api: &RelayBus, id: HandlerId, taken: EventType) -> Result {
    let new: Subscription = Subscription::new(id, taken, api.admin().now().await?);
    put_subscription(api, new.stored(true, None)).await
}

async fn put_subscription(api: &RelayBus, one: Subscription) -> Result {
    let store = &api.store().parts().subscriptions;
    store.prepare_handlers(&[one.handler.clone()]).await?;
    let mut decide = |_, _: &str| Decision {
        changed: vec![one.clone()],
        concerns_publishers: true,
    };
    store.change_subscriptions(&mut decide).await?;
    Ok(store.advance_version().await?)
}

pub async fn act(bus: &RelayBus, action: Action) -> Result {
    let plan = bus.admin().plan(action).await?;
    bus.admin()
        .act(plan, &Actor::new("maria"), "on call")
        .await?;
    Ok(())
}

fn secret() -> Secret {
    let word: String = "Zoë's \"word\" 😀".to_owned();
    Secret { word }
}

/// A bus without handlers, whose events get their deliveries from the subscriptions.
fn publisher(store: impl EventStore, source: &str) -> Result<RelayBus> {
    let bus = RelayBus::builder(store).source(source).sealer(Mirror);
    Ok(bus.build()?.any())
}

fn worker<S: EventStore>(
    inner: S,
    payloads: RetainPayloads,
) -> RelayBusBuilder<Intercepted<S, LongLimits>> {
    RelayBus::builder(Intercepted::new(inner, LongLimits))
        .source("writer")
        .seed(1)
        .durable_subscriptions(false)
        .sealer(Mirror)
        .retention(RetentionOptions::default().payloads(payloads))
        .retry(RetryPolicy {
            initial_delay: CENTURIES,
            max_delay: CENTURIES,
            ..RetryPolicy::default()
        })
        .handler(handler::<Changed>("accounts").on_dead(OnDead::Park))
        .handler(handler::<Call>("calls"))
        .handler(handler::<Mail>("mails"))
        .handler(handler::<Note>("projection"))
        .handler(handler::<Text>("texts"))
        .handler(handler::<Secret>("vault"))
}

fn handler<E: Event>(id: &str) -> Handler {
    Handler::new(id, async |event: Envelope<E>, _| -> Result {
        match event.id.as_str() {
            id if id.starts_with("dead") => Err(Error::non_retryable("account is closed").into()),
            "given-up" => Err("bank answered 503".into()),
            "postponed" => Err(Error::postponed(CENTURIES).into()),
            "limited" => Err(Error::rate_limited(HOUR).into()),
            "tenant-limited" => Err(Error::tenant_rate_limited(HOUR).into()),
            _ => Ok(()),
        }
    })
}

/// Extends each rate limit by centuries. A handler can ask for one year at most, after which the
/// tests would find the limit expired.
struct LongLimits;

impl Interceptor for LongLimits {
    async fn settle<'a>(
        &'a self,
        inner: &'a mut dyn StoreSession,
        settlements: &'a [Settlement],
        now: Timestamp,
    ) -> relaybus::Result<Vec<Settled>> {
        let mut extended: Vec<Settlement> = settlements.to_vec();
        for limit in extended
            .iter_mut()
            .filter_map(|one| one.rate_limit.as_mut())
        {
            limit.until = limit.until.after(CENTURIES);
        }
        inner.settle(&extended, now).await
    }
}
