//! Makes delayed deliveries join their keys.
//!
//! Workers have no lanes here, so two of them can each claim a delayed delivery of one key. To keep those in order, a
//! worker also joins the earlier deliveries of its handler, whoever has claimed them. The claimant never starts such
//! a delivery, and its own join then matches nothing.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use relaybus::Result;
use relaybus::clock::Timestamp;
use relaybus::store::{Settlement, Verdict};
use serde_json::json;
use sqlx::Row;
use sqlx::sqlite::SqliteRow;

use crate::ids::encode_id;
use crate::sqlite::dispatch::Sessions;
use crate::sqlite::encoding::args::{Binds, integer, json_array, json_list};

/// Several joins suggest that more are due. Joining those in the same transaction saves their claims.
const AHEAD_PER_JOIN: usize = 16;
/// Bounds how long the joins hold the write lock.
const MAX_AHEAD: usize = 128;

/// A delivery that is due to join its key. The fields are in the order of the joins.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Joining<'a> {
    due_at: i64,
    seq: i64,
    handler: &'a str,
    /// The event's stored id, in hexadecimal.
    id: String,
    key: String,
}

impl Sessions {
    /// Applies the joins in `settlements`, and those of their handlers' earlier and next deliveries, in one transaction.
    pub(super) async fn join(&self, settlements: &[Settlement], now: Timestamp) -> Result<()> {
        let own = settlements
            .iter()
            .filter_map(|Settlement { lease, verdict, .. }| {
                let Verdict::Join { key } = verdict else {
                    return None;
                };
                Some(Joining {
                    due_at: lease.due_at.as_micros(),
                    seq: lease.position,
                    handler: lease.handler.as_str(),
                    id: hex::encode(encode_id(lease.event_id.as_str())),
                    key: key.as_str().to_owned(),
                })
            });
        let mut joins: BTreeSet<Joining<'_>> = own.collect();
        if joins.is_empty() {
            return Ok(());
        }
        let ahead: usize = ((joins.len() - 1) * AHEAD_PER_JOIN).min(MAX_AHEAD);
        let last_joins = joins.iter().map(|one| (one.handler, (one.due_at, one.seq)));
        for (handler, (due_at, seq)) in BTreeMap::from_iter(last_joins) {
            let binds = Binds::default()
                .with("handler", handler)
                .with("due_at", due_at)
                .with("seq", seq)
                .with("now", now.as_micros())
                .with("ahead", integer(ahead));
            let read = |row: &SqliteRow| {
                Ok(Joining {
                    due_at: row.try_get("due_at")?,
                    seq: row.try_get("seq")?,
                    handler,
                    id: hex::encode(row.try_get::<&[u8], _>("id")?),
                    key: row.try_get("key")?,
                })
            };
            let earlier = self
                .db
                .connections
                .read_all(&self.db.sql.fixed.unjoined, binds, read);
            joins.extend(earlier.await?);
        }
        // A delivery is listed twice if another worker has moved its event since the claim.
        let (mut deliveries, mut events) = (HashSet::new(), HashSet::new());
        let joins = joins
            .iter()
            .filter(|one| deliveries.insert((&one.id, one.handler)));
        let joins: Vec<&Joining<'_>> = joins.collect();
        let ids = joins.iter().map(|one| one.id.as_str());
        let rows = joins
            .iter()
            .map(|one| json!([one.id, one.handler, one.key, one.due_at]));
        let binds = Binds::default()
            .with("ids", json_list(ids.filter(|id| events.insert(*id))))
            .with("joins", json_array(rows));
        let (connections, statement) = (&self.db.connections, &self.db.sql.fixed.join_keys);
        let written = connections.write_one("order delayed deliveries", statement, binds);
        written.await.map(drop)
    }
}
