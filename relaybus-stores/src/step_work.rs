//! What one transaction of an admin action applies.

use relaybus::clock::Timestamp;
use relaybus::store::operate::Change;
use relaybus::store::subscriptions::SubscriptionChange;

#[derive(Clone, Copy)]
pub(crate) enum Work<'a> {
    /// The step's own change.
    Own,
    Subscription(&'a SubscriptionChange),
    /// Several changes, each with its own time.
    Each(&'a [(Change, Timestamp)]),
}
