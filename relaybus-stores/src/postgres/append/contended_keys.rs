//! Tracks contended ordering keys. A publish without a transaction normally uses one of two connections that all such
//! publishes share (`shared_connections`), but with a contended key it uses the connection pool instead.
//!
//! When an application transaction holds the lock on a key, a publish with that key occupies a shared connection
//! for the whole `lock_timeout`. Many such publishes would block all other publishers. So when a statement times
//! out on a key, the key is remembered for a short time.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use relaybus::clock::Timestamp;
use relaybus::store::AppendBatch;

use crate::postgres::background::lock;
use crate::postgres::encoding::args::{key_hash, key_lock_id};

/// How long an ordering key counts as contended after a publish has timed out waiting for its lock. Meanwhile,
/// publishes with that key wait on a pool connection, instead of blocking a connection that other publishers share.
const CONTENDED_FOR: Duration = Duration::from_secs(1);
/// Once the map of contended keys has this many entries, each addition first removes the expired ones.
const PRUNE_THRESHOLD: usize = 64;

/// The ordering keys whose lock a publish has recently timed out on. Maps each key's advisory lock number to the time
/// until which it counts as contended.
#[derive(Debug, Default)]
pub(crate) struct ContendedKeys(Mutex<HashMap<i32, Timestamp>>);

impl ContendedKeys {
    /// Records the batch's ordering keys as contended, after a statement has timed out waiting for a lock. Call this
    /// only if the statement carried this batch alone. Otherwise another publisher's key may have caused the timeout.
    pub(crate) fn add(&self, batch: &AppendBatch) {
        let mut held = lock(&self.0);
        if held.len() >= PRUNE_THRESHOLD {
            held.retain(|_, until| *until > batch.now);
        }
        held.extend(key_lock_ids(batch).map(|slot| (slot, batch.now.after(CONTENDED_FOR))));
    }

    /// Stops treating the batch's ordering keys as contended. Call this after the batch has obtained their locks, which
    /// shows that the blocking transaction has ended.
    pub(crate) fn remove(&self, batch: &AppendBatch) {
        let mut held = lock(&self.0);
        if !held.is_empty() {
            for slot in key_lock_ids(batch) {
                held.remove(&slot);
            }
        }
    }

    /// Whether a publish has recently timed out on the lock of one of the batch's ordering keys, so that this batch is
    /// likely to wait too.
    pub(crate) fn overlaps(&self, batch: &AppendBatch) -> bool {
        let mut slots = key_lock_ids(batch).peekable();
        if slots.peek().is_none() {
            return false;
        }
        let held = lock(&self.0);
        !held.is_empty()
            && slots.any(|slot| held.get(&slot).is_some_and(|until| *until > batch.now))
    }
}

fn key_lock_ids(batch: &AppendBatch) -> impl Iterator<Item = i32> {
    let keys = batch.events.iter().filter_map(|event| event.order_key());
    keys.map(|key| key_lock_id(key_hash(key.as_str())))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use relaybus::store::NewEvent;
    use relaybus::{
        Envelope,
        event::{EventId, EventType, OrderingKey, RawPayload},
    };

    use super::*;

    fn batch(keys: &[Option<&str>], seconds: u64) -> AppendBatch {
        let now = Timestamp::EPOCH.after(Duration::from_secs(1_000 + seconds));
        let event = |key: &Option<&str>| {
            let id = EventId::new("id").expect("an id");
            let kind = EventType::new("test.happened").expect("a type");
            let mut envelope =
                Envelope::new(id, kind, "tests", RawPayload::stored("1".to_owned()), now);
            envelope.key = key.map(|key| OrderingKey::new(key).expect("a key"));
            NewEvent::new(envelope, Arc::from([]), now)
        };
        AppendBatch::new(keys.iter().map(event).collect(), now)
    }

    #[test]
    fn a_key_whose_lock_wait_timed_out_is_remembered_for_a_second() {
        let held = ContendedKeys::default();
        assert!(
            !held.overlaps(&batch(&[Some("a")], 0)),
            "no key was awaited"
        );
        held.add(&batch(&[Some("a")], 0));
        assert!(held.overlaps(&batch(&[None, Some("b"), Some("a")], 0)));
        assert!(!held.overlaps(&batch(&[None, Some("b")], 0)), "of others");
        assert!(!held.overlaps(&batch(&[Some("a")], 1)), "a second later");
    }

    #[test]
    fn expired_keys_are_pruned() {
        let held = ContendedKeys::default();
        for number in 0..1_000 {
            held.add(&batch(&[Some(&number.to_string())], number));
        }
        assert!(held.0.lock().expect("not poisoned").len() <= PRUNE_THRESHOLD);
    }
}
