//! Turns the handler or delivery and the filters of a command into the selections of `relaybus::admin`.

use relaybus::admin::{Admin, DeadLetters, Deliveries, DeliveryId, HandlerId, Retries};
use relaybus::clock::Timestamp;
use relaybus::{Error, Result};

use super::arguments::{Filter, Selection, handler};

/// What `run-now` and `give-up` apply to.
pub(super) enum Pending {
    One(DeliveryId),
    Retries(Retries),
}

enum Subject {
    Delivery(DeliveryId),
    Handler(HandlerId),
}

/// Resolves an argument to a delivery or a handler. Without a `#`, it is tried as a handler id and then as an event id.
async fn subject(admin: &Admin, text: &str) -> Result<Subject> {
    if text.contains('#') {
        return admin.resolve_known(text).await.map(Subject::Delivery);
    }
    let known = async {
        let id: HandlerId = handler(text)?;
        admin.require_known(&id).await.map(|()| id)
    };
    match known.await {
        Err(unknown @ Error::Configuration { .. }) => admin
            .delivery_of_event(text)
            .await?
            .map(Subject::Delivery)
            .ok_or(unknown),
        known => known.map(Subject::Handler),
    }
}

pub(super) fn query(filter: Filter, now: Timestamp) -> Result<Deliveries> {
    let mut query = Deliveries::default();
    (query.key, query.event_type) = (filter.key, filter.event_type);
    (query.error, query.message) = (filter.error, filter.message);
    query.since = filter.since.map(|since| since.start(now)).transpose()?;
    query.until = filter.until.map(|until| until.end(now)).transpose()?;
    if query
        .since
        .zip(query.until)
        .is_some_and(|(since, until)| since > until)
    {
        return Err(Error::configuration(
            "`--since` is later than `--until`, so nothing can match: swap them",
        ));
    }
    Ok(query)
}

pub(super) async fn dead_letters(
    admin: &Admin,
    Selection { of, filter }: Selection,
) -> Result<DeadLetters> {
    let mut all: DeadLetters = match subject(admin, &of).await? {
        Subject::Delivery(id) => DeadLetters::one(&id),
        Subject::Handler(id) => DeadLetters::of(id),
    };
    let own: Deliveries = query(filter, admin.now().await?)?;
    (all.error, all.message, all.key, all.event_type) =
        (own.error, own.message, own.key, own.event_type);
    (all.since, all.until) = (own.since, own.until);
    Ok(all)
}

/// Resolves the selection of `run-now` or `give-up`. `is_limited` means that `--first` or `--spread` was given.
pub(super) async fn pending(
    admin: &Admin,
    Selection { of, filter }: Selection,
    is_limited: bool,
) -> Result<Pending> {
    let own: Deliveries = query(filter, admin.now().await?)?;
    let mut all: Retries = match subject(admin, &of).await? {
        Subject::Handler(id) => Retries::of(id),
        Subject::Delivery(id) if own == Deliveries::default() && !is_limited => {
            return Ok(Pending::One(id));
        }
        Subject::Delivery(_) => {
            return Err(Error::configuration(
                "filters, `--first` and `--spread` apply to a handler's retries: omit them for a single delivery",
            ));
        }
    };
    (all.error, all.message, all.key, all.event_type) =
        (own.error, own.message, own.key, own.event_type);
    (all.since, all.until) = (own.since, own.until);
    Ok(Pending::Retries(all))
}
