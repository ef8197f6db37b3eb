//! Makes a change of the subscriptions take effect for every publisher. [`crate::store::subscriptions`] has the protocol.

use std::time::Duration;

use crate::clock::Clock;
use crate::error::{Error, Result};
use crate::store::subscriptions::{Decision, Subscription, SubscriptionStore};
use crate::text::Escaped;

/// How long a caller that cannot wait indefinitely waits for open transactions.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
/// The open transactions are polled after a tenth of the time waited so far, within these bounds.
const MIN_POLL: Duration = Duration::from_millis(10);
const MAX_POLL: Duration = Duration::from_secs(1);
const WARN_AFTER: Duration = Duration::from_secs(3);

/// Advances the version, then waits for the transactions that may have published under an earlier one.
pub(crate) async fn announce(
    store: &dyn SubscriptionStore,
    clock: &dyn Clock,
    timeout: Duration,
) -> Result {
    store.advance_version().await?;
    let (began, mut named): (Duration, Option<String>) = (clock.monotonic(), None);
    // A transaction that is prepared during the first wait has not ended: it is listed under another name.
    for only_prepared in [false, true] {
        let mut transactions: Vec<String> = match only_prepared {
            false => store.open_transactions().await?,
            true => store.prepared_transactions().await?,
        };
        while let Some(blocker) = transactions.first() {
            let waited: Duration = clock.monotonic().saturating_sub(began);
            if waited >= WARN_AFTER && named.as_ref() != Some(blocker) {
                name_blocker(store, named.insert(blocker.clone())).await;
            }
            if waited >= timeout {
                return Err(Error::store_retryable(
                    format!(
                        "a change of subscriptions has not reached every publisher, because {blocker} is still open after {timeout:?}: end that transaction, then try again"
                    ),
                    "timed out waiting for a transaction",
                ));
            }
            clock.sleep((waited / 10).clamp(MIN_POLL, MAX_POLL)).await;
            let open: Vec<String> = store.open_transactions().await?;
            transactions.retain(|transaction| open.contains(transaction));
        }
    }
    Ok(())
}

/// Tells the log, and `status` through the marks.
async fn name_blocker(store: &dyn SubscriptionStore, blocker: &str) {
    tracing::warn!(
        "a change of subscriptions is waiting for {blocker} to end",
        blocker = Escaped(&blocker)
    );
    let named = edit(store, |one| {
        if let Some(mark) = &mut one.details.mark {
            mark.blocker = Some(blocker.to_owned());
        }
    });
    // An error must not restart the wait.
    drop(named.await);
}

/// Applies `change` to every subscription in one transaction, and returns them all. Publishers are not told.
pub(crate) async fn edit(
    store: &dyn SubscriptionStore,
    change: impl Fn(&mut Subscription) + Sync,
) -> Result<Vec<Subscription>> {
    let mut all: Vec<Subscription> = Vec::new();
    let mut decide = |stored: Vec<Subscription>, _: &str| {
        all.clone_from(&stored);
        all.iter_mut().for_each(&change);
        let pairs = all.iter().zip(stored).filter(|(new, old)| *new != old);
        Decision {
            changed: pairs.map(|(new, _)| new.clone()).collect(),
            concerns_publishers: false,
        }
    };
    store.change_subscriptions(&mut decide).await?;
    Ok(all)
}
