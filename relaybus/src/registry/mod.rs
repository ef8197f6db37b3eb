//! The handler registry: how handlers are described and collected, and how their arguments are extracted.
//!
//! The macros generate one non-generic constant [`Entry`] per handler. It holds a function that decodes the event and a
//! function that creates the handler's future. The `inventory` crate collects the entries from all linked crates in
//! unspecified order, so the bus sorts them by id and rejects duplicate ids.

mod backfill;
mod batch;
mod cancel;
mod consumable;
pub(crate) mod context;
pub(crate) mod entry;
mod extract;
mod global_limits;
mod list;
pub(crate) mod on_dead;
pub(crate) mod output;
mod state;

pub use crate::engine::HandlerCall;
pub use crate::event::handler_id::HandlerId;
pub use backfill::Backfill;
pub(crate) use batch::DecodedBatch;
pub use batch::{BatchContext, Payloads};
pub(crate) use cancel::{Cancel, CancelSource};
pub use consumable::Consumable;
pub(crate) use context::HandlerContext;
pub(crate) use entry::{CallFn, ConsumerOptions, DecodeFn, SetTimeout, decode_any};
pub use entry::{Consumer, Entry, LentBy, Order, linked};
pub use extract::{FromDelivery, Handle, Needs, Part, Parts, Payload, SameEvent};
pub(crate) use global_limits::{GlobalLimits, Rate};
pub use list::HandlerList;
pub(crate) use on_dead::OnDead;
pub(crate) use output::boxed;
pub use output::{HandlerError, HandlerOutput};
pub use state::{State, States};
