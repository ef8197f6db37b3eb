//! Names that a wire format has for event types, in both directions.

use std::collections::BTreeMap;

use super::Refusal;
use crate::error::{Error, Result};
use crate::event::EventType;
use crate::transport::WireType;

/// The names; a type without one travels as itself.
#[derive(Clone, Debug, Default)]
pub(super) struct WireNames {
    by_type: BTreeMap<EventType, String>,
    by_name: BTreeMap<String, EventType>,
}

impl WireNames {
    /// Adds names. One that is known already may come again.
    pub(super) fn add(&mut self, names: &[WireType]) -> Result<()> {
        let mut clashes = Vec::new();
        for WireType { event_type, name } in names {
            let earlier = self.by_type.insert(event_type.clone(), name.clone());
            if let Some(earlier) = earlier.filter(|earlier| earlier != name) {
                clashes.push(format!(
                    "  - {event_type} has two wire names, `{earlier}` and `{name}`"
                ));
            }
            let other = self.by_name.insert(name.clone(), event_type.clone());
            if let Some(other) = other.filter(|other| other != event_type) {
                clashes.push(format!(
                    "  - {other} and {event_type} would both be sent under the name `{name}`"
                ));
            }
        }
        if clashes.is_empty() {
            return Ok(());
        }
        Err(Error::WireTypeCollision {
            message: format!("wire names of a codec clash:\n{}", clashes.join("\n")),
        })
    }

    pub(super) fn name_of<'n>(&'n self, event_type: &'n EventType) -> Result<&'n str, Refusal> {
        if let Some(name) = self.by_type.get(event_type) {
            return Ok(name);
        }
        match self.by_name.get(event_type.as_str()) {
            Some(other) => Err(Refusal::new(format!(
                "the event's type `{event_type}` is already the wire name of `{other}`: give the event its \
                 own wire name"
            ))),
            None => Ok(event_type.as_str()),
        }
    }

    pub(super) fn type_of<'n>(&'n self, name: &'n str) -> &'n str {
        self.by_name.get(name).map_or(name, EventType::as_str)
    }
}
