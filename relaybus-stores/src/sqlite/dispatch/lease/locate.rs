//! Looks up the current state of a claimed delivery, after a write matched no row or a commit's outcome is unknown.

use relaybus::Result;
use relaybus::store::{Lease, LeaseState, Settled};
use sqlx::Row;

use crate::sqlite::connection::call::first_row;
use crate::sqlite::dispatch::Sessions;
use crate::sqlite::encoding::args::Binds;

impl Sessions {
    /// Determines why a write for `lease` matched no row: `Gone` if the delivery was completed or deleted, and `Lost`
    /// if it still exists but this claim has ended.
    pub(crate) async fn gone_or_lost(&self, lease: &Lease) -> Result<Settled> {
        let found = self.locate(lease).await?;
        Ok(found.map_or(Settled::Gone, |_| Settled::Lost))
    }

    /// Returns the state of a lease after a commit with an unknown outcome. That commit may still be in progress, so
    /// this first takes the write lock, which waits for it.
    pub(crate) async fn inspect(&self, lease: &Lease) -> Result<LeaseState> {
        self.db
            .connections
            .await_writes("look up a delivery")
            .await?;
        Ok(match self.locate(lease).await? {
            None => LeaseState::Gone,
            Some(found) if found == (lease.token.claims, Some(lease.token.epoch)) => {
                LeaseState::Held
            }
            Some(_) => LeaseState::Lost,
        })
    }

    /// Returns the current `claims` and session of a lease's delivery, or `None` if it was completed or deleted.
    async fn locate(&self, lease: &Lease) -> Result<Option<(i64, Option<i64>)>> {
        let sql = &self.db.sql.fixed;
        let handler = || Binds::default().with("handler", lease.handler.as_str());
        let key = lease.key.as_ref().map(|key| key.as_str());
        let binds = handler()
            .with("due_at", lease.due_at.as_micros())
            .with("seq", lease.position)
            .with("key", key);
        let mut outcomes = self.db.connections.read(&sql.locate, binds).await?;
        if key.is_none() && first_row(&outcomes).is_none() {
            let binds = handler().with("seq", lease.position);
            outcomes = self.db.connections.read(&sql.locate_moved, binds).await?;
        }
        self.db.connections.await_sync("read a delivery").await?;
        let place = first_row(&outcomes)
            .map(|row| Ok((row.try_get_unchecked(0)?, row.try_get_unchecked(1)?)));
        place
            .transpose()
            .map_err(|error| self.db.connections.error("read a delivery", error))
    }
}
