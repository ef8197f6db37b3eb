//! Administration: find the problems that need an operator, see their causes, and fix them.
//!
//! [`Admin`] is the entry point. It lists handlers, workers, deliveries, blocked keys and the dead-letter queue,
//! explains why a delivery has not run, and runs [`Action`]s such as requeuing dead letters or pausing a
//! handler.
//!
//! The `relaybus` CLI and the dashboard display the values that this module returns. All results can be
//! serialized with `serde`, and later versions only add fields to them. Timestamps are serialized as
//! microseconds since the Unix epoch, and durations as seconds.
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
//! The results contain text from events and error messages, which is untrusted. Pass that text through
//! [`words::printable`] before you display it.
//!
//! # Errors and cancel safety
//!
//! Every method that accesses the store can fail with the store's error.
//! Queries and plans only read from the store, so they are safe to cancel.

mod access;
mod act;
mod action;
mod again;
mod backfill;
mod behind;
mod deliveries;
mod erase;
mod errors;
mod explain;
mod export;
mod figures;
mod filters;
mod find;
mod give_up;
mod handle;
mod handlers;
mod key_scan;
mod keys;
mod names;
pub(crate) mod overview;
mod plan;
mod problems;
mod records;
mod recurring;
mod refusals;
mod retention;
mod retries;
mod selection;
mod subscriptions;
mod timeline;
mod timers;
mod warnings;
mod why;
pub mod words;
mod workers;

pub use access::{Actor, Level};
pub use action::{Action, DeadLetters};
pub use deliveries::{Deliveries, EventView, WithEvent};
pub use errors::{ErrorKind, ErrorKinds};
pub use explain::Explanation;
pub use export::Export;
pub use figures::{Figures, Point};
pub use filters::Retries;
pub use find::Found;
pub use handle::Admin;
pub use handlers::{HandlerState, HandlerView};
pub use keys::HeldKey;
pub use overview::{Overview, Totals};
pub use plan::Plan;
pub use problems::{Need, NeedKind};
pub use records::{ActionRecord, Trial};
pub use retention::RetentionRecord;
pub use timeline::{Timeline, TimelineEvent};
pub use timers::Timer;
pub use why::Why;
pub use workers::{Worker, WorkerState};

pub use crate::event::handler_id::HandlerId;
pub use crate::event::redaction::HIDDEN;
pub use crate::reports::{
    Figure, HandlerPolicy, HandlerReport, Histogram, LongRun, RecurringSchedule, VersionMark,
    WorkerReport,
};
pub use crate::store::operate::{
    Count, Delivery, ErrorId, Failure, Page, Pause, PauseTarget, Queue, Session,
};
pub use crate::store::subscriptions::Subscription;
pub use crate::store::{DeliveryId, DeliveryStatus};
