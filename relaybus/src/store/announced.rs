//! The stored times that say which deaths are announced. The dead letters themselves record whether that has happened.
//!
//! **Invariant:** no death before the *floor* is announced. An old dead letter can outlive the event that would
//! deduplicate it, so its compensation would run again.
//!
//! Release 0.12.0 marks no dead letters. It stores a *cursor*, before which it has announced every death.
//!
//! | Interleaving | Rule |
//! | --- | --- |
//! | The first bus in a store starts | It stores the present as the cursor, which is then the floor. |
//! | Release 0.12.0 starts, beside this one or after a rollback | This release keeps advancing the cursor, but never past a waiting death. |
//! | This release has advanced the cursor | It has first stored a copy of it with the floor, so the floor stays. |
//! | Release 0.12.0 has advanced the cursor | The cursor is ahead of that copy, and becomes the floor. |

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::operate::Existing;
use super::{StateKind, StateStore};
use crate::clock::Timestamp;
use crate::error::Result;
use crate::reports::MINUTE;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Announced {
    pub(crate) floor: Timestamp,
    cursor: Timestamp,
}

impl Announced {
    /// Reads the times. In a store that has none, both are `initial`.
    pub(crate) async fn read(store: &dyn StateStore, initial: Timestamp) -> Result<Self> {
        let cursor: Timestamp = read(store, StateKind::Announced).await?.unwrap_or(initial);
        let own: Option<Self> = read(store, StateKind::AnnouncedFloor).await?;
        let own: Option<Self> = own.filter(|own| cursor <= own.cursor);
        let floor: Timestamp = own.map_or(cursor, |own| own.floor);
        Ok(Self { floor, cursor })
    }

    /// Records that every death before `cursor` is announced. To save writes, it ignores small advances.
    pub(crate) async fn advance(&mut self, store: &dyn StateStore, cursor: Timestamp) -> Result {
        if cursor.since(self.cursor) >= 2 * MINUTE {
            let (next, replace) = (Self { cursor, ..*self }, Existing::Replace);
            (store.save(StateKind::AnnouncedFloor, "", &next, replace)).await?;
            (store.save(StateKind::Announced, "", &cursor, replace)).await?;
            *self = next;
        }
        Ok(())
    }
}

async fn read<T: DeserializeOwned>(store: &dyn StateStore, kind: StateKind) -> Result<Option<T>> {
    Ok(store.load(kind, "").await?.pop().map(|(_, value)| value))
}
