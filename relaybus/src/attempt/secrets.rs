//! Removes secrets from the error of a failed attempt, before it reaches the store, logs, traces and observers.
//!
//! The original error still decides what happens to the delivery, because only its causes have their types.

use std::sync::LazyLock;

use super::outcome::Ending;
use crate::BoxError;
use crate::error::{Error, ErrorInfo, Wait, chain};
use crate::event::redaction::Redaction;
use crate::panics::guarded_sync;
use crate::store::Claimed;

static USUAL: LazyLock<Redaction> = LazyLock::new(Redaction::usual);

/// Returns the error to report instead of the ending's own, if that one shows a secret of these events or of a URL.
pub(super) fn redacted(ending: &Ending<Error>, deliveries: &[Claimed]) -> Option<Error> {
    let error = match ending {
        Ending::Failed(Error::Postponed { .. } | Error::RateLimited { .. }) => return None,
        Ending::Failed(error) => error,
        _ => return None,
    };
    let secrets = Vec::from_iter(deliveries.iter().map(|one| USUAL.secrets(&one.event)));
    let hide = |text: &str| {
        let hidden = (secrets.iter()).fold(text.to_owned(), |text, own| own.out_of(&text));
        USUAL.of_urls(&hidden)
    };
    // Formatting the error runs user code.
    let copy = guarded_sync(|| {
        let text = chain(error);
        Ok((hide(&text) != text).then(|| copy(error, &hide)))
    });
    copy.ok().flatten()
}

/// Copies the error with its code. Its causes become text.
fn copy(error: &Error, hide: &dyn Fn(&str) -> String) -> Error {
    let cause = |source: &Option<BoxError>| {
        source
            .as_deref()
            .map(|one| BoxError::from(hide(&chain(one))))
    };
    match (error, Wait::of(error)) {
        (_, Some(Wait::Postponed(delay))) => Error::Postponed { delay },
        (_, Some(Wait::RateLimited { delay, of_tenant })) => {
            Error::RateLimited { delay, of_tenant }
        }
        (Error::NonRetryable { message, source }, _) => Error::NonRetryable {
            message: hide(message),
            source: cause(source),
        },
        (
            Error::EventValidation {
                event_type,
                reason,
                source,
            },
            _,
        ) => Error::EventValidation {
            event_type: event_type.clone(),
            reason: hide(reason),
            source: cause(source),
        },
        (Error::HandlerPanicked { message }, _) => Error::HandlerPanicked {
            message: hide(message),
        },
        (
            Error::Transport {
                message,
                code,
                retryable,
                source,
            },
            _,
        ) => Error::Transport {
            message: hide(message),
            code,
            retryable: *retryable,
            source: cause(source),
        },
        _ => Error::Handler {
            source: hide(&ErrorInfo::of(error).message).into(),
        },
    }
}
