//! Collects the messages that a stream has ready into a batch, without waiting for the batch to fill.

use futures_util::{FutureExt, Stream, StreamExt};

/// A batch ends once it reaches this many bytes, which keeps each database transaction small.
const MAX_BYTES: usize = 4 << 20;

/// Waits for one message and adds those that have arrived, up to `limit`. Empty when the stream has
/// ended. The stream may be polled again after its end.
///
/// Dropping the future loses nothing: it waits only while it holds no message.
pub(crate) async fn gather<S: Stream + Unpin>(
    stream: &mut S,
    limit: usize,
    bytes_of: impl Fn(&S::Item) -> usize,
) -> Vec<S::Item> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    let mut next = stream.next().await;
    while let Some(message) = next {
        bytes += bytes_of(&message);
        batch.push(message);
        if batch.len() >= limit || bytes >= MAX_BYTES {
            break;
        }
        next = stream.next().now_or_never().flatten();
    }
    batch
}

#[cfg(test)]
mod tests {
    use futures_util::stream;

    use super::*;

    #[test]
    fn a_batch_ends_when_it_is_full_or_no_message_is_ready() {
        let mut sizes = stream::iter([1, 2, 3, 4, MAX_BYTES, 5]).chain(stream::pending());
        let mut next = || gather(&mut sizes, 3, |size| *size).now_or_never();
        assert_eq!(next(), Some(vec![1, 2, 3]));
        assert_eq!(next(), Some(vec![4, MAX_BYTES]));
        assert_eq!(next(), Some(vec![5]));
        assert_eq!(next(), None);
    }
}
