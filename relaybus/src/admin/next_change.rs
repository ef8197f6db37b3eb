//! The change that the next step of an action applies.

use crate::clock::Timestamp;
use crate::store::operate::Change;

/// A change that writes only the audit log entry.
pub(crate) const NOTHING: Change = Change::Discard(Vec::new());

/// The change of an action's next step.
#[allow(clippy::large_enum_variant, reason = "there is one value at a time")]
pub(crate) enum NextChange {
    One(Change),
    Each(Vec<(Change, Timestamp)>),
}
