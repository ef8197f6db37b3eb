//! Running a bus: what needs a person, why, and the remedy.
//!
//! The program `relaybus` and the dashboard print the values of this module. All of them are `serde`
//! types, to which fields are only added. Times are microseconds since 1970, durations seconds.
//!
//! ```
//! # async fn example(bus: relaybus::RelayBus) -> relaybus::Result {
//! use relaybus::admin::{Action, Actor, DeadLetters, HandlerId};
//!
//! let admin = bus.admin();
//! for need in admin.needs().await? {
//!     println!("{}: {}", need.headline, need.command);
//! }
//! let dead = DeadLetters::of(HandlerId::new("billing.invoice")?);
//! let plan = admin.plan(Action::requeue(dead).first(10)).await?;
//! let done = admin.act(plan, &Actor::new("maria"), "tax service is back").await?;
//! println!("{}", done.outcome);
//! # Ok(()) }
//! ```
//!
//! Texts in answers come from events and errors, so from anybody: pass them through
//! [`words::printable`] on their way to a person.
//!
//! # Errors and cancel safety
//!
//! Every question fails with the store's error, and with `RELAYBUS_CONFIGURATION` on a store without an
//! [`AdminStore`](crate::store::operate::AdminStore). Questions and plans only read.

mod access;
mod act;
mod action;
mod deliveries;
mod errors;
mod explain;
mod figures;
mod find;
mod handle;
mod handlers;
mod keys;
mod needs;
mod overview;
mod plan;
mod records;
mod redaction;
mod refusals;
mod selection;
mod warnings;
mod why;
pub mod words;
mod workers;

pub use access::{Actor, Level};
pub use action::{Action, DeadLetters};
pub use deliveries::{Deliveries, EventView, WithEvent};
pub use errors::{ErrorKind, ErrorKinds};
pub use explain::Explanation;
pub use figures::{Figures, Point};
pub use find::Found;
pub use handle::Admin;
pub use handlers::{HandlerState, HandlerView};
pub use keys::HeldKey;
pub use needs::{Need, NeedKind};
pub use overview::{Overview, Totals};
pub use plan::Plan;
pub use records::{ActionRecord, Trial};
pub use redaction::HIDDEN;
pub use why::Why;
pub use workers::{Worker, WorkerState};

pub use crate::handler_id::HandlerId;
pub use crate::reports::{
    Figure, HandlerPolicy, HandlerReport, Histogram, LongRun, VersionMark, WorkerReport,
};
pub use crate::store::operate::{
    Count, Delivery, ErrorId, Failure, Page, Pause, PauseTarget, Queue, Session,
};
pub use crate::store::{DeliveryId, DeliveryStatus};
