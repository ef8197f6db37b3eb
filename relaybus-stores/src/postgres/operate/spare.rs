//! Keeps the connection of an admin step (one transaction of an admin action) open for a moment. A series of steps,
//! such as many calls of `requeue`, would otherwise spend most of its time on opening connections.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::postgres::background::{detach, lock, sleep};
use crate::postgres::connection::session_connection::SessionConnection;

const MAX_IDLE: Duration = Duration::from_millis(200);

/// The connection of the last admin action, which stays open briefly for the next one, and a count of the calls of
/// `put`. Each `put` starts a timer that closes the connection, and the count keeps an earlier timer from closing a
/// connection that has been reused since.
#[derive(Debug, Default)]
pub(crate) struct IdleAdminConnection(Mutex<(Option<SessionConnection>, u64)>);

impl IdleAdminConnection {
    pub(crate) fn take(&self) -> Option<SessionConnection> {
        lock(&self.0).0.take()
    }

    /// Keeps a connection for the next admin action, and closes it if none takes it within `MAX_IDLE`. The connection
    /// must have no open transaction.
    pub(crate) fn put(self: &Arc<Self>, connection: SessionConnection) {
        let (spare, mut kept) = (Arc::clone(self), lock(&self.0));
        kept.1 += 1;
        let (number, replaced) = (kept.1, kept.0.replace(connection));
        drop(kept);
        detach(async move {
            if let Some(replaced) = replaced {
                replaced.close().await;
            }
            sleep(MAX_IDLE).await;
            let unused: Option<SessionConnection> = {
                let (connection, latest) = &mut *lock(&spare.0);
                connection.take_if(|_| *latest == number)
            };
            if let Some(unused) = unused {
                unused.close().await;
            }
        });
    }
}
