//! The handler registry: how handlers are described and collected, and how their arguments are extracted.
//!
//! The macros generate one non-generic constant [`Entry`] per handler. It holds a function that decodes the event and a
//! function that creates the handler's future. The `inventory` crate collects the entries from all linked crates in
//! unspecified order, so the bus sorts them by id and rejects duplicate ids.

mod backfill;
mod batch;
mod consumable;
mod entry;
mod extract;
mod global_limits;
mod list;
mod output;
mod state;

pub use crate::engine::HandlerCall;
pub use crate::handler_id::HandlerId;
pub use backfill::Backfill;
pub(crate) use batch::DecodedBatch;
pub use batch::Payloads;
pub use consumable::Consumable;
pub use entry::{
    CallFn, Consumer, ConsumerOptions, Consumers, DecodeFn, Entry, EntryGroup, LentBy, Order,
    SetTimeout, check, decode_any, linked,
};
pub use extract::{FromDelivery, Handle, Needs, Part, Parts, Payload, SameEvent};
pub(crate) use global_limits::{GlobalLimits, Rate};
pub use list::HandlerList;
pub use output::{HandlerError, HandlerOutput, boxed};
pub use state::{State, States};

// Release 0.1.0 called this trait `Handler`.
#[doc(hidden)]
pub use entry::Consumer as Handler;
