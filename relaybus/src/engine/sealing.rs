//! Seals events on their way into the store, and opens them on their way out.
//!
//! A sealed payload is stored as a JSON string. A worker that does not know sealing then fails to decode it. With a
//! JSON object, it could run a handler with an event whose fields all have their defaults.

use std::borrow::Cow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use super::Engine;
use crate::error::{BoxError, Error, Result};
use crate::event::{Envelope, Headers, RawPayload, check_storable};
use crate::panics::panic_text;
use crate::seal::{SEALED_HEADER, is_sealed};
use crate::store::{Claimed, ERASED_HEADER, is_erased};

const RECEIVED_MEMBER: &str = r#""relaybus-received":"true""#;

impl Engine {
    /// Prepares a received event for the store. Its mark is the last header, so that removing it needs no parsing.
    pub(crate) fn seal_received(&self, event: &mut Envelope) -> Result {
        self.seal(event)?;
        event.headers = event.headers.with_last(RECEIVED_MEMBER);
        Ok(())
    }

    /// Prepares a published event for the store.
    pub(crate) fn seal(&self, event: &mut Envelope) -> Result {
        // The markers mean something only beside a string, and a sender must not be able to set them.
        if self.sealer.is_some() || event.payload.as_str().starts_with('"') {
            event.headers = without_markers(&event.headers)?;
        }
        let Some(sealer) = &self.sealer else {
            return Ok(());
        };
        let failed = |source: BoxError| Error::Seal {
            message: format!(
                "the sealer could not seal the payload of `{}`, so the event was not stored",
                event.event_type
            ),
            source: Some(source),
        };
        let Some(sealed) = guarded(|| sealer.seal(event)).map_err(failed)? else {
            return Ok(());
        };
        let sealed = serde_json::Value::from(sealed).to_string();
        check_storable(&sealed).map_err(|reason| failed(reason.into()))?;
        event.payload = RawPayload::stored(sealed);
        event.headers = event.headers.with([(SEALED_HEADER, "true")])?;
        Ok(())
    }

    /// The event with its payload opened and without the store's markers, or `None` if that changes nothing.
    pub(crate) fn opened(&self, event: &Envelope) -> Result<Option<Envelope>> {
        if is_erased(event) {
            return Err(Error::PayloadErased);
        }
        let unmarked = event.headers.without_last(RECEIVED_MEMBER);
        if !is_sealed(event) {
            return Ok(unmarked.map(|headers| Envelope {
                headers,
                ..event.clone()
            }));
        }
        let sealer = self.sealer.as_ref().ok_or_else(|| Error::Seal {
            message: "the payload is sealed, but this bus has no sealer: call `.sealer(..)` on the builder of every worker".to_owned(),
            source: None,
        })?;
        let open = || -> Result<String, BoxError> {
            let sealed: String = serde_json::from_str(event.payload.as_str())?;
            let payload = sealer.open(event, &sealed)?;
            // Routes copy the payload into their messages without parsing it.
            serde_json::from_str::<serde::de::IgnoredAny>(&payload)
                .map_err(|_| "the result is not JSON")?;
            Ok(payload)
        };
        let payload = guarded(open).map_err(|source| Error::Seal {
            message: "the sealer could not open the payload, for example because it lacks the key"
                .to_owned(),
            source: Some(source),
        })?;
        let mut opened = event.clone();
        opened.payload = RawPayload::stored(payload);
        opened.headers = without_markers(unmarked.as_ref().unwrap_or(&event.headers))?;
        Ok(Some(opened))
    }

    /// The delivery as its handler or route sees it.
    pub(crate) fn readable<'c>(&self, claimed: &'c Claimed) -> Result<Cow<'c, Claimed>> {
        Ok(match self.opened(&claimed.event)? {
            None => Cow::Borrowed(claimed),
            Some(event) => {
                let mut opened = claimed.clone();
                opened.event = Arc::new(event);
                Cow::Owned(opened)
            }
        })
    }
}

fn guarded<T>(call: impl FnOnce() -> Result<T, BoxError>) -> Result<T, BoxError> {
    let result = catch_unwind(AssertUnwindSafe(call));
    result.unwrap_or_else(|panic| Err(format!("the sealer panicked: {}", panic_text(panic)).into()))
}

fn without_markers(headers: &Headers) -> Result<Headers> {
    let is_marker = |name: &str| name == SEALED_HEADER || name == ERASED_HEADER;
    if !headers.iter().any(|(name, _)| is_marker(name)) {
        return Ok(headers.clone());
    }
    Headers::new(headers.iter().filter(|(name, _)| !is_marker(name)))
}
