//! Recognizes the connections of the stores' own transactions when application code publishes through them.
//!
//! A handler gets the database client's plain connection type, which does not show whether the store or the application
//! began the transaction. A publish must know that, because for the store's transactions it is not enough that some
//! transaction is open. A handler can end the store's transaction early, and its next `begin` then opens a new
//! top-level transaction instead of a nested one. An event published in that new transaction would commit without the
//! handler's earlier writes.
//!
//! The stores recognize their connections by memory address. Each transaction is boxed, so the address does not change.

use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::Mutex;

use crate::background::lock;

/// Says for each connection whether a call on it was dropped midway.
static ADDRESSES: Mutex<BTreeMap<usize, bool>> = Mutex::new(BTreeMap::new());

/// Whether `connection` belongs to a transaction that a store has opened, rather than one that the application began
/// itself. The connection's type does not show that, so the stores register their connections by address.
pub(crate) fn is_store_transaction<C: ?Sized>(connection: &C) -> bool {
    lock(&ADDRESSES).contains_key(&std::ptr::from_ref(connection).addr())
}

/// Records that a call on `connection` was dropped midway, if it belongs to a store's transaction.
#[cfg(feature = "sqlite")]
pub(crate) fn record_dropped_call<C>(connection: &C) {
    let address: usize = std::ptr::from_ref(connection).addr();
    (lock(&ADDRESSES).entry(address)).and_modify(|is_dropped| *is_dropped = true);
}

/// Implements `StoreTransaction::lend` for a transaction that dereferences to its connection.
pub(crate) fn lend<T>(transaction: &mut T, wanted: TypeId) -> Option<&mut (dyn Any + Send)>
where
    T: DerefMut<Target: Any + Send + Sized> + Any + Send,
{
    if wanted == TypeId::of::<T>() {
        return Some(transaction);
    }
    if wanted == TypeId::of::<T::Target>() {
        return Some(&mut **transaction);
    }
    None
}

/// Wraps a transaction that a store has opened, and registers its connection's address until it is dropped.
/// [`is_store_transaction`] can then distinguish that connection from those of the application's own transactions.
#[derive(Debug)]
pub(crate) struct Registered<T> {
    /// Keeps the address of the transaction's connection registered. It is declared first so that it is dropped first:
    /// the address must be unregistered before its memory can be reused.
    entry: Entry,
    transaction: Box<T>,
}

impl<T> Registered<T> {
    pub(crate) fn new<C>(transaction: T, connection: fn(&T) -> &C) -> Self {
        let transaction: Box<T> = Box::new(transaction);
        let address: usize = std::ptr::from_ref(connection(&transaction)).addr();
        lock(&ADDRESSES).insert(address, false);
        Self {
            entry: Entry(address),
            transaction,
        }
    }

    #[cfg(feature = "sqlite")]
    pub(crate) fn has_dropped_call(&self) -> bool {
        lock(&ADDRESSES).get(&self.entry.0) == Some(&true)
    }

    #[cfg(feature = "postgres")]
    pub(crate) fn into_inner(self) -> T {
        drop(self.entry);
        *self.transaction
    }
}

impl<T> Deref for Registered<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.transaction
    }
}

impl<T> DerefMut for Registered<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.transaction
    }
}

#[derive(Debug)]
struct Entry(usize);

impl Drop for Entry {
    fn drop(&mut self) {
        lock(&ADDRESSES).remove(&self.0);
    }
}
