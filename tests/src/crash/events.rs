//! The events of the crash test. Each event's name combines its publisher, its transaction and its index in that
//! transaction.

use relaybus::{AnyTransaction, Event, RelayBus, Result};
use serde::{Deserialize, Serialize};

/// The ordinary event that the publishers publish.
#[derive(Event, Clone, Debug, Serialize, Deserialize)]
#[event("crash.moved.v1", key = key)]
pub(super) struct Moved {
    pub(super) name: String,
    pub(super) key: Option<String>,
    /// Whether the handler `refuse` fails permanently on this event.
    pub(super) refused: bool,
}

/// [`Moved`] for the handlers that use scheduling. The publishers set the priority and the tenant as headers.
#[derive(Event, Clone, Debug, Serialize, Deserialize)]
#[event("crash.moved.v1", tenant = name)]
pub(super) struct ScheduledMoved {
    pub(super) name: String,
}

/// The event that the transactional handler publishes for each event that it handles.
#[derive(Event, Clone, Debug, Serialize, Deserialize)]
#[event("crash.booked.v1", key = key)]
pub(super) struct Booked {
    pub(super) name: String,
    pub(super) key: Option<String>,
}

/// The event that handlers with `batch` publish for each event that they handle. Its name is `<handler>/<event name>`.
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

/// An event whose handler may crash the process.
#[derive(Event, Clone, Debug, Serialize, Deserialize)]
#[event("crash.poison.v1", key = key)]
pub(super) struct Poison {
    pub(super) name: String,
    pub(super) key: Option<String>,
    pub(super) deadly: bool,
}

/// The event that the operator publishes. Its handler often fails permanently, so that there is something to requeue.
#[derive(Event, Clone, Debug, Serialize, Deserialize)]
#[event("crash.chore.v1", key = key)]
pub(super) struct Chore {
    pub(super) name: String,
    pub(super) key: Option<String>,
}
