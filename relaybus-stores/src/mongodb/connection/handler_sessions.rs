//! The driver sessions in which transactional handlers run.
//!
//! A transaction that a killed worker leaves open keeps its documents locked for a minute or more. A takeover ends it
//! with `killSessions`, so each driver session is listed in the workers' documents before a handler first uses it. The
//! store keeps these sessions for handlers, so the application's own transactions are not killed with them.

use std::sync::{Arc, Mutex, Weak};

use mongodb::ClientSession;
use mongodb::bson::{Document, doc};
use relaybus::Result;

use super::lock;
use super::server::Server;

/// More ids than this come only from sessions that were lost to errors. The oldest are dropped.
const MOST_LISTED: usize = 10_000;

#[derive(Debug, Default)]
pub(crate) struct HandlerSessions {
    idle: Mutex<Vec<ClientSession>>,
    /// Locked while a document is written, so that no worker's document misses an id.
    pub(crate) listed: tokio::sync::Mutex<Listed>,
}

#[derive(Debug, Default)]
pub(crate) struct Listed {
    ids: Vec<Document>,
    /// The open sessions of this store's dispatchers.
    owners: Vec<Weak<str>>,
}

impl Listed {
    /// Registers a dispatcher's session, and returns the ids for its new document.
    pub(crate) fn add_owner(&mut self, owner: &Arc<str>) -> Vec<Document> {
        self.owners.retain(|owner| owner.strong_count() > 0);
        self.owners.push(Arc::downgrade(owner));
        self.ids.clone()
    }
}

impl HandlerSessions {
    /// An idle session, which is listed already.
    pub(crate) fn take(&self) -> Option<ClientSession> {
        lock(&self.idle).pop()
    }

    pub(crate) fn put(&self, session: ClientSession) {
        lock(&self.idle).push(session);
    }

    /// Drops the idle sessions, which would delay the shutdown of the client.
    pub(crate) fn clear(&self) {
        lock(&self.idle).clear();
    }

    /// Adds a new session to the documents of this store's dispatchers.
    pub(crate) async fn list(&self, server: &Server, id: Document) -> Result<()> {
        let mut listed = self.listed.lock().await;
        if listed.ids.contains(&id) {
            return Ok(());
        }
        let owners: Vec<String> = listed
            .owners
            .iter()
            .filter_map(|owner| Some(owner.upgrade()?.to_string()))
            .collect();
        if !owners.is_empty() {
            let push = doc! { "$push": { "ss": { "$each": [&id], "$slice": -crate::mongodb::documents::long(MOST_LISTED) } } };
            let statement = doc! { "q": { "_id": { "$in": owners } }, "u": push, "multi": true };
            server
                .to("register a handler's session")
                .each("update", &server.sessions, vec![statement])
                .await?;
        }
        if listed.ids.len() == MOST_LISTED {
            listed.ids.remove(0);
        }
        listed.ids.push(id);
        Ok(())
    }
}
