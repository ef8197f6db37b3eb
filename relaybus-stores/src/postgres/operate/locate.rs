//! From an event to its deliveries, without an index that every publish would have to write.
//!
//! A delivery is in one of three places:
//!
//! 1. With `updated_at`, in an index by event. That is set by whoever buries it, or makes one without
//!    a key due at another time than its event was stored: a delay, a late handler, a retry, a
//!    takeover, a clock that was set back, an operator. Nobody takes it away.
//! 2. In the order of its key, at the sequence of its event.
//! 3. Among those that are due when its event was stored. They are read one by one: by the server's
//!    clock they are what one statement has published for the handler.

use relaybus::store::operate::{COUNTED, Chain, Delivery, EventSearch, Located};
use relaybus::{Result, event::EventId, event::OrderingKey};
use sqlx::Row;

use super::question::Question;
use super::{events, rows};
use crate::postgres::args::{Binds, encode_id, key_number};
use crate::postgres::inner::Inner;

const LOOKING: &str = "look up deliveries";

pub(super) async fn event(store: &Inner, id: &EventId) -> Result<Option<Located>> {
    let search = EventSearch::Ids(std::slice::from_ref(id));
    let Some(event) = events::search(store, search, 1).await?.items.pop() else {
        return Ok(None);
    };
    let wanted = vec![(encode_id(id.as_str()), event.envelope.key.clone())];
    let deliveries = deliveries(store, wanted).await?;
    Ok(Some(Located { event, deliveries }))
}

impl Inner {
    /// What is left of the deliveries of events, whose ids are as they are stored.
    pub(crate) async fn deliveries_of(&self, events: &[&[u8]]) -> Result<Vec<Delivery>> {
        let binds = Binds::default().bind("events", events);
        let keys = Question::new(LOOKING, &self.sql.event_keys, binds)
            .ask(self, |row| Ok((row.try_get("id")?, rows::key(row)?)));
        deliveries(self, keys.await?).await
    }
}

async fn deliveries(
    store: &Inner,
    events: Vec<(Vec<u8>, Option<OrderingKey>)>,
) -> Result<Vec<Delivery>> {
    let (events, keys): (Vec<_>, Vec<_>) = events
        .into_iter()
        .map(|(id, key)| (id, key.map(|key| key_number(key.as_str()))))
        .unzip();
    let binds = Binds::default().bind("events", events).bind("keys", keys);
    let question = Question::new(LOOKING, &store.sql.deliveries_of, binds);
    question.ask(store, rows::delivery).await
}

pub(super) async fn chain(store: &Inner, delivery: &Delivery) -> Result<Option<Chain>> {
    let Some(key) = &delivery.key else {
        return Ok(None);
    };
    let binds = Binds::default()
        .bind("handler", delivery.id.handler().as_str())
        .bind("key", key_number(key.as_str()))
        .bind("event", encode_id(delivery.id.event_id().as_str()))
        .bind("counted", rows::bigint(COUNTED));
    let chains = Question::new(LOOKING, &store.sql.chain, binds).ask(store, |row| {
        Ok(Chain {
            first: rows::delivery(row)?,
            ahead: rows::count(row, "ahead", COUNTED)?,
            behind: rows::count(row, "behind", COUNTED)?,
        })
    });
    Ok(chains.await?.pop())
}
