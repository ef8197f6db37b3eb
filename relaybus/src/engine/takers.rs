//! The index of the handlers and routes that take each event type.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use crate::event::{EventType, HandlerId};

/// Where an event comes from. Routes get published events only, so that no event returns to its broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Published,
    Received,
}

/// Each list is sorted, and has at least one id.
#[derive(Debug, Default)]
pub(super) struct Takers {
    published: HashMap<EventType, Arc<[HandlerId]>>,
    pub(super) received: HashMap<EventType, Arc<[HandlerId]>>,
}

impl Takers {
    pub(super) fn new<'a>(pairs: impl Iterator<Item = (&'a EventType, &'a HandlerId)>) -> Self {
        let mut all: HashMap<&EventType, BTreeSet<HandlerId>> = HashMap::new();
        for (name, id) in pairs {
            all.entry(name).or_default().insert(id.clone());
        }
        let mut takers: Self = Self::default();
        for (name, ids) in all {
            let local: Arc<[HandlerId]> = ids.iter().filter(|id| !id.is_route()).cloned().collect();
            if !local.is_empty() {
                takers.received.insert(name.clone(), local);
            }
            takers.published.insert(name.clone(), Arc::from_iter(ids));
        }
        takers
    }

    pub(super) fn of(&self, event_type: &EventType, origin: Origin) -> Arc<[HandlerId]> {
        let ids = match origin {
            Origin::Published => self.published.get(event_type),
            Origin::Received => self.received.get(event_type),
        };
        ids.cloned().unwrap_or_default()
    }
}
