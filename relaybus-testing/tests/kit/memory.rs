//! Runs the store contract on three in-memory stores: a basic one, one with completion history and timers,
//! and a type-erased one.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "tests of real tasks and timers, with helpers of their own"
)]

use relaybus::memory::MemoryStore;
use relaybus::store::EventStore;
use relaybus_testing::{StoreFactory, store_contract};

use crate::erased::Erased;

struct Memory {
    completion_history: bool,
    timers: bool,
}

impl StoreFactory for Memory {
    type Store = MemoryStore;

    async fn create(&self) -> MemoryStore {
        let store = MemoryStore::new()
            .completion_history(self.completion_history)
            .timers(self.timers);
        let ready = store.setup().await;
        assert!(ready.is_ok(), "{ready:?}");
        store
    }

    async fn peer(&self, _store: &MemoryStore) -> Option<MemoryStore> {
        None
    }
}

store_contract! {
    mod memory_plain;
    factory = Memory { completion_history: false, timers: false };
}

store_contract! {
    mod memory_history;
    factory = Memory { completion_history: true, timers: true };
}

store_contract! {
    mod memory_erased;
    factory = Erased::new(|| MemoryStore::new().timers(true));
}
