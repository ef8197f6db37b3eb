//! The reason why a received message can never be stored, as recorded on its dead letter.

use relaybus::Error;

/// The maximum length of a reason in bytes. It may quote untrusted input, and must fit into a header.
const MAX_REASON: usize = 1000;

/// The name and the code of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ErrorClass {
    pub(crate) name: &'static str,
    pub(crate) code: &'static str,
}

/// A message of a batch that can never be stored.
#[derive(Clone, Debug)]
pub(crate) struct Invalid {
    /// The message's index in the batch.
    pub(crate) index: usize,
    pub(crate) reason: String,
    pub(crate) class: ErrorClass,
}

impl Invalid {
    pub(crate) fn new(index: usize, reason: &str, class: ErrorClass) -> Self {
        let reason = reason[..reason.floor_char_boundary(MAX_REASON)].to_owned();
        Self {
            index,
            reason,
            class,
        }
    }

    /// The headers that tell why and from where a message was dead-lettered.
    #[cfg(any(feature = "kafka", feature = "nats"))]
    pub(crate) fn headers<'h>(
        &'h self,
        topic: &'h str,
        partition: &'h str,
        offset: &'h str,
    ) -> [(&'static str, &'h str); 6] {
        [
            ("relaybus-invalid-reason", &self.reason),
            ("relaybus-source-topic", topic),
            ("relaybus-source-partition", partition),
            ("relaybus-source-offset", offset),
            ("relaybus-error-name", self.class.name),
            ("relaybus-error-code", self.class.code),
        ]
    }

    /// Describes a message that the inbox has rejected.
    pub(crate) fn refused(index: usize, error: &Error) -> Self {
        let class = ErrorClass {
            name: error.name(),
            code: error.code(),
        };
        Self::new(index, &error.to_string(), class)
    }
}
