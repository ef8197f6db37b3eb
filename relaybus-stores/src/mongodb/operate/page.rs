//! Paged admin listings of deliveries: chooses the index for each listing, and converts the documents into `Delivery`
//! values.

use std::collections::HashMap;

use mongodb::bson::doc;
use relaybus::event::EventType;
use relaybus::store::DeliveryStatus;
use relaybus::store::operate::{Delivery, Failure, Listing, Page};
use relaybus::{Result, observe::ErrorInfo};

use super::Operator;
use super::cursor::IndexRange;
use super::dead::range_filter;
use super::sessions::{Holders, holders_of};
use crate::mongodb::encoding::documents::{PARKED, Row, event_id};

impl Operator {
    pub(super) async fn read_page(
        &self,
        listing: &Listing,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Page<Delivery>> {
        let Page { items, next } = self
            .page_of(
                index_ranges(listing),
                doc! { "$unset": ["p", "hd"] },
                after,
                limit,
            )
            .await?;
        let items = self.deliveries(items).await?;
        Ok(Page { items, next })
    }

    /// Converts rows into deliveries, and adds two facts from other documents: the session that holds each delivery,
    /// and when its event was stored.
    pub(super) async fn deliveries(&self, found: Vec<Row>) -> Result<Vec<Delivery>> {
        let mut commands = self.admin_commands();
        let holders = holders_of(&mut commands, &found).await?;
        let separate = found.iter().filter(|row| row.stored_at.is_none());
        let ids = separate
            .filter_map(|row| row.event_id.as_ref().map(event_id))
            .collect();
        let events: Vec<Row> = commands.rows_by_id(ids, doc! { "at": 1 }).await?;
        let stored: HashMap<_, _> = events
            .into_iter()
            .map(|row| (row.event_id, row.stored_at))
            .collect();
        let deliveries = found.into_iter().filter_map(|mut row| {
            row.stored_at = row.stored_at.or_else(|| *stored.get(&row.event_id)?);
            delivery(row, &holders)
        });
        Ok(deliveries.collect())
    }
}

fn index_ranges(listing: &Listing) -> Vec<IndexRange> {
    let any = doc! { "$gte": i64::MIN };
    let unparked = doc! { "$gte": i64::MIN, "$ne": PARKED };
    let forwards = |index, filter, order: &'static [&'static str]| IndexRange {
        index,
        filter,
        order,
        direction: 1,
    };
    match listing {
        Listing::Unfinished(handler) => vec![
            forwards(
                "next",
                doc! { "h": handler.as_str(), "u": &any },
                &["u", "l", "n"],
            ),
            forwards(
                "next_keyed",
                doc! { "h": handler.as_str(), "d": unparked },
                &["d", "l", "n"],
            ),
        ],
        Listing::Key(handler, key) => {
            let filter = doc! { "h": handler.as_str(), "k": key.as_str(), "l": any, "x": null };
            vec![forwards("order", filter, &["n"])]
        }
        Listing::Failing(handler) => {
            let filter = doc! { "h": handler.as_str(), "d": unparked, "a": { "$gt": 0 } };
            vec![forwards("failing", filter, &["d", "n"])]
        }
        Listing::Parked(handler) => {
            let filter = doc! { "h": handler.as_str(), "d": PARKED };
            vec![forwards("next_keyed", filter, &["l", "n"])]
        }
        Listing::Dead(range) => vec![IndexRange {
            direction: -1,
            ..forwards("errors", range_filter(range), &["e", "x", "n"])
        }],
        Listing::Unannounced(since) => {
            let filter = doc! { "y": { "$in": [null, true] }, "x": { "$gte": since.as_micros() } };
            vec![forwards("unannounced", filter, &["x", "n"])]
        }
        Listing::DeadInOrder(range) => {
            let mut filter = range_filter(range);
            filter.insert("n", any);
            vec![forwards("dead_order", filter, &["n"])]
        }
    }
}

fn delivery(row: Row, holders: &Holders) -> Option<Delivery> {
    let (id, session) = (row.delivery_id()?, holders.of(&row));
    let (due_at, is_parked) = (row.shown_due_at(), row.is_parked());
    let event_type = EventType::stored(row.event_type);
    let mut delivery = Delivery::new(id, event_type, due_at, row.stored_at.unwrap_or(due_at));
    delivery.status = match (row.died_at, session) {
        (Some(_), _) => DeliveryStatus::Dead,
        (None, Some(_)) => DeliveryStatus::Processing,
        (None, None) => DeliveryStatus::Pending,
    };
    delivery.key = row.key;
    delivery.attempts = row.attempts;
    delivery.died_at = row.died_at;
    delivery.is_parked = is_parked;
    delivery.session = session.map(str::to_owned);
    delivery.error = row.error.as_deref().and_then(ErrorInfo::from_json);
    delivery.error_id = row.error_id;
    delivery.failures = row
        .failures
        .values()
        .filter_map(|line| Failure::from_line(line))
        .collect();
    delivery.position = row.position;
    delivery.claims = row.claims;
    Some(delivery)
}
