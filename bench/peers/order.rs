//! The orders of the headline workload. The benchmark and the peers both compile this file, so every
//! contender writes the same data.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The number of tasks that publish concurrently.
pub(crate) const PUBLISHERS: usize = 8;
/// The number of events per transaction when a backlog is filled.
const FILL_BATCH: usize = 1_000;
/// Pads the JSON payload to about 160 bytes, the size that the other benchmark groups use.
const NOTE: &str = "Please leave the parcel with the neighbour on the second floor if nobody answers the door today.";

/// The payload of an event.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Order {
    pub(crate) id: i64,
    /// The ordering key, which is also the key of the row that the handler upserts.
    pub(crate) customer: String,
    pub(crate) amount: i64,
    pub(crate) note: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) webhook: Option<serde_json::Value>,
}

impl Order {
    /// The order with this sequence number. Orders cycle through `keys` customers.
    pub(crate) fn new(number: usize, keys: usize) -> Self {
        Self {
            id: number as i64,
            customer: format!("customer-{}", number % keys),
            amount: number as i64 % 97 + 1,
            note: NOTE.to_owned(),
            webhook: None,
        }
    }

    /// The first `events` orders, in batches for filling a backlog.
    pub(crate) fn batches(events: usize, keys: usize) -> impl Iterator<Item = Vec<Self>> {
        (0..events).step_by(FILL_BATCH).map(move |first| {
            (first..events.min(first + FILL_BATCH))
                .map(|number| Self::new(number, keys))
                .collect()
        })
    }
}

/// The sum of the amounts of some orders, and their number.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Total {
    pub(crate) amount: i64,
    pub(crate) events: i64,
}

/// Adds up orders per customer. The result is sorted, so that bulk upserts lock rows in the same order.
pub(crate) fn totals<'a>(orders: impl IntoIterator<Item = &'a Order>) -> BTreeMap<&'a str, Total> {
    let mut totals: BTreeMap<&str, Total> = BTreeMap::new();
    for order in orders {
        let total: &mut Total = totals.entry(&order.customer).or_default();
        total.amount += order.amount;
        total.events += 1;
    }
    totals
}
