//! Recurring events, which the bus publishes on a cron schedule. This module needs the Cargo feature `cron`.
//!
//! ```
//! use relaybus::clock::Timestamp;
//! use relaybus::recurring::{Recurring, cron};
//! use relaybus::{Event, MemoryStore, RelayBus};
//!
//! #[derive(Event, serde::Serialize, serde::Deserialize)]
//! #[event("report.due.v1")]
//! struct ReportDue {
//!     tick: Timestamp,
//! }
//!
//! let nightly = Recurring::new("nightly-report", cron!("30 2 * * *", "Europe/Berlin"), |tick| ReportDue { tick });
//! let bus = RelayBus::builder(MemoryStore::new()).recurring(nightly).build()?;
//! # Ok::<(), relaybus::Error>(())
//! ```
//!
//! Each scheduled time, or *tick*, produces one event, however many processes have the schedule.

mod expression;
mod rows;
mod schedule;
mod ticker;

#[doc(inline)]
pub use crate::__cron as cron;
pub use expression::Cron;
pub(crate) use schedule::faults;
pub use schedule::{CatchUp, Recurring};
pub(crate) use ticker::Ticker;
