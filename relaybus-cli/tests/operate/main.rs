//! End-to-end tests of the CLI with real stores and workers: in a shell, on a terminal, and through
//! a browser.
#![cfg(unix)]
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::panic,
    reason = "tests of real processes, in real time"
)]

mod blocked_keys;
mod blocker;
mod browser;
mod causes;
mod commands;
#[cfg(target_os = "linux")]
mod containers;
mod find;
mod incident_drill;
mod incidents;
mod malformed_urls;
mod managed;
mod rate_limits;
mod recurring;
mod releases;
mod retention;
mod subscriptions;
mod suggestions;
mod terminal;
mod timers;
