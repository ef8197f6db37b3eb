//! Programs written for earlier releases still compile and run.
//!
//! Each release has a folder that is never edited afterwards. If one of its lines stops compiling,
//! the change breaks users: keep the old name or signature beside the new one. `generate_api.py`
//! explains how to add a release.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

#[allow(clippy::all, reason = "frozen code cannot follow new lints")]
#[rustfmt::skip]
#[path = "../0.1.0/api/mod.rs"]
mod release_0_1_0;
#[allow(clippy::all, reason = "frozen code cannot follow new lints")]
#[rustfmt::skip]
#[path = "../0.2.0/api/mod.rs"]
mod release_0_2_0;
#[allow(clippy::all, reason = "frozen code cannot follow new lints")]
#[rustfmt::skip]
#[path = "../0.3.0/api/mod.rs"]
mod release_0_3_0;
#[allow(clippy::all, reason = "frozen code cannot follow new lints")]
#[rustfmt::skip]
#[path = "../0.4.0/api/mod.rs"]
mod release_0_4_0;
#[allow(clippy::all, reason = "frozen code cannot follow new lints")]
#[rustfmt::skip]
#[path = "../0.5.0/api/mod.rs"]
mod release_0_5_0;
#[allow(clippy::all, reason = "frozen code cannot follow new lints")]
#[rustfmt::skip]
#[path = "../0.6.0/api/mod.rs"]
mod release_0_6_0;
#[allow(clippy::all, reason = "frozen code cannot follow new lints")]
#[rustfmt::skip]
#[path = "../0.7.0/api/mod.rs"]
mod release_0_7_0;
#[allow(clippy::all, reason = "frozen code cannot follow new lints")]
#[rustfmt::skip]
#[path = "../0.9.0/api/mod.rs"]
mod release_0_9_0;
#[allow(clippy::all, reason = "frozen code cannot follow new lints")]
#[rustfmt::skip]
#[path = "../0.10.0/api/mod.rs"]
mod release_0_10_0;

#[path = "api/adapters.rs"]
mod adapters;
#[cfg(feature = "clients")]
#[path = "api/older_clients.rs"]
mod older_clients;
