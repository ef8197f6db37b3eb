//! Makes delayed deliveries join their keys.
//!
//! Workers have no lanes here, so two of them can each claim a delayed delivery of one key. To keep those in order, a
//! worker first joins the earlier deliveries of its handler, whoever has claimed them. The claimant never starts such
//! a delivery, and its own join then matches nothing.

use std::collections::BTreeMap;

use relaybus::Result;
use relaybus::store::{Lease, Settlement, Verdict};
use sqlx::Row;

use crate::ids::encode_id;
use crate::sqlite::connection::call::Call;
use crate::sqlite::dispatch::Sessions;
use crate::sqlite::encoding::args::Binds;
use crate::sqlite::sql::CallPosition;

/// A delivery that is due to join its key.
pub(super) struct Joining {
    /// The event's id, as it is stored.
    id: Vec<u8>,
    key: String,
    due_at: i64,
}

impl Joining {
    pub(super) fn of(lease: &Lease, key: &str) -> Self {
        Self {
            id: encode_id(lease.event_id.as_str()),
            key: key.to_owned(),
            due_at: lease.due_at.as_micros(),
        }
    }
}

impl Sessions {
    /// Joins each handler's deliveries up to the last join in `settlements`, unless `session` holds them all.
    pub(super) async fn join_earlier(
        &self,
        session: i64,
        settlements: &[Settlement],
    ) -> Result<()> {
        let joins = settlements
            .iter()
            .filter(|one| matches!(one.verdict, Verdict::Join { .. }));
        let last_joins =
            BTreeMap::from_iter(joins.map(|one| (one.lease.handler.as_str(), &one.lease)));
        for (handler, last) in last_joins {
            let binds = Binds::default()
                .with("handler", handler)
                .with("due_at", last.due_at.as_micros())
                .with("seq", last.position);
            let earlier = self
                .db
                .connections
                .read_all(&self.db.sql.fixed.unjoined, binds, |row| {
                    let (id, key, due_at) = (
                        row.try_get("id")?,
                        row.try_get("key")?,
                        row.try_get("due_at")?,
                    );
                    Ok((
                        Joining { id, key, due_at },
                        row.try_get::<Option<i64>, _>("session")?,
                    ))
                });
            let earlier = earlier.await?;
            if earlier.iter().any(|(_, holder)| *holder != Some(session)) {
                let count = earlier.len();
                let calls = earlier.into_iter().enumerate();
                let calls = calls.map(|(index, (one, _))| {
                    self.join_call(handler, one, CallPosition::of(index, count))
                });
                self.db
                    .connections
                    .write("order delayed deliveries", calls.collect())
                    .await?;
            }
        }
        Ok(())
    }

    pub(super) fn join_call(&self, handler: &str, one: Joining, position: CallPosition) -> Call {
        let binds = Binds::default()
            .with("id", one.id)
            .with("due_at", one.due_at)
            .with("keys.handler", handler)
            .with("keys.key", one.key);
        let [begin, commit] = position.parts();
        Call::new(
            &self
                .db
                .sql
                .variant("join_key", &[begin, ("keys", 1), commit]),
            binds,
        )
    }
}
