//! Runs the due deliveries, and fails the test if a handler has failed.

use relaybus::store::{DeliveryQuery, DeliveryRecord, DeliveryStatus, EventStore};
use relaybus::{RelayBus, Result, observe::ErrorInfo};

/// Runs [`RelayBus::drain`], and panics if a handler has failed. Returns the number of attempts.
///
/// A failure is any dead letter, and any delivery that awaits a retry, even from an earlier call. A postponement or a rate limit is
/// none. To test a failure that you expect, call `bus.drain()` instead.
///
/// # Panics
/// Panics with the handler, the event and the error of each failed delivery, or if the drain itself fails.
///
/// # Cancel safety
/// The same as for [`RelayBus::drain`].
#[doc(alias = "drain_queue")]
#[allow(clippy::panic, reason = "it fails a test")]
pub async fn drain(bus: &RelayBus<impl EventStore>) -> usize {
    let drained = async { Result::<_>::Ok((bus.drain().await?, failures(bus).await?)) };
    let (attempts, failures) =
        (drained.await).unwrap_or_else(|error| panic!("could not drain the bus: {error}"));
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    attempts
}

async fn failures(bus: &RelayBus<impl EventStore>) -> Result<Vec<String>> {
    let (mut all, mut query): (Vec<String>, DeliveryQuery) = (Vec::new(), DeliveryQuery::all());
    loop {
        let page = bus.list_deliveries(&query).await?;
        all.extend(page.deliveries.iter().filter_map(failure));
        match page.next {
            Some(next) => query = query.after(next),
            None => return Ok(all),
        }
    }
}

fn failure(delivery: &DeliveryRecord) -> Option<String> {
    let text: &str = delivery.last_error.as_deref()?;
    let error: Option<ErrorInfo> = serde_json::from_str(text).ok();
    let code: Option<&str> = error.as_ref().and_then(|error| error.code.as_deref());
    let has_failed: bool = match delivery.status {
        DeliveryStatus::Dead => true,
        DeliveryStatus::Pending => {
            !matches!(code, Some("RELAYBUS_POSTPONED" | "RELAYBUS_RATE_LIMITED"))
        }
        _ => false,
    };
    has_failed.then(|| {
        format!(
            "the handler `{}` failed on the event `{}` of type `{}`: {}",
            delivery.id.handler(),
            delivery.id.event_id(),
            delivery.event_type,
            error.as_ref().map_or(text, |error| &error.message)
        )
    })
}
