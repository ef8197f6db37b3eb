//! Remembers, for each ordering key, where a claim can start searching for the key's first pending delivery. This is
//! pure state without I/O.
//!
//! Completing a delivery deletes its row. While an old snapshot keeps vacuum from removing deleted rows, their index
//! entries remain, and a search from the start of the key would have to step over all of them.
//!
//! A key's low-water mark is the sequence number just before the run that this session last claimed. Starting there
//! skips the dead index entries of the key's completed deliveries.
//!
//! **Invariant:** every pending delivery at or below its key's mark has *returned*: it was requeued, reassigned from
//! another handler, or added to a stored event. That holds whichever session owns the lane, because a run starts at its
//! key's first delivery, and publishers commit a key's events in the order of their sequence numbers.
//!
//! Returned deliveries have an index of their own. A claim checks that index in the same snapshot as it reads the run,
//! and starts before the mark if it finds a returned delivery there. A mark therefore never changes what the claim
//! returns. There are two exceptions:
//!
//! - *A crash or a failover undoes completions.* Marks are valid only on the server that they came from, and the
//!   session forgets them with its connection.
//! - *A publisher commits after a delayed delivery has joined its key* with a higher sequence number. The session forgets
//!   the key's mark when its scan in due order finds the publisher's delivery.

use std::collections::HashMap;

/// To bound its memory, `KeyMarks` keeps the low-water marks of ordering keys in two maps. When the newer map has this
/// many keys, it replaces the older one, whose marks are forgotten.
const GENERATION: usize = 50_000;

/// Identifies an ordering key of one handler: the handler's number in the database, and the hash of the key.
pub(crate) type Key = (i16, i64);

/// The low-water marks of the most recently claimed keys: for each, the sequence number after which its head is sought.
#[derive(Debug, Default)]
pub(crate) struct KeyMarks {
    server: String,
    newer: HashMap<Key, i64>,
    older: HashMap<Key, i64>,
}

impl KeyMarks {
    /// Forgets the low-water marks of all keys unless they came from `server`, which identifies a server by its start
    /// time. A crash or a failover can undo completions, and the old marks would hide those deliveries.
    pub(crate) fn keep_for(&mut self, server: &str) {
        if self.server != server {
            *self = Self {
                server: server.to_owned(),
                ..Self::default()
            };
        }
    }

    /// Records that a run of this key was claimed, starting at `sequence`. The next search for the key's head then
    /// skips the lower sequence numbers, whose deliveries are finished.
    pub(crate) fn claimed(&mut self, key: Key, sequence: i64) {
        if self.newer.len() >= GENERATION {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(key, sequence - 1);
    }

    /// Records that a scan has found a pending delivery of the key. The search for a key's head starts after the key's
    /// low-water mark, so a mark at or above `sequence` would hide this delivery and is dropped.
    pub(crate) fn saw(&mut self, key: Key, sequence: i64) {
        if self.of(key).is_some_and(|mark| sequence <= mark) {
            self.newer.remove(&key);
            self.older.remove(&key);
        }
    }

    /// Returns the low-water marks of these keys as alternating names and values, the input format of PostgreSQL's
    /// `jsonb_object`. A last pair identifies the server that they came from, so that the claim ignores them after a
    /// failover.
    pub(crate) fn pairs(&self, keys: Vec<Key>) -> Vec<String> {
        let pair = |key: Key| Some([format!("{} {}", key.0, key.1), self.of(key)?.to_string()]);
        let mut pairs: Vec<String> = keys.into_iter().filter_map(pair).flatten().collect();
        if !pairs.is_empty() {
            pairs.extend(["server".to_owned(), self.server.clone()]);
        }
        pairs
    }

    fn of(&self, key: Key) -> Option<i64> {
        self.newer.get(&key).or(self.older.get(&key)).copied()
    }
}
