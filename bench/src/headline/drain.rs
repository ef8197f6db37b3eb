//! Times a drain by polling the table that the handlers write, and verifies its contents. Every contender
//! is timed in this way, so an event counts only after its transaction has committed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use relaybus::BoxError;

use super::Cell;
use super::order::{Order, Total, totals};
use crate::effort::{Effort, Watch};

const MIN_POLL_SECONDS: f64 = 0.002;
const MAX_POLL_SECONDS: f64 = 0.1;
/// A drain fails if no event is handled for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Reads the table of totals on a connection that no contender uses.
pub(crate) trait TotalsReader {
    /// The number of events whose effects have been committed.
    async fn handled(&mut self) -> Result<i64, BoxError>;

    /// The total of each customer.
    async fn rows(&mut self) -> Result<BTreeMap<String, Total>, BoxError>;
}

/// Waits until all events of the cell have been handled, and stops the watch.
pub(crate) async fn wait(
    reader: &mut impl TotalsReader,
    cell: Cell,
    watch: Watch,
) -> Result<Effort, BoxError> {
    let events: i64 = i64::try_from(cell.events)?;
    let mut previous: i64 = 0;
    let mut progressed = watch.began;
    loop {
        let handled: i64 = reader.handled().await?;
        let elapsed = watch.began.elapsed().as_secs_f64();
        if handled >= events {
            return Ok(watch.stop());
        }
        if handled > previous {
            (previous, progressed) = (handled, Instant::now());
        } else if progressed.elapsed() > STALL_TIMEOUT {
            return Err(format!("the drain stalled after {handled} of {events} events").into());
        }
        // Polls are rare while much work remains, so that they take little CPU time from the contender.
        let remaining: f64 = elapsed * (events - handled) as f64 / handled.max(1) as f64;
        let pause: f64 = (remaining / 3.0).min(elapsed / 4.0);
        let pause: f64 = pause.clamp(MIN_POLL_SECONDS, MAX_POLL_SECONDS);
        tokio::time::sleep(Duration::from_secs_f64(pause)).await;
    }
}

/// Fails unless each customer's sum and count show that every event took effect exactly once. Call it
/// after the workers have stopped.
pub(crate) async fn verify(reader: &mut impl TotalsReader, cell: Cell) -> Result<(), BoxError> {
    let orders: Vec<Order> = Order::batches(cell.all_events(), cell.keys())
        .flatten()
        .collect();
    let mut rows: BTreeMap<String, Total> = reader.rows().await?;
    for (customer, expected) in totals(&orders) {
        let found: Total = rows.remove(customer).unwrap_or_default();
        if found != expected {
            return Err(format!(
                "events did not take effect exactly once: `{customer}` has {found:?} instead of {expected:?}"
            )
            .into());
        }
    }
    match rows.first_key_value() {
        Some((customer, _)) => Err(format!("`{customer}` has a total but no orders").into()),
        None => Ok(()),
    }
}

/// Converts SQL rows of customer, amount and event count.
pub(crate) fn by_customer(rows: Vec<(String, i64, i64)>) -> BTreeMap<String, Total> {
    rows.into_iter()
        .map(|(customer, amount, events)| (customer, Total { amount, events }))
        .collect()
}
