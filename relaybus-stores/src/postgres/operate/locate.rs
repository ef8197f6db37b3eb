//! Finds the deliveries of an event, without an index that every publish would have to update.
//!
//! A delivery can be found in one of three ways:
//!
//! 1. If it has `updated_at`, through a partial index on `event_id`. That column is set when a delivery is
//!    dead-lettered, or when a delivery without a key gets a due time that differs from its event's `created_at`. The
//!    causes are a delay, a handler added later, a retry, a takeover, a backward clock jump, or an admin action. The
//!    column is never cleared.
//! 2. If it has a key, through the index on handler, key and sequence number, using its event's sequence number.
//! 3. Otherwise, among the handler's deliveries whose due time equals the event's `created_at`. These are scanned one
//!    by one. With the server's clock, that is normally one delivery, or the whole batch if release 0.13.0 has stored it.

use std::collections::{BTreeMap, BTreeSet};

use relaybus::store::DeliveryId;
use relaybus::store::operate::{COUNTED, Chain, Delivery, EventSearch, Located};
use relaybus::{Result, event::EventId};
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::{Operator, events, rows};
use crate::postgres::encoding::args::{Binds, bigint, encode_id, encode_ids, key_hash};

const LOOKING: &str = "look up deliveries";

pub(super) async fn event(store: &Operator, id: &EventId) -> Result<Option<Located>> {
    let search = EventSearch::Ids(std::slice::from_ref(id));
    let Some(event) = events::search(store, search, 1).await?.items.pop() else {
        return Ok(None);
    };
    let key = event.envelope.key.as_ref();
    let key: Option<i64> = key.map(|key| key_hash(key.as_str()));
    let binds = event_binds(vec![(encode_id(id.as_str()), key)]);
    let query = store.query(LOOKING, &store.db.sql.deliveries_of, binds);
    let deliveries = query.fetch(rows::delivery).await?;
    Ok(Some(Located { event, deliveries }))
}

/// Looks up the deliveries `ids` through their events. It reads no payloads, and searches only among the handlers that
/// `ids` name, because finding another handler's delivery of the same event may take a scan.
pub(super) async fn deliveries(store: &Operator, ids: &[DeliveryId]) -> Result<Vec<Delivery>> {
    let events: Vec<Vec<u8>> = encode_ids(ids.iter().map(DeliveryId::event_id));
    let binds = Binds::default().bind("ids", events);
    let query = store.query(LOOKING, &store.db.sql.event_keys, binds);
    let events = query.fetch(|row| {
        let key: Option<&str> = row.try_get("key")?;
        Ok((row.try_get("id")?, key.map(key_hash)))
    });
    let handlers: BTreeSet<&str> = ids.iter().map(|id| id.handler().as_str()).collect();
    let handlers: Vec<String> = handlers.into_iter().map(str::to_owned).collect();
    let binds = event_binds(events.await?).bind("handlers", handlers);
    let query = store.query(LOOKING, &store.db.sql.deliveries_of_handlers, binds);
    query.fetch(rows::delivery).await
}

/// Binds each event's encoded id and the hash of its ordering key, by which the event's deliveries are looked up.
fn event_binds(events: Vec<(Vec<u8>, Option<i64>)>) -> Binds {
    let (events, keys): (Vec<_>, Vec<_>) = events.into_iter().unzip();
    Binds::default().bind("events", events).bind("keys", keys)
}

pub(super) async fn chain(store: &Operator, delivery: &Delivery) -> Result<Option<Chain>> {
    Ok(chains(store, std::slice::from_ref(delivery))
        .await?
        .pop()
        .flatten())
}

pub(super) async fn chains(
    store: &Operator,
    deliveries: &[Delivery],
) -> Result<Vec<Option<Chain>>> {
    /// Each key can cost three times `COUNTED` rows, and the statement must end within its timeout.
    const KEYS_PER_STATEMENT: usize = 50;
    let mut chains: Vec<Option<Chain>> = Vec::new();
    for some in deliveries.chunks(KEYS_PER_STATEMENT) {
        let handlers = some.iter().map(|one| one.id.handler().as_str());
        let keys = some
            .iter()
            .map(|one| Some(key_hash(one.key.as_ref()?.as_str())));
        let events = some.iter().map(|one| encode_id(one.id.event_id().as_str()));
        let binds = Binds::default()
            .bind("handlers", Vec::from_iter(handlers))
            .bind("keys", Vec::from_iter(keys))
            .bind("events", Vec::from_iter(events))
            .bind("counted", bigint(COUNTED));
        let read = |row: &PgRow| {
            let chain = Chain {
                first: rows::delivery(row)?,
                ahead: rows::count(row, "ahead", COUNTED)?,
                behind: rows::count(row, "behind", COUNTED)?,
            };
            Ok((rows::number(row, "place")?, chain))
        };
        let query = store.query(LOOKING, &store.db.sql.chains, binds);
        let mut found = BTreeMap::from_iter(query.fetch(read).await?);
        chains.extend((1..).take(some.len()).map(|place| found.remove(&place)));
    }
    Ok(chains)
}
