//! Combines concurrent publishes that run outside the caller's transaction (`publish_detached`) into one insert
//! command, if each consists of a single document.
//!
//! Only a few insert commands run at once, and the publishes that arrive in the meantime are sent together in the next.
//! Each document is atomic by itself, and each publisher gets its own result. The insert runs in a separate task, so
//! cancelling one publisher does not affect the others.

use std::sync::{Arc, Mutex};

use mongodb::bson::RawDocumentBuf;
use mongodb::error::{ErrorKind, InsertManyError};
use relaybus::{Error, Result};
use tokio::sync::{Semaphore, oneshot};

use crate::background::detach;
use crate::mongodb::connection::{Connections, lock};
use crate::mongodb::error::{DUPLICATE, STORING, cause, is_outage, store_error};

/// The maximum number of concurrent insert commands. Each waits until a majority of the replica set acknowledges it.
/// With a limit of one, a publish would wait for two acknowledgements: that of the running insert, and then its own.
const MAX_CONCURRENT_INSERTS: usize = 4;

#[derive(Debug)]
pub(crate) struct InsertBatcher {
    waiting: Mutex<Vec<(RawDocumentBuf, oneshot::Sender<Result<bool>>)>>,
    permits: Semaphore,
}

impl Default for InsertBatcher {
    fn default() -> Self {
        Self {
            waiting: Mutex::default(),
            permits: Semaphore::new(MAX_CONCURRENT_INSERTS),
        }
    }
}

impl InsertBatcher {
    /// Inserts the document, possibly together with those of other publishers. Returns `false` if its id already
    /// exists.
    pub(super) async fn insert(
        self: &Arc<Self>,
        connections: &Arc<Connections>,
        document: RawDocumentBuf,
    ) -> Result<bool> {
        let (sender, receiver) = oneshot::channel();
        lock(&self.waiting).push((document, sender));
        detach(Arc::clone(self).send(Arc::clone(connections)));
        receiver.await.unwrap_or_else(|_| {
            Err(Error::store(
                "the Tokio runtime shut down while an event was being stored",
                None,
            ))
        })
    }

    async fn send(self: Arc<Self>, connections: Arc<Connections>) {
        let _permit = self.permits.acquire().await;
        let (documents, callers): (Vec<_>, Vec<_>) = std::mem::take(&mut *lock(&self.waiting))
            .into_iter()
            .unzip();
        let failure = connections.commands(STORING).insert(&documents).await.err();
        for (index, caller) in callers.into_iter().enumerate() {
            let result = failure
                .as_ref()
                .map_or(Ok(true), |error| result_at(error, index));
            drop(caller.send(result));
        }
    }
}

fn result_at(error: &Error, index: usize) -> Result<bool> {
    let Some(cause) = cause(error) else {
        return Err(Error::store(error.to_string(), None));
    };
    match &*cause.kind {
        ErrorKind::InsertMany(InsertManyError {
            write_errors: Some(rejected),
            write_concern_error: None,
            ..
        }) if rejected.iter().all(|one| one.code == DUPLICATE) => {
            Ok(rejected.iter().all(|one| one.index != index))
        }
        _ if is_outage(cause) => Err(Error::store_retryable(
            "it is not known whether the event was stored, because a majority of the replica set has not acknowledged the write: set your own event id, so that a retry is deduplicated",
            cause.clone(),
        )),
        _ => Err(store_error(STORING, cause.clone())),
    }
}
