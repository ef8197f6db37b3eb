//! The idempotency keys that prevent a second send.
//!
//! A worker commits a job's key before it contacts the SMTP server. It then either records the receipt, or deletes the
//! key because it knows that nothing was sent. If the key is still only reserved at its deadline, the delivery is
//! unknown.

use relaybus::clock::Timestamp;
use serde::{Deserialize, Serialize};

use crate::job::JobRef;
use crate::smtp::Receipt;

/// The record that an attempt has started to send a job's mail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key {
    /// The job.
    pub job: JobRef,
    /// Identifies the attempt that reserved the key. `Tables::release` deletes the key only if this number
    /// matches.
    pub claim: i64,
    /// Until when other attempts wait for this attempt's result.
    pub deadline: Timestamp,
    /// The provider's receipt, once the mail has been sent.
    pub receipt: Option<Receipt>,
}
