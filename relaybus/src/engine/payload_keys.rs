//! Gives a received event the key, the priority and the tenant that its type declares and its message lacks.

use std::collections::{HashMap, HashSet};
use std::sync::Mutex;

use crate::error::Result;
use crate::event::{
    Envelope, EventType, OrderingKey, PRIORITY_HEADER, PayloadReader, TENANT_HEADER, TakenType,
};
use crate::panics::{guarded_sync, lock};
use crate::registry::linked;
use crate::text::Escaped;

/// The most event types that a bus warns about. A broker can send any number of them.
pub(crate) const MAX_WARNED_TYPES: usize = 1_000;

/// The key that keeps received events of one type in order if their own keys are unknown. It never parks.
pub(crate) fn implicit_key(event_type: &EventType) -> OrderingKey {
    OrderingKey::stored(format!("received:{event_type}"))
}

/// The Rust types that this process knows for each current or former name of an event type.
#[derive(Debug, Default)]
pub(crate) struct PayloadKeys {
    readers: Readers,
    warned: Mutex<HashSet<EventType>>,
}

type Readers = HashMap<EventType, Vec<PayloadReader>>;

impl PayloadKeys {
    /// A name that none of the bus's own types has is looked up in the handlers that are linked into the program,
    /// because a process can receive events for handlers that another process runs.
    pub(super) fn new(own: &[TakenType]) -> Self {
        let mut entries: Vec<_> = linked().collect();
        // The registry has no order, and all processes must choose the same key.
        entries.sort_by_key(|entry| entry.id);
        let others: Vec<_> = entries
            .iter()
            .flat_map(|entry| entry.events)
            .filter_map(|event| Some(TakenType::handled(EventType::new(event.name).ok()?, event)))
            .collect();
        let mut readers = readers_of(&others);
        readers.extend(readers_of(own));
        Self {
            readers,
            warned: Mutex::default(),
        }
    }

    /// Takes what the event lacks from its payload. An event for which that fails is still stored. Returns whether this
    /// process has the event's Rust type.
    pub(crate) fn fill(&self, event: &mut Envelope) -> bool {
        let Some(readers) = self.readers.get(&event.event_type) else {
            return false;
        };
        let (mut has_failed, mut is_undecodable) = (false, false);
        for reader in readers {
            match guarded_sync(|| fill_from(reader, event)) {
                Ok(parses) => is_undecodable |= reader.has_key && !parses,
                // The error is not logged, because it can quote the payload.
                Err(_) => has_failed = true,
            }
        }
        // Another Rust type with the same name may have supplied the key.
        has_failed |= is_undecodable && event.key.is_none();
        if has_failed && self.is_first_warning(event) {
            tracing::warn!(event_type = %Escaped(&event.event_type), event_id = %Escaped(&event.id), trace_id = crate::trace::logged_id(event), "a received event is stored without its declared key, priority or tenant, and without a key it is not ordered and cannot park its key: check that the payload can be decoded, that reading these values does not panic, and that the key has 1 to 65536 bytes and no NUL character");
        }
        true
    }

    fn is_first_warning(&self, event: &Envelope) -> bool {
        let mut warned = lock(&self.warned);
        warned.len() < MAX_WARNED_TYPES && warned.insert(event.event_type.clone())
    }
}

/// For each name, the types that have it now come before those that had it formerly.
fn readers_of(types: &[TakenType]) -> Readers {
    let current = types.iter().map(|taken| (&taken.name, taken.reader));
    let former = types
        .iter()
        .flat_map(|taken| taken.formerly.iter().map(|name| (name, taken.reader)));
    let mut readers = Readers::new();
    for (name, reader) in current.chain(former) {
        let Some(reader) = reader else { continue };
        let known = readers.entry(name.clone()).or_default();
        if !known
            .iter()
            .any(|other| std::ptr::fn_addr_eq(other.read, reader.read))
        {
            known.push(reader);
        }
    }
    readers
}

/// Returns `false` if the payload is needed and does not parse.
fn fill_from(reader: &PayloadReader, event: &mut Envelope) -> Result<bool> {
    let needs_key = reader.has_key && event.key.is_none();
    let needs_headers =
        reader.is_scheduled && (lacks(event, PRIORITY_HEADER) || lacks(event, TENANT_HEADER));
    if !needs_key && !needs_headers {
        return Ok(true);
    }
    let Some(declared) = (reader.read)(event.payload.as_str()) else {
        return Ok(false);
    };
    let mut result = Ok(());
    if needs_headers && let Some(scheduling) = declared.scheduling {
        // The message's own headers win.
        result = scheduling
            .write_to(&event.headers)
            .and_then(|headers| headers.with(event.headers.iter()))
            .map(|headers| event.headers = headers);
    }
    if needs_key && let Some(key) = declared.key? {
        event.key = Some(OrderingKey::new(key.as_str())?);
    }
    result.map(|()| true)
}

fn lacks(event: &Envelope, header: &str) -> bool {
    event.headers.get(header).is_none()
}
