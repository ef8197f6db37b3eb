//! The event model: the [`Event`] trait, event types, event ids and ordering keys.
//!
//! An event is a serde type with a stable name. Use `#[derive(Event)]` to implement [`Event`]. Nothing in this module
//! performs I/O.

pub(crate) mod envelope;
mod event_type;
pub(crate) mod handler_id;
pub(crate) mod hashed_type;
mod headers;
mod id;
pub(crate) mod key;
mod new_ids;
mod payload_reader;
pub(crate) mod redaction;
mod scheduling;
mod taken_types;

pub use envelope::RawPayload;
pub(crate) use envelope::{
    DEFAULT_SOURCE, Envelope, Identity, MAX_RELATED_ID_BYTES, RECEIVED_HEADER, SQL_SOURCE,
    check_storable, fault_of,
};
pub use event_type::EventType;
pub(crate) use handler_id::{HandlerId, ROUTE_PREFIX};
pub(crate) use hashed_type::HashedType;
pub(crate) use hashed_type::fnv1a;
pub(crate) use hashed_type::{RustName, same};
pub use headers::Headers;
pub use id::EventId;
pub(crate) use id::check_name;
pub use key::{KeyValue, OrderingKey};
pub(crate) use new_ids::EventIds;
pub(crate) use payload_reader::PayloadReader;
pub use scheduling::{PRIORITY_HEADER, Priority, Scheduling, TENANT_HEADER, TENANT_LENGTH};
pub(crate) use taken_types::{TakenType, TakenTypes};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::BoxError;

/// A typed event: a serde type with a stable name.
///
/// Derive it:
///
/// ```
/// use relaybus::Event;
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Event, Serialize, Deserialize)]
/// #[event("order.placed.v1", key = order_id)]
/// struct OrderPlaced {
///     order_id: String,
///     total: u64,
/// }
/// assert_eq!(OrderPlaced::TYPE, "order.placed.v1");
/// ```
///
/// The payload is stored as JSON, so a handler gets what serde decodes from that. Floats keep every bit. JSON cannot
/// represent NaN or infinite floats, so publishing an event that contains one fails, as does one that is nested more
/// than 127 levels deep.
///
/// JSON does not tell every two values apart. `Some(None)` arrives as `None`, and a variant of an `untagged` enum as the
/// first variant that fits. Debug builds log a warning for these, unless both variants hold the same kinds of values.
///
/// serde can also write some payloads that it cannot read back. Publishing one fails if the program has a handler for its
/// Rust type. Otherwise debug builds log a warning. These are the usual causes:
///
/// - A field has `skip_serializing_if` without `default`, and is not an `Option`.
/// - An `i128`, a `u128` or a map with integer keys is inside `#[serde(flatten)]`, or inside an enum with `tag` or
///   `untagged`. Use strings there.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not an event",
    label = "not an event",
    note = "a `#[catalog]` enum `C` cannot be an event: publish its value with `bus.for_catalog::<C>().publish_all(tx, [event])`",
    note = "to make your own type an event, derive `relaybus::Event`, `serde::Serialize` and `serde::Deserialize`, and add `#[event(\"order.placed.v1\")]`; wrap another crate's type in such an event"
)]
pub trait Event: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The event type's name, which is stored and sent with each event. It has 1 to 255 characters from
    /// `A-Za-z0-9 . _ : / -` and is checked at compile time.
    const TYPE: EventType;

    /// Former names of the event type, set with `#[event("order.placed.v2", formerly = "order.placed.v1")]`. The type's
    /// handlers also accept events with these names, whether they were stored before the rename or come from publishers
    /// that have not been upgraded.
    ///
    /// Defaults to none.
    const FORMERLY: &'static [EventType] = &[];

    /// A description of where the ordering key comes from, such as `order_id` for `#[event(key = order_id)]`. It is
    /// shown in documentation and catalog snapshots; [`Event::ordering_key`] computes the actual key. If you
    /// implement `ordering_key` yourself, set this constant too, or the bus's `keys_from_payloads` ignores the key.
    ///
    /// Defaults to none.
    const KEY: Option<&'static str> = None;

    /// Whether events of this type have a priority or a tenant, as set with `#[event(priority = .., tenant = ..)]`.
    /// If you implement [`Event::scheduling`] yourself, set this to `true`.
    ///
    /// Defaults to `false`.
    const SCHEDULED: bool = false;

    /// Returns this event's priority and tenant. The bus calls it only if [`Event::SCHEDULED`] is `true`.
    ///
    /// Defaults to normal priority and no tenant.
    fn scheduling(&self) -> Scheduling {
        Scheduling::default()
    }

    /// Returns this event's ordering key. Each handler processes events with the same key one at a time, in commit
    /// order.
    ///
    /// Defaults to no key.
    ///
    /// # Errors
    /// Returns an error if the key is empty or cannot be stored; see [`OrderingKey::new`].
    fn ordering_key(&self) -> crate::Result<Option<OrderingKey>> {
        Ok(None)
    }

    /// Checks constraints on the payload that the type system cannot express. The bus calls this method when the event
    /// is published and again after it is decoded.
    ///
    /// Defaults to accepting everything.
    ///
    /// # Errors
    /// Return an error that describes the problem. The bus wraps it in `RELAYBUS_EVENT_VALIDATION`, which is never
    /// retried.
    fn validate(&self) -> Result<(), BoxError> {
        Ok(())
    }
}

/// Calls `function` with `event`. Generated code uses this so that the compiler can infer the parameter type of a
/// closure in an `#[event(..)]` attribute.
#[doc(hidden)]
pub fn apply<'e, T, A>(event: &'e T, function: impl FnOnce(&'e T) -> A) -> A {
    function(event)
}

/// Boxes the error of a validation function's result. Used by generated code.
///
/// # Errors
/// Returns the validation function's error.
#[doc(hidden)]
pub fn validated<E: Into<BoxError>>(answer: Result<(), E>) -> Result<(), BoxError> {
    answer.map_err(Into::into)
}
