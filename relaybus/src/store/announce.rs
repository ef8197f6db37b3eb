//! Makes a change of the subscriptions take effect for every publisher: steps 2 and 3 of the protocol in
//! [`subscriptions`](super::subscriptions).

use std::time::Duration;

use super::subscriptions::SubscriptionStore;
use crate::clock::Clock;
use crate::error::{Error, Result};
use crate::escaped::Escaped;

/// How long open transactions are waited for.
const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const WARN_AFTER: Duration = Duration::from_secs(3);

/// Advances the version, then waits for the transactions that may have published under an earlier one.
pub(crate) async fn announce(store: &dyn SubscriptionStore, clock: &dyn Clock) -> Result {
    match announce_within(store, clock, TIMEOUT).await? {
        None => Ok(()),
        Some(blocker) => Err(Error::store_retryable(
            format!(
                "the change of subscriptions has not reached every publisher, because {blocker} is still open after {TIMEOUT:?}: end that transaction, then try again"
            ),
            "timed out waiting for a transaction",
        )),
    }
}

/// Like [`announce`], but returns a transaction that is still open after `timeout`.
pub(crate) async fn announce_within(
    store: &dyn SubscriptionStore,
    clock: &dyn Clock,
    timeout: Duration,
) -> Result<Option<String>> {
    store.advance_version().await?;
    let deadline = clock.monotonic() + timeout;
    let open = store.open_transactions().await?;
    if let Some(blocker) = wait_for(open, store, clock, deadline).await? {
        return Ok(Some(blocker));
    }
    // A transaction that was prepared during that wait has not ended: it is listed under another name.
    let prepared = store.prepared_transactions().await?;
    wait_for(prepared, store, clock, deadline).await
}

async fn wait_for(
    mut transactions: Vec<String>,
    store: &dyn SubscriptionStore,
    clock: &dyn Clock,
    deadline: Duration,
) -> Result<Option<String>> {
    let mut warn_at = Some(clock.monotonic() + WARN_AFTER);
    while let Some(blocker) = transactions.first() {
        if clock.monotonic() >= deadline {
            return Ok(Some(blocker.clone()));
        }
        if warn_at.take_if(|at| clock.monotonic() >= *at).is_some() {
            tracing::warn!(
                "a change of subscriptions is waiting for {blocker} to end",
                blocker = Escaped(&blocker)
            );
        }
        clock.sleep(POLL_INTERVAL).await;
        let open = store.open_transactions().await?;
        transactions.retain(|transaction| open.contains(transaction));
    }
    Ok(None)
}
