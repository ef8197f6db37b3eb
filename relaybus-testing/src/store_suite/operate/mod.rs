//! Contract tests for the admin queries and actions of [`AdminStore`](relaybus::store::operate::AdminStore).
//!
//! These tests do not measure the cost of queries, so cover that in the store's own tests.

mod again;
mod announcements;
mod changes;
mod desk;
mod erase;
mod explain;
mod hand_over;
mod lists;
mod parked;
mod pauses;
mod questions;
mod queues;
mod records;
mod retries;

pub use again::*;
pub use announcements::*;
pub use changes::*;
pub use erase::*;
pub use explain::*;
pub use hand_over::*;
pub use lists::*;
pub use parked::*;
pub use pauses::*;
pub use questions::*;
pub use queues::*;
pub use records::*;
pub use retries::*;
