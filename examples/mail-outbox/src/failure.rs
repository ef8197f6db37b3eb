//! The reason why an attempt did not send its mail.

use relaybus::admin::words::printable;
use serde::{Deserialize, Serialize};

/// Why an attempt failed. Failures are stored unencrypted, so they never quote the job's template variables.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{code}: {reason}")]
pub struct Failure {
    /// A stable code, such as `SMTP_550`, `TEMPLATE` or `UNKNOWN_DELIVERY`.
    pub code: String,
    /// The cause, on one line that is safe to log.
    pub reason: String,
}

impl Failure {
    pub(crate) fn new(code: impl Into<String>, reason: impl AsRef<str>) -> Self {
        Self {
            code: code.into(),
            reason: printable(reason.as_ref()),
        }
    }

    pub(crate) fn unknown_delivery(cause: &str) -> Self {
        Self::new(
            "UNKNOWN_DELIVERY",
            format!(
                "{cause}, so the mail may have been sent: check the provider's log, and use `retry --force` to send it again"
            ),
        )
    }
}
