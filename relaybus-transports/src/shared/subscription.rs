//! Allows a transport one subscription.

use relaybus::{Error, Result};
use tokio::sync::OnceCell;

/// Runs `subscribe` and keeps its value, unless an earlier call has succeeded. The error then has the text `refusal`.
pub(crate) async fn subscribe_once<T>(
    subscription: &OnceCell<T>,
    subscribe: impl Future<Output = Result<T>>,
    refusal: impl FnOnce() -> String,
) -> Result<()> {
    let mut is_first = false;
    let first = || {
        is_first = true;
        subscribe
    };
    subscription.get_or_try_init(first).await?;
    is_first.ok_or_else(|| Error::configuration(refusal()))
}
