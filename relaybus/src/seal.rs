//! Encrypts payloads in the store.
//!
//! Give the bus a [`Sealer`] with [`RelayBusBuilder::sealer`](crate::bus::RelayBusBuilder::sealer). The bus seals each
//! published or received event before it is stored, and opens it for handlers and routes. Ids, keys and headers are
//! not sealed. The library contains no cipher; `examples/mail-outbox` has a sealer that uses XChaCha20-Poly1305.
//!
//! The store holds a sealed payload as a JSON string, and marks the event with the header `relaybus-sealed`. Unsealed
//! events, including those from before you added the sealer, are handled as usual.

use crate::error::BoxError;
use crate::event::Envelope;

/// The header that marks a stored event whose payload is sealed.
pub const SEALED_HEADER: &str = "relaybus-sealed";

/// Encrypts and decrypts payloads. The methods run on the async runtime, so they must not block.
///
/// Authenticate the event's id and type together with the payload, so that a sealed payload cannot be moved to another
/// event. Do not rely on other fields, because a store may round times.
#[doc(alias("encryption", "cipher"))]
pub trait Sealer: Send + Sync + 'static {
    /// Returns the encrypted form of `event.payload`, or `None` to store this event unsealed.
    ///
    /// # Errors
    /// An error fails the publish with `RELAYBUS_SEAL`. A received message stays with its broker.
    fn seal(&self, event: &Envelope) -> Result<Option<String>, BoxError>;

    /// Returns the payload's JSON text, given the text that [`Sealer::seal`] returned for it.
    ///
    /// # Errors
    /// An error counts as a failed attempt of the delivery.
    fn open(&self, event: &Envelope, sealed: &str) -> Result<String, BoxError>;
}

/// Whether a stored event is sealed. The payload is checked first, which spares most events the parsing of headers.
pub(crate) fn is_sealed(event: &Envelope) -> bool {
    event.payload.as_str().starts_with('"') && event.headers.get(SEALED_HEADER).is_some()
}
