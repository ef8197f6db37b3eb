//! Cancels a publish at each of its await points.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use relaybus::store::AppendBatch;
use relaybus_testing::store_suite::kit::{at, batch, event};

/// A batch of `count` events with `bytes` of payload each. With `is_fresh`, the store need not check their ids.
pub(crate) fn events(round: usize, count: usize, bytes: usize, is_fresh: bool) -> AppendBatch {
    let payload: String = format!("\"{}\"", "x".repeat(bytes));
    let draft = |number: usize| {
        let draft = event(&format!("{round}-{number}")).payload(&payload);
        if is_fresh { draft.fresh() } else { draft }
    };
    batch((0..count).map(draft), at(0))
}

/// Drops `publish` when it waits for the time number `point`, counted from 0. Returns whether it has finished before.
pub(crate) async fn cancel_at<T>(
    point: usize,
    publish: impl Future<Output = relaybus::Result<T>>,
) -> bool {
    let (mut publish, mut left) = (pin!(publish), point);
    poll_fn(|context| match publish.as_mut().poll(context) {
        Poll::Ready(result) => Poll::Ready(result.map(|_| true).unwrap()),
        Poll::Pending if left == 0 => Poll::Ready(false),
        Poll::Pending => {
            left -= 1;
            Poll::Pending
        }
    })
    .await
}
