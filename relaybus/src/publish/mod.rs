//! Publishing: turns a typed event into rows in the caller's transaction.
//!
//! The payload is serialized only once, at this point. The bus checks the event before it sends any statement to the
//! database, so a rejected event leaves the caller's transaction usable. It rejects events that fail validation, have
//! an invalid ordering key or contain text that cannot be stored, and, if configured, events with no handler or route.

mod announcement;
mod append;
mod batch;
mod draft;
pub(crate) mod firing;
mod prepare;
mod request;
mod shape;
mod target;
mod timer;

pub(crate) use announcement::{announcement, announcement_id};
pub use batch::EventBatch;
pub(crate) use draft::Draft;
pub use request::{EventOptions, Publish, PublishAll, PublishReceipt};
pub(crate) use target::Target;
pub(crate) use timer::{cancel_timer, check_timer_name, emptying};
