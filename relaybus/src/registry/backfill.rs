//! The setting that gives a new handler past events.

use std::time::Duration;

/// Which past events a handler receives when it subscribes for the first time.
///
/// Set it with `#[consumer(.., backfill = "7d")]` or [`Handler::backfill`](crate::Handler::backfill). It requires
/// [durable subscriptions](crate::bus::RelayBusBuilder::durable_subscriptions). Only events that retention has not yet
/// deleted can be delivered.
///
/// Without this setting, a handler gets only the past events that
/// [wait for their type's first handler](crate::docs::subscriptions#events-that-wait-for-a-handler), and may ask first.
#[doc(alias("replay", "catch up"))]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Backfill {
    /// The events that were stored during this period before the handler subscribed.
    Last(Duration),
    /// All stored events.
    All,
    /// No past event, not even one that is waiting for its type's first handler.
    None,
}
