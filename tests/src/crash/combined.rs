//! The handlers that test the optional features. Each allows only two attempts, so that crashes often exhaust a
//! delivery's attempts.
//!
//! - `limited` parks its keys if the seed enables parking. If the seed enables a backfill, only workers that start
//!   after [`deploy`] register this handler.
//! - `shared` handles several events in one transaction, and `bulk` takes a batch in one call. Both publish one event
//!   for each event that they handle.

use std::path::Path;

use relaybus::admin::HandlerId;
use relaybus::bus::RelayBusBuilder;
use relaybus::registry::BatchContext;
use relaybus::retry::{Attempts, RetryOverrides};
use relaybus::store::{DeliveryId, DeliveryPage, DeliveryQuery, DeliveryStatus, MAX_PAGE};
use relaybus::{
    AnyTransaction, Backfill, BoxError, Envelope, Error, Event, Handler, HandlerContext, OnDead,
    RelayBus, Result, State, consumer, handlers,
};

use super::events::{Moved, ScheduledMoved, Tallied};
use super::handlers::World;
use super::{Base, Features};

pub(super) const LIMITED: &str = "limited";
/// The attempt limit of all three handlers.
pub(super) const ATTEMPTS: u32 = 2;
/// The marker file that makes new workers register the handler `limited`.
const DEPLOYED: &str = "deployed";

/// Adds the handlers that `features` ask for.
pub(super) fn register<B: Base>(
    mut builder: RelayBusBuilder<B>,
    features: Features,
    folder: &Path,
) -> RelayBusBuilder<B> {
    if !features.backfill || folder.join(DEPLOYED).exists() {
        builder = builder.handler(if features.scheduling {
            limited::<ScheduledMoved>(features, |event| &event.name)
        } else {
            limited::<Moved>(features, |event| &event.name)
        });
    }
    if features.shared_transactions {
        builder = builder.handlers(handlers![shared]);
    }
    match (features.batch_handlers, features.scheduling) {
        (true, true) => builder.handlers(handlers![scheduled_bulk]),
        (true, false) => builder.handlers(handlers![bulk]),
        (false, _) => builder,
    }
}

/// The ids of the enabled handlers that use the `batch` option.
pub(super) fn batched(features: Features) -> Vec<&'static str> {
    let all: [(bool, &str); 2] = [
        (features.shared_transactions, "shared"),
        (features.batch_handlers, "bulk"),
    ];
    all.into_iter()
        .filter_map(|(is_drawn, id)| is_drawn.then_some(id))
        .collect()
}

/// Makes every worker that starts from now on register the handler `limited`.
pub(super) fn deploy(folder: &Path) -> std::io::Result<()> {
    std::fs::write(folder.join(DEPLOYED), "")
}

/// If parking is enabled, requeues the dead letters of the handler `limited`. Returns whether it found any.
pub(super) async fn unpark<B: Base>(
    bus: &RelayBus<B>,
    features: Features,
) -> Result<bool, BoxError> {
    if !features.parking {
        return Ok(false);
    }
    let dead: DeliveryQuery = DeliveryQuery::all()
        .status(DeliveryStatus::Dead)
        .limit(MAX_PAGE);
    let page: DeliveryPage = bus
        .list_deliveries(&dead.handler(HandlerId::from_static(LIMITED)))
        .await?;
    let mut ids: Vec<DeliveryId> = Vec::new();
    for delivery in page.deliveries {
        if delivery
            .last_error
            .is_some_and(|error| error.contains("RELAYBUS_PAYLOAD_ERASED"))
        {
            return Err(format!("`{}` was created for an erased event", delivery.id).into());
        }
        ids.push(delivery.id);
    }
    bus.requeue(&ids).await?;
    Ok(!ids.is_empty())
}

/// Whether the backfill of the handler `limited` has finished, or none is needed.
pub(super) async fn is_backfilled<B: Base>(bus: &RelayBus<B>, features: Features) -> Result<bool> {
    if !features.backfill {
        return Ok(true);
    }
    // A backfill pauses its handler before subscribing it, so read the subscriptions before the pauses.
    let (subscriptions, pauses) = (
        bus.admin().subscriptions().await?,
        bus.admin().pauses().await?,
    );
    Ok(subscriptions
        .iter()
        .any(|one| one.handler.as_str() == LIMITED)
        && pauses
            .iter()
            .all(|pause| pause.target.handler.as_str() != LIMITED))
}

fn limited<E: Event>(features: Features, name: fn(&E) -> &str) -> Handler {
    let handle = move |event: Envelope<E>, context: HandlerContext| {
        let name: String = name(&event.payload).to_owned();
        async move {
            let world: State<World> = context.state()?;
            world.starts(&context, &name);
            world.asks_to_wait()?;
            if features.parking && world.one_in(200) {
                return Err(Error::non_retryable("needs an operator"));
            }
            world.takes_a_while().await;
            world.succeeds(&context);
            Ok(())
        }
    };
    let handler: Handler = Handler::new(LIMITED, handle)
        .on_dead(if features.parking {
            OnDead::Park
        } else {
            OnDead::Release
        })
        .retry(RetryOverrides {
            attempts: Some(Attempts::Limited(ATTEMPTS)),
            ..RetryOverrides::NONE
        });
    if features.backfill {
        handler.backfill(Backfill::All)
    } else {
        handler
    }
}

/// Publishes one event for each name, and sometimes fails afterwards.
async fn tally(names: Vec<&str>, tx: &mut AnyTransaction, context: &HandlerContext) -> Result {
    let (bus, world): (State<RelayBus>, State<World>) = (context.state()?, context.state()?);
    for name in names {
        Tallied::publish(format!("{}/{name}", context.handler()), tx, &bus).await?;
    }
    // The last attempt never fails, so that only crashes can dead-letter a delivery.
    if !context.is_last_attempt() && world.one_in(30) {
        return Err(Error::store_retryable("failed by chance", "after writing"));
    }
    world.asks_to_wait()
}

#[consumer(
    Moved,
    id = "shared",
    transactional,
    batch = 8,
    retry(attempts = 2),
    on_dead = "release"
)]
async fn shared(event: Moved, tx: &mut AnyTransaction, context: &HandlerContext) -> Result {
    tally(vec![&event.name], tx, context).await
}

#[consumer(
    Moved,
    id = "bulk",
    transactional,
    batch = 8,
    retry(attempts = 2),
    on_dead = "release"
)]
async fn bulk(events: &[Moved], tx: &mut AnyTransaction, context: BatchContext) -> Result {
    tally(
        events.iter().map(|event| event.name.as_str()).collect(),
        tx,
        context.first(),
    )
    .await
}

#[consumer(
    ScheduledMoved,
    id = "bulk",
    transactional,
    batch = 8,
    retry(attempts = 2),
    on_dead = "release"
)]
async fn scheduled_bulk(
    events: &[ScheduledMoved],
    tx: &mut AnyTransaction,
    context: BatchContext,
) -> Result {
    tally(
        events.iter().map(|event| event.name.as_str()).collect(),
        tx,
        context.first(),
    )
    .await
}
