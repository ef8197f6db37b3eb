//! Reads pending timers, and fires them early.
#![allow(clippy::panic, reason = "a test that cannot go on fails")]

use relaybus::__private::{event_of_timer, fire_due_timers};
use relaybus::clock::Timestamp;
use relaybus::store::timers::{StoredTimer, TimerQuery, TimerWrite};
use relaybus::store::{EventStore, HandleOf, MAX_PAGE, StoreTransaction, TransactionOptions};
use relaybus::{Envelope, Event, RelayBus, Result};

/// A timer that has not fired yet.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PendingTimer<E> {
    /// The name under which it was set.
    pub name: String,
    /// When it is due, on the store's clock.
    pub due_at: Timestamp,
    /// The payload of the event that it will publish.
    pub payload: E,
}

/// Returns the pending timers whose events have the type `E`, earliest due time first. It works with every store.
///
/// # Panics
/// Panics if the store cannot be read, or if such an event cannot be decoded.
///
/// # Cancel safety
/// The function only reads, so it is safe to drop the future.
#[doc(alias = "assert_enqueued")]
pub async fn pending_timers<E: Event>(bus: &RelayBus<impl EventStore>) -> Vec<PendingTimer<E>> {
    let read = async {
        let mut found: Vec<PendingTimer<E>> = Vec::new();
        for (name, due_at, body) in pending(bus).await? {
            let event: Envelope = event_of_timer(&body, due_at)?;
            if event.event_type == E::TYPE {
                let payload: E = bus.unseal(event)?.decode()?.payload;
                found.push(PendingTimer {
                    name,
                    due_at,
                    payload,
                });
            }
        }
        Result::<_>::Ok(found)
    };
    (read.await).unwrap_or_else(|error| panic!("could not read the timers: {error}"))
}

/// Fires the timer with this name now, together with those that are due. That publishes its event, and [`drain`](crate::drain()) then
/// runs its handlers. It works with every store.
///
/// # Panics
/// Panics if no such timer is pending, or if the store fails.
///
/// # Cancel safety
/// If the future is dropped, the timer is unchanged, due or fired.
pub async fn fire_timer<S: EventStore>(bus: &RelayBus<S>, name: &str) {
    let fired = async {
        let all: Vec<(String, Timestamp, String)> = pending(bus).await?;
        let Some((.., body)) = all.iter().find(|timer| timer.0 == name) else {
            let names: Vec<&String> = all.iter().map(|timer| &timer.0).collect();
            panic!("no timer `{name}` is pending: the pending ones are {names:?}");
        };
        // This time is past on every clock.
        let write = TimerWrite::new(name, Some(body), Timestamp::EPOCH);
        let mut transaction = bus.store().begin(&TransactionOptions::default()).await?;
        bus.store().put_timer(transaction.handle(), &write).await?;
        transaction.commit().await?;
        fire_due_timers(bus).await
    };
    (fired.await).unwrap_or_else(|error| panic!("could not fire the timer `{name}`: {error}"));
}

/// The name, due time and body of every pending timer.
async fn pending(bus: &RelayBus<impl EventStore>) -> Result<Vec<(String, Timestamp, String)>> {
    let (mut all, mut query) = (Vec::new(), TimerQuery::new(Timestamp::MAX, MAX_PAGE));
    loop {
        let page: Vec<StoredTimer> = bus.store().parts().outbox.list_timers(&query).await?;
        query.after = page.last().map(|last| (last.due_at, last.name.clone()));
        all.extend(
            page.into_iter()
                .filter_map(|one| Some((one.name, one.due_at, one.body?))),
        );
        if query.after.is_none() {
            return Ok(all);
        }
    }
}
