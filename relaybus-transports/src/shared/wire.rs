//! The codec of a transport, with the wire names that its bus declares.
//!
//! The codec is fixed by that declaration or by its first use, so an event is never sent under two names.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};

use relaybus::codec::{Binding, Codec, Message, Refusal};
use relaybus::transport::{ApplyWireTypes, WireType};
use relaybus::{Envelope, Error, Result};

/// A transport's codec, and the names that event types have in broker messages (wire names). Clones share the codec.
#[derive(Clone)]
pub(crate) struct Wire {
    given: Arc<dyn Codec>,
    settled: Arc<OnceLock<Arc<dyn Codec>>>,
}

impl Wire {
    pub(crate) fn new(given: Arc<dyn Codec>) -> Self {
        Self {
            given,
            settled: Arc::default(),
        }
    }

    /// Returns the codec, whose wire names cannot change afterwards. Connecting calls this.
    pub(crate) fn settle(&self) -> &dyn Codec {
        self.settled.get_or_init(|| self.given.clone()).as_ref()
    }

    /// Implements `Transport::declare_wire_types`. `transport` is the name to show in errors.
    pub(crate) fn declare(&self, transport: &str, names: &[WireType]) -> Result<ApplyWireTypes> {
        if self.settled.get().is_some() {
            return Err(Error::WireTypesUnsupported {
                message: format!(
                    "the transport `{transport}` is already in use, or is configured with the wire names of another bus: create a separate transport for each bus"
                ),
            });
        }
        let (named, settled) = (self.given.with_wire_types(names)?, self.settled.clone());
        Ok(Box::new(move || {
            settled.get_or_init(|| named);
        }))
    }

    pub(crate) fn encode<'e>(
        &'e self,
        event: &'e Envelope,
        binding: Binding,
    ) -> Result<Message<'e>, Refusal> {
        guarded(|| self.settle().encode(event, binding))
    }

    pub(crate) fn decode(&self, message: &Message<'_>) -> Result<Envelope, Refusal> {
        guarded(|| self.settle().decode(message))
    }
}

/// Converts a codec's panic to a `Refusal`. A codec is deterministic, so every retry would panic too and block the
/// later messages.
fn guarded<T>(call: impl FnOnce() -> Result<T, Refusal>) -> Result<T, Refusal> {
    catch_unwind(AssertUnwindSafe(call))
        .unwrap_or_else(|_| Err("the codec panicked while processing it".into()))
}
