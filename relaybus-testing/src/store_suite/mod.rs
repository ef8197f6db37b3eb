//! The contract test suite for stores. Each required behaviour of [`EventStore`](relaybus::store::EventStore) has one
//! named test case.
//!
//! A case is an async function that is generic over a [`StoreFactory`], and [`store_contract!`](crate::store_contract)
//! generates one test for each case. Any release may add, rename or remove cases. [`kit`] contains their shared
//! helpers. [`store_cases!`](crate::store_cases) lists all cases, and a test in this crate checks that the list is
//! complete.
//!
//! # Assumptions of the tests
//!
//! - Time comes only from the `now` argument that the tests pass to the store. Only a few tests, in which tasks block
//!   each other, wait in real time.
//! - A store may lease whole groups of deliveries to one session, so a worker does not necessarily see deliveries that
//!   another worker has not claimed yet. A test that expects work therefore calls `turn` (one dispatch cycle)
//!   repeatedly. A test that moves work between workers first closes the old session or lets it expire.
//! - Every turn renews the session, unless the test is about the session's end. A crashed session is taken over ten
//!   minutes later, which exceeds any safety margin that a store adds to the lease.
//! - A store's [`Capabilities`](relaybus::store::Capabilities) can change what a test expects, but never cause a test
//!   to be skipped.
//!
//! # Cancel safety
//!
//! If the future of a case is dropped, its store is not closed. The factory is responsible for cleaning up when it is
//! dropped.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::missing_panics_doc,
    reason = "contract cases are tests: a failed expectation is their result"
)]

#[doc(hidden)]
pub mod admin;
#[doc(hidden)]
pub mod append;
#[doc(hidden)]
pub mod claim;
#[doc(hidden)]
pub mod complete_in;
#[doc(hidden)]
pub mod dropped;
mod factory;
#[doc(hidden)]
pub mod fidelity;
#[doc(hidden)]
pub mod history;
#[doc(hidden)]
pub mod identity;
#[doc(hidden)]
pub mod inbox;
#[doc(hidden)]
pub mod instances;
pub mod kit;
#[doc(hidden)]
pub mod lease;
#[doc(hidden)]
pub mod operate;
#[doc(hidden)]
pub mod order;
#[doc(hidden)]
pub mod purge;
#[doc(hidden)]
pub mod races;
#[doc(hidden)]
pub mod requeue;
mod run;
#[doc(hidden)]
pub mod runs;
#[doc(hidden)]
pub mod settle;
#[doc(hidden)]
pub mod starvation;
#[doc(hidden)]
pub mod subscriptions;
mod table;
#[doc(hidden)]
pub mod time;
#[doc(hidden)]
pub mod timers;
#[doc(hidden)]
pub mod transactions;

pub use factory::StoreFactory;
pub use run::{CASE_LIMIT, run};
