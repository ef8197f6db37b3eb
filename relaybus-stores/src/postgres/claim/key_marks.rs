//! Where the search for a key's first delivery starts while vacuum is held back. This is pure state without I/O.
//!
//! A key's mark is the sequence number before the run that this session last claimed.
//!
//! **Invariant:** every pending delivery at or below its key's mark has *returned*: it was requeued, handed over or added
//! to a stored event. That holds whoever owns the lane, because a run starts at its key's first delivery, and
//! publishers commit a key's events in the order of their numbers.
//!
//! Returned deliveries have an index of their own. A claim reads it in the same snapshot as the run, so a mark never
//! changes what the claim returns. There are two exceptions:
//!
//! - *A crash or a failover undoes completions.* Marks are valid only on the server that they came from, and the
//!   session forgets them with its connection.
//! - *Release 0.3.0 or earlier adds a delivery to a stored event*, which is then not in that index. The session
//!   forgets the key's mark when its scan of due deliveries reaches that one.

use std::collections::HashMap;

/// The keys in each of the two generations.
const GENERATION: usize = 50_000;

/// A handler's number and a key's number.
pub(crate) type Key = (i16, i64);

/// The marks of the most recently claimed keys.
#[derive(Debug, Default)]
pub(crate) struct KeyMarks {
    server: String,
    newer: HashMap<Key, i64>,
    older: HashMap<Key, i64>,
}

impl KeyMarks {
    /// Forgets the marks of any other server.
    pub(crate) fn keep_for(&mut self, server: &str) {
        if self.server != server {
            *self = Self {
                server: server.to_owned(),
                ..Self::default()
            };
        }
    }

    /// Records that a run starts at `sequence`.
    pub(crate) fn claimed(&mut self, key: Key, sequence: i64) {
        if self.newer.len() >= GENERATION {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(key, sequence - 1);
    }

    /// Records that a scan has found a pending delivery.
    pub(crate) fn saw(&mut self, key: Key, sequence: i64) {
        if self.of(key).is_some_and(|mark| sequence <= mark) {
            self.newer.remove(&key);
            self.older.remove(&key);
        }
    }

    /// The marks of these keys as the claim takes them: names and values in turn.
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
