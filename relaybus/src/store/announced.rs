//! The stored time that says which deaths are announced. The dead letters themselves record whether that has happened.
//!
//! **Invariant:** no death before the *floor* is announced. An old dead letter can outlive the event that would
//! deduplicate it, so its compensation would run again.
//!
//! The first bus in a store saves the present as the *cursor*, which is then the floor. Earlier releases advance the cursor:
//!
//! | Who has advanced it last | The floor |
//! | --- | --- |
//! | Release 0.12.0, which marks no dead letters, and has announced every death before the cursor | The cursor |
//! | Release 0.13.0, which has first saved a copy of the cursor with the floor | The saved one |

use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::{StateKind, StateStore};
use crate::clock::Timestamp;
use crate::error::Result;

#[derive(Deserialize)]
struct Saved {
    floor: Timestamp,
    cursor: Timestamp,
}

/// Reads the floor. In a store that has none, it is `initial`.
pub(crate) async fn floor(store: &dyn StateStore, initial: Timestamp) -> Result<Timestamp> {
    let cursor: Timestamp = read(store, StateKind::Announced).await?.unwrap_or(initial);
    let saved: Option<Saved> = read(store, StateKind::AnnouncedFloor).await?;
    let saved: Option<Saved> = saved.filter(|saved| cursor <= saved.cursor);
    Ok(saved.map_or(cursor, |saved| saved.floor))
}

async fn read<T: DeserializeOwned>(store: &dyn StateStore, kind: StateKind) -> Result<Option<T>> {
    Ok(store.load(kind, "").await?.pop().map(|(_, value)| value))
}
