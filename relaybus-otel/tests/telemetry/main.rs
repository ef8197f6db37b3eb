//! Tests in which real buses report to the OpenTelemetry SDK, and the SDK to a collector. The
//! quickstart's tests run the dashboard's Prometheus queries.
#![allow(clippy::disallowed_methods, reason = "the tests own their runtimes")]
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

mod alerts;
mod bad_day;
#[cfg(unix)]
mod collector;
mod handler_context;
mod metrics;
mod scraped;
mod shipped;
mod spans;
mod waits;
