//! Reads the key, the priority and the tenant that an event type declares from a JSON payload.

use super::{Event, OrderingKey, Scheduling};
use crate::error::Result;

/// What an event's payload says about its key and its scheduling.
pub(crate) struct Declared {
    pub(crate) key: Result<Option<OrderingKey>>,
    pub(crate) scheduling: Option<Scheduling>,
}

/// The reader of one Rust type.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PayloadReader {
    pub(crate) has_key: bool,
    pub(crate) is_scheduled: bool,
    /// Returns `None` if the payload does not parse. It runs the application's code, which may panic.
    pub(crate) read: fn(&str) -> Option<Declared>,
}

impl PayloadReader {
    pub(super) const fn of<E: Event>() -> Self {
        // As a constant, this generates no code for a type that declares nothing.
        const {
            Self {
                has_key: E::KEY.is_some(),
                is_scheduled: E::SCHEDULED,
                read: if E::KEY.is_some() || E::SCHEDULED {
                    read::<E>
                } else {
                    read_nothing
                },
            }
        }
    }
}

/// Does not validate the event: an invalid one needs its key too, so that its dead letter can park that key.
fn read<E: Event>(payload: &str) -> Option<Declared> {
    let Ok(event) = &serde_json::from_str::<E>(payload) else {
        return None;
    };
    Some(Declared {
        key: event.ordering_key(),
        scheduling: if E::SCHEDULED {
            Some(event.scheduling())
        } else {
            None
        },
    })
}

fn read_nothing(_: &str) -> Option<Declared> {
    None
}
