//! The pool of driver sessions for the transactions that run no application code: storing a received or detached event,
//! setting, cancelling and firing timers, completing deliveries, ending a session, admin actions and the upgrade.
//!
//! **Invariant:** the session documents of this store's dispatchers list every pooled driver session, and
//! the application never gets one while they do. A takeover therefore aborts these transactions along with the handlers'
//! (see `handler_sessions`), and spares the application's.
//!
//! | Interleaving | Rule |
//! | --- | --- |
//! | A dispatcher starts while the pool grows | Both hold the lock of the [`Registry`], so the new document lists every id. |
//! | The caller is cancelled while the pool grows | The pool grows in a task of its own. |
//! | The write of new ids fails | It may have applied, so the pool keeps them. At worst, a takeover misses them. |
//! | The worker was only stalled | Its transaction is aborted as a whole, as by an election. |
//! | The last dispatcher has deleted its document | The pool empties, because a client's shutdown waits for all driver sessions. |
//! | It could not delete its document | The pool stays until the store closes, because a takeover will kill the listed driver sessions. |
//! | There is no dispatcher, or the pool is exhausted | The transaction uses an unlisted driver session. After a crash, it lasts until the server's limit, and a blocked writer warns. |

use std::sync::Mutex;

use mongodb::ClientSession;
use mongodb::bson::Document;

use super::handler_sessions::Registry;
use crate::mongodb::connection::{Connections, lock};

const MIN_SIZE: usize = 16;
/// Every id enlarges a document that each dispatch cycle updates.
const MAX_SIZE: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct OwnSessions(Mutex<Pool>);

#[derive(Debug, Default)]
struct Pool {
    ids: Vec<Document>,
    idle: Vec<ClientSession>,
}

impl OwnSessions {
    pub(crate) fn take(&self) -> Option<ClientSession> {
        lock(&self.0).idle.pop()
    }

    /// Keeps the driver session if it belongs to the pool.
    pub(crate) fn put(&self, session: ClientSession) {
        let mut pool = lock(&self.0);
        if pool.ids.contains(session.id()) {
            pool.idle.push(session);
        }
    }

    pub(crate) fn clear(&self) {
        *lock(&self.0) = Pool::default();
    }

    /// Returns the ids for a new dispatcher's document, and creates the pool for the first dispatcher.
    pub(crate) async fn ids(
        &self,
        connections: &Connections,
        registry: &Registry,
    ) -> Vec<Document> {
        if lock(&self.0).ids.is_empty() {
            self.grow(connections, registry).await;
        }
        lock(&self.0).ids.clone()
    }

    pub(crate) fn should_grow(&self) -> bool {
        let pool = lock(&self.0);
        pool.idle.is_empty() && (1..MAX_SIZE).contains(&pool.ids.len())
    }

    /// Doubles the pool, with at most one command. Returns `None` if the store or its client is closed.
    pub(crate) async fn grow(&self, connections: &Connections, registry: &Registry) -> Option<()> {
        let count = lock(&self.0).ids.len().max(MIN_SIZE);
        let mut sessions: Vec<ClientSession> = Vec::new();
        for _ in 0..count {
            // A transaction must not depend on the previous one of its driver session.
            let started = connections
                .database()
                .client()
                .start_session()
                .causal_consistency(false);
            sessions.push(started.await.ok()?);
        }
        let ids = Vec::from_iter(sessions.iter().map(|session| session.id().clone()));
        drop(registry.record(connections, &ids).await);
        let mut pool = lock(&self.0);
        connections.require_open().ok()?;
        pool.ids.extend(ids);
        pool.idle.extend(sessions);
        Some(())
    }
}
