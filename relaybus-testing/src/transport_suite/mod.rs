//! The contract test suite for transports. Each required behaviour of [`Transport`](relaybus::transport::Transport) has
//! one named test case.
//!
//! A case is an async function that is generic over a [`TransportFactory`], and
//! [`transport_contract!`](crate::transport_contract) generates one test for each case.
//! [`transport_cases!`](crate::transport_cases) lists all cases.
//!
//! # Assumptions of the tests
//!
//! - The sender and the receiver are separate transports, as they would be in two services. The receiver subscribes
//!   before anything is sent.
//! - A broker may deliver a message more than once. Only its first arrival counts.
//! - Timestamps are compared to the millisecond, which is the precision of most message formats.
//!
//! # Cancel safety
//!
//! If the future of a case is dropped, the factory is responsible for cleaning up the broker.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::missing_panics_doc,
    reason = "contract cases are tests: a failed expectation is their result"
)]

#[doc(hidden)]
pub mod connection;
mod factory;
pub mod kit;
#[doc(hidden)]
pub mod receiving;
#[doc(hidden)]
pub mod sending;
mod table;

pub use crate::store_suite::{CASE_LIMIT, run};
pub use factory::TransportFactory;
