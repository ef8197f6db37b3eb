//! The serializable summary of an error, used by stores, observer hooks and reports.

use crate::error::{Error, Wait, causes};

/// A serializable summary of an error. It is stored as JSON in a delivery's `last_error` and is passed to observer
/// hooks.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ErrorInfo {
    /// The [`Error::name`], such as `HandlerTimeoutError`. It is `Error` for an error that came from a handler or a
    /// database driver.
    pub name: String,
    /// The error message followed by the messages of its causes, separated by `: `.
    pub message: String,
    /// The [`Error::code`]. It is `None` for errors that did not come from relaybus. A postponement or a rate limit
    /// keeps its code inside another error, such as an `anyhow::Error`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
}

/// Longest error text that is stored with a delivery, in bytes.
const MAX_ERROR_BYTES: usize = 4096;

impl ErrorInfo {
    /// Creates the summary of `error`.
    ///
    /// ```
    /// # use relaybus::{Error, observe::ErrorInfo};
    /// let info = ErrorInfo::of(&Error::non_retryable("no such account"));
    /// assert_eq!(info.code.as_deref(), Some("RELAYBUS_NON_RETRYABLE"));
    /// ```
    #[must_use]
    pub fn of(error: &Error) -> Self {
        let (name, outer): (&str, &(dyn std::error::Error + 'static)) = match error {
            Error::Handler { source } => match source.downcast_ref::<Error>() {
                Some(inner) => return Self::of(inner),
                None => ("Error", source.as_ref()),
            },
            ours => (ours.name(), ours),
        };
        let code = match (Wait::of(error), error) {
            (Some(Wait::Postponed(delay)), _) => Some(Error::postponed(delay).code()),
            (Some(Wait::RateLimited { delay, .. }), _) => Some(Error::rate_limited(delay).code()),
            (None, Error::Handler { .. } | Error::HandlerPanicked { .. }) => None,
            (None, ours) => Some(ours.code()),
        };
        Self {
            name: name.to_owned(),
            message: chain(outer),
            code: code.map(str::to_owned),
        }
    }

    /// Parses a stored summary, such as a delivery's `last_error`. Returns `None` if the text has another format.
    #[must_use]
    pub fn from_json(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok()
    }

    /// Serializes the summary to the JSON format that stores use. Non-ASCII characters are escaped. Otherwise, a
    /// database whose encoding lacks those characters would reject the text, and the worker would retry the write
    /// forever.
    #[must_use]
    pub fn to_json(&self) -> String {
        crate::text::ascii_json(self)
    }
}

pub(crate) fn chain(outer: &(dyn std::error::Error + 'static)) -> String {
    let mut text = outer.to_string();
    for error in causes(outer).skip(1) {
        let line = error.to_string();
        // Some foreign errors repeat their cause; a reader wants it once.
        if !text.ends_with(&line) {
            text.push_str(": ");
            text.push_str(&line);
        }
    }
    truncate(&mut text);
    text
}

fn truncate(text: &mut String) {
    // SQL stores cannot all keep NUL in text; an error message never needs one.
    if text.contains('\0') {
        *text = text.replace('\0', "\u{FFFD}");
    }
    text.truncate(text.floor_char_boundary(MAX_ERROR_BYTES));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_error_json_is_ascii_and_round_trips() {
        let info = ErrorInfo::of(&Error::non_retryable(
            "a \u{2192} b, \u{1f980} \"c\" \u{e9}",
        ));
        let text = info.to_json();
        assert!(text.is_ascii(), "{text}");
        assert!(
            text.contains(r#"a \u2192 b, \ud83e\udd80 \"c\" \u00e9"#),
            "{text}"
        );
        assert_eq!(ErrorInfo::from_json(&text), Some(info));
    }
}
