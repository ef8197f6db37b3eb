//! The events of the crash test. A name says which publisher, transaction and place an event is of.

use relaybus::{AnyTransaction, Event, RelayBus, Result};
use serde::{Deserialize, Serialize};

/// What publishers publish.
#[derive(Event, Clone, Debug, Serialize, Deserialize)]
#[event("crash.moved.v1", key = key)]
pub(super) struct Moved {
    pub(super) name: String,
    pub(super) key: Option<String>,
    /// One handler refuses it for good.
    pub(super) refused: bool,
}

/// [`Moved`] for the handlers that use scheduling. The publishers set the priority and the tenant as headers.
#[derive(Event, Clone, Debug, Serialize, Deserialize)]
#[event("crash.moved.v1", tenant = name)]
pub(super) struct ScheduledMoved {
    pub(super) name: String,
}

/// What the transactional handler publishes for each.
#[derive(Event, Clone, Debug, Serialize, Deserialize)]
#[event("crash.booked.v1", key = key)]
pub(super) struct Booked {
    pub(super) name: String,
    pub(super) key: Option<String>,
}

/// What the handlers with `batch` publish for each. Its name is that of the handler, a slash, and that of the event.
#[derive(Event, Clone, Debug, Serialize, Deserialize)]
#[event("crash.tallied.v1")]
pub(super) struct Tallied {
    pub(super) name: String,
}

impl Tallied {
    /// Publishes the event with its name as the correlation id, which remains when the payload is erased.
    pub(super) async fn publish(name: String, tx: &mut AnyTransaction, bus: &RelayBus) -> Result {
        let event: Self = Self { name: name.clone() };
        bus.publish(tx, event).correlation_id(name).await.map(drop)
    }
}

/// An event whose handler may end the process.
#[derive(Event, Clone, Debug, Serialize, Deserialize)]
#[event("crash.poison.v1", key = key)]
pub(super) struct Poison {
    pub(super) name: String,
    pub(super) key: Option<String>,
    pub(super) deadly: bool,
}

/// What the operator publishes. Its handler often fails permanently, so that there is something to requeue.
#[derive(Event, Clone, Debug, Serialize, Deserialize)]
#[event("crash.chore.v1", key = key)]
pub(super) struct Chore {
    pub(super) name: String,
    pub(super) key: Option<String>,
}
