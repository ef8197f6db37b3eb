//! Real buses report to the SDK, and the SDK to a collector. That Prometheus answers the dashboard's
//! queries is a test of the quickstart.
#![allow(clippy::disallowed_methods, reason = "the tests own their runtimes")]
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

mod bad_day;
#[cfg(unix)]
mod collector;
mod metrics;
mod shipped;
mod spans;
