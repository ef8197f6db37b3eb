//! Remembers the keys whose runs a session has released.
//!
//! A delivery that was claimed before normally runs alone, because it may have crashed its worker. A session knows that
//! those it released itself did not, so they may form runs again. Forgetting a key only makes its deliveries run alone.

use std::collections::HashMap;
use std::hash::Hash;

/// PostgreSQL receives the keys with every claim.
const MAX_KEYS: usize = 256;

/// Each key, with the position of its last released delivery.
#[derive(Debug)]
pub(crate) struct Rejoining<K>(pub(crate) HashMap<K, i64>);

impl<K> Default for Rejoining<K> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<K: Eq + Hash> Rejoining<K> {
    pub(crate) fn released(&mut self, key: K, position: i64) {
        if self.0.len() >= MAX_KEYS {
            self.0.clear();
        }
        let last: &mut i64 = self.0.entry(key).or_insert(position);
        *last = position.max(*last);
    }

    pub(crate) fn claimed(&mut self, key: &K, position: i64) {
        if self.0.get(key).is_some_and(|last| position >= *last) {
            self.0.remove(key);
        }
    }
}
