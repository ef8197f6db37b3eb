//! The code that `#[transaction]` generates passes strict rustc and clippy lints.

#![deny(warnings, missing_docs, unused_qualifications, clippy::all, clippy::pedantic, clippy::nursery)]
#![forbid(unsafe_code, missing_docs, unreachable_pub, unused, unused_lifetimes, let_underscore_drop)]

use relaybus::memory::{MemoryStore, MemoryTransaction};
use relaybus::store::HandleOf as _;
use relaybus::{RelayBus, Result, transaction};

/// A service with a transactional method.
#[derive(Debug)]
struct Orders {
    bus: RelayBus<MemoryStore>,
}

impl Orders {
    /// Places an order.
    ///
    /// # Errors
    /// When the transaction fails.
    #[transaction(isolation = "serializable", attempts = 500_000)]
    async fn place(&self, tx: &mut MemoryTransaction, name: &str) -> Result<usize> {
        std::future::ready(()).await;
        Ok(name.len() + format!("{:?}{:?}", self.bus, tx.handle()).len())
    }
}

#[test]
fn a_transaction_method_is_callable_under_strict_lints() {
    let orders = Orders { bus: RelayBus::builder(MemoryStore::new()).build().unwrap() };
    drop(orders.place(&orders.bus, "a"));
}
