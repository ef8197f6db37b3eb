//! Looking a lease up: what became of a write about it that hit nothing, or never answered.

use relaybus::Result;
use relaybus::store::{Lease, LeaseState, Settled};
use sqlx::Row;

use crate::sqlite::args::Binds;
use crate::sqlite::connection::call::first_row;
use crate::sqlite::inner::Inner;

/// Where a delivery is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// Nowhere: it completed or was purged.
    Gone,
    /// Pending or processing, with these claims and this session.
    There { claims: i64, session: Option<i64> },
}

/// The answer to a write about a lease that hit nothing.
pub(crate) fn gone_or_lost(place: Place) -> Settled {
    if place == Place::Gone {
        Settled::Gone
    } else {
        Settled::Lost
    }
}

impl Inner {
    /// What became of a lease whose transaction ended without an answer. The commit may still be on
    /// its way: taking the write lock waits for it.
    pub(crate) async fn inspect(&self, lease: &Lease) -> Result<LeaseState> {
        let lock = &self.sql.fixed.write_lock;
        self.write_one("look up a delivery", lock, Binds::default())
            .await?;
        Ok(match self.locate(lease).await? {
            Place::Gone => LeaseState::Gone,
            Place::There { claims, session }
                if claims == lease.token.claims && session == Some(lease.token.epoch) =>
            {
                LeaseState::Held
            }
            Place::There { .. } => LeaseState::Lost,
        })
    }

    /// Where the delivery of a lease is now.
    pub(crate) async fn locate(&self, lease: &Lease) -> Result<Place> {
        let sql = &self.sql.fixed;
        let handler = || Binds::default().with("handler", lease.handler.as_str());
        let key = lease.key.as_ref().map(|key| key.as_str());
        let binds = handler()
            .with("due_at", lease.due_at.as_micros())
            .with("seq", lease.position)
            .with("key", key);
        let mut outcomes = self.read(&sql.locate, binds).await?;
        if key.is_none() && first_row(&outcomes).is_none() {
            let binds = handler().with("seq", lease.position);
            outcomes = self.read(&sql.locate_moved, binds).await?;
        }
        let Some(row) = first_row(&outcomes) else {
            return Ok(Place::Gone);
        };
        let place = || {
            Ok(Place::There {
                claims: row.try_get_unchecked(0)?,
                session: row.try_get_unchecked(1)?,
            })
        };
        place().map_err(|error| self.error("read a delivery", error))
    }
}
