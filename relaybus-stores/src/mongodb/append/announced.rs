//! Marks dead letters as announced, in the transaction that appends their events.
//!
//! Invariant: a death is announced if the dead letter's field `y` is [`ANNOUNCED`]. That field has no other use in a dead
//! letter. Every release resets it in each requeue and each death, and keeps it in a hand-over, so no mark outlives its death.
//!
//! The mark conflicts with every concurrent write of the document. One of the two transactions is then repeated, and a write
//! outside a transaction waits.

use mongodb::ClientSession;
use mongodb::bson::doc;
use relaybus::Result;
use relaybus::store::operate::Delivery;

use super::Publisher;
use crate::mongodb::encoding::documents::{event_id, separate_id};

const ANNOUNCED: &str = "announced";

impl Publisher {
    pub(crate) async fn mark_announced(
        &self,
        session: &mut ClientSession,
        letters: &[&Delivery],
    ) -> Result<bool> {
        let marks = letters.iter().map(|dead| {
            let (event, handler) = (dead.id.event_id(), dead.id.handler());
            // With `$expr`, no index but that of the ids can serve the filter.
            let unchanged = doc! {
                "_id": { "$in": [event_id(event), separate_id(event, handler)] }, "h": handler.as_str(),
                "c": (dead.claims != 0).then_some(dead.claims), "y": { "$ne": ANNOUNCED },
                "$expr": { "$eq": ["$x", dead.died_at.unwrap_or(dead.due_at).as_micros()] },
            };
            (unchanged, doc! { "$set": { "y": ANNOUNCED } })
        });
        let commands = self.db.connections.commands("announce dead letters");
        Ok(commands.inside(session).update(marks.collect()).await? == letters.len())
    }
}
