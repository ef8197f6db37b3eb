//! The pool of driver sessions (`ClientSession`) in which transactional handlers run.
//!
//! A transaction that a killed worker leaves open keeps its documents locked for a minute or more. A takeover aborts it
//! with `killSessions`, so the id of each driver session is recorded in the session documents of this store's
//! dispatchers before a handler first uses it. Only handlers use these driver sessions, so a takeover never kills the
//! application's own transactions.

use std::sync::{Arc, Mutex, Weak};

use mongodb::ClientSession;
use mongodb::bson::{Document, doc};
use relaybus::Result;

use crate::mongodb::connection::{Collection, Connections, lock};

/// The maximum number of `ClientSession` ids that a worker records, so that a takeover can abort its handlers' open
/// transactions. Beyond this number, the oldest ids are dropped. Handlers reuse their `ClientSession`s, so the list
/// only gets this long if many were discarded after errors and had to be replaced.
const MAX_REGISTERED: usize = 10_000;

#[derive(Debug, Default)]
pub(crate) struct HandlerSessions {
    idle: Mutex<Vec<ClientSession>>,
    /// The ids of the handlers' `ClientSession`s. Each dispatcher's session document lists them, so that a takeover can
    /// abort their transactions. The lock is held while ids are written to those documents, so that a dispatcher that
    /// starts concurrently cannot miss an id.
    pub(crate) registry: tokio::sync::Mutex<Registry>,
}

#[derive(Debug, Default)]
pub(crate) struct Registry {
    ids: Vec<Document>,
    /// The names of the open sessions of this store's dispatchers, whose documents must each list all of `ids`.
    owners: Vec<Weak<str>>,
}

impl Registry {
    /// Registers a dispatcher's session, and returns the ids of the handlers' `ClientSession`s. The new session's
    /// document must list them, so that a takeover can abort their transactions.
    pub(crate) fn add_owner(&mut self, owner: &Arc<str>) -> Vec<Document> {
        self.owners.retain(|owner| owner.strong_count() > 0);
        self.owners.push(Arc::downgrade(owner));
        self.ids.clone()
    }

    pub(crate) fn has_owners(&self) -> bool {
        self.owners.iter().any(|owner| owner.strong_count() > 0)
    }

    /// Adds the ids of driver sessions to the documents of all owners.
    pub(crate) async fn record(&self, connections: &Connections, ids: &[Document]) -> Result<()> {
        let owners: Vec<String> = self
            .owners
            .iter()
            .filter_map(|owner| Some(owner.upgrade()?.to_string()))
            .collect();
        if !owners.is_empty() {
            let push = doc! { "$push": { "ss": { "$each": ids.to_vec(), "$slice": -crate::mongodb::encoding::documents::long(MAX_REGISTERED) } } };
            let statement = doc! { "q": { "_id": { "$in": owners } }, "u": push, "multi": true };
            connections
                .commands("register a driver session")
                .write_all("update", Collection::SESSIONS, vec![statement])
                .await?;
        }
        Ok(())
    }
}

impl HandlerSessions {
    /// Takes an idle `ClientSession` for a handler's transaction. It was used before, so it needs no call to
    /// `register`.
    pub(crate) fn take(&self) -> Option<ClientSession> {
        lock(&self.idle).pop()
    }

    pub(crate) fn put(&self, session: ClientSession) {
        lock(&self.idle).push(session);
    }

    /// Drops the idle `ClientSession`s, because the MongoDB client's shutdown waits until all of them are dropped.
    pub(crate) fn clear(&self) {
        lock(&self.idle).clear();
    }

    /// Records the id of a handler's new `ClientSession` in the session documents of this store's dispatchers. If this
    /// worker dies, the takeover uses the id to abort the handler's open transaction, which would keep documents
    /// locked.
    pub(crate) async fn register(&self, connections: &Connections, id: Document) -> Result<()> {
        let mut registry = self.registry.lock().await;
        if registry.ids.contains(&id) {
            return Ok(());
        }
        registry
            .record(connections, std::slice::from_ref(&id))
            .await?;
        if registry.ids.len() == MAX_REGISTERED {
            registry.ids.remove(0);
        }
        registry.ids.push(id);
        Ok(())
    }
}
