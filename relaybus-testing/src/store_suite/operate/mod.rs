//! Operating: what [`AdminStore`](relaybus::store::operate::AdminStore) answers and changes.
//!
//! A store without one says so in [`StoreFactory::is_operated`](super::StoreFactory::is_operated);
//! then these cases expect that it has none. What a question costs, only a store's own tests can see.

mod changes;
mod desk;
mod explain;
mod hand_over;
mod lists;
mod pauses;
mod questions;
mod records;

pub use changes::*;
pub use explain::*;
pub use hand_over::*;
pub use lists::*;
pub use pauses::*;
pub use questions::*;
pub use records::*;
