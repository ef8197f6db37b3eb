//! Ensures that each transport belongs to only one bus.
//!
//! A transport has one connection and delivers what it receives to the bus that subscribed. If two buses shared a
//! transport, the first to stop would close it while the other still used it. Building a bus therefore fails if one of
//! its transports belongs to another bus that has not stopped.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use crate::error::{Error, Result};
use crate::panics::lock;
use crate::transport::Transport;

type Transports = Vec<Weak<dyn Transport>>;

/// The transports of all buses of this process.
static OWNED: Mutex<Transports> = Mutex::new(Vec::new());

/// The transports of one bus. Dropping it gives them back.
pub(super) struct Owned(Mutex<Transports>);

impl Owned {
    /// Takes all of them, or none.
    pub(super) fn by_a_new_bus(transports: &BTreeMap<String, Arc<dyn Transport>>) -> Result<Self> {
        let own: Transports = transports.values().map(Arc::downgrade).collect();
        let mut owned = lock(&OWNED);
        let is_taken = |one: &Weak<dyn Transport>| owned.iter().any(|other| other.ptr_eq(one));
        if let Some((name, _)) = transports.keys().zip(&own).find(|(_, one)| is_taken(one)) {
            return Err(Error::configuration(format!(
                "the transport `{name}` belongs to another bus, which closes it when it stops: give each bus a transport of its own"
            )));
        }
        owned.extend(own.iter().cloned());
        Ok(Self(Mutex::new(own)))
    }

    /// Another bus may have them.
    pub(super) fn give_back(&self) {
        let own = std::mem::take(&mut *lock(&self.0));
        lock(&OWNED).retain(|other| !own.iter().any(|one| one.ptr_eq(other)));
    }
}

impl Drop for Owned {
    fn drop(&mut self) {
        self.give_back();
    }
}
