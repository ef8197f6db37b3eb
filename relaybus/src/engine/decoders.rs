//! Rejects a published event that its own Rust type cannot decode, if a handler in this program takes that type. Such an
//! event would become a dead letter and park its key.
//!
//! Without such a handler the event is published, because other services may decode it with other types.

use std::collections::{BTreeMap, HashMap};

use super::handlers::{HandlerSpec, Kind};
use crate::error::{Error, Result};
use crate::event::{Envelope, HandlerId};
use crate::panics::guarded_sync;
use crate::registry::{DecodeFn, linked};

/// The decoders of the typed handlers, by the full name of the Rust type. Using those generates no code for publishers.
#[derive(Debug, Default)]
pub(crate) struct Decoders(HashMap<&'static str, DecodeFn>);

impl Decoders {
    pub(super) fn new(specs: &BTreeMap<HandlerId, HandlerSpec>) -> Self {
        let mut decoders: HashMap<&'static str, DecodeFn> = HashMap::new();
        for entry in linked() {
            let names = entry
                .events
                .iter()
                .filter_map(|event| event.rust_name.full());
            decoders.extend(names.map(|name| (name, entry.decode)));
        }
        for spec in specs.values() {
            if let Kind::Entry { decode, .. } | Kind::Closure { decode, .. } = spec.kind {
                let names = spec.types.iter().filter_map(|taken| taken.rust_name.full());
                decoders.extend(names.map(|name| (name, decode)));
            }
        }
        Self(decoders)
    }

    pub(crate) fn check(&self, rust_type: &str, event: &Envelope) -> Result {
        let decode: Option<&DecodeFn> = self.0.get(rust_type);
        if let Some(Err(mut error)) = decode.map(|decode| guarded_sync(|| decode(event)))
            && let Error::EventValidation { reason, .. } = &mut error
        {
            *reason = format!(
                "its handler could not read it back, because {reason}: check its serde attributes against the documentation of `relaybus::Event`"
            );
            return Err(error);
        }
        Ok(())
    }
}
