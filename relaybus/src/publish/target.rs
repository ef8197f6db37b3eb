//! The target of a publish: the caller's transaction, or a separate transaction that the store opens.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;

use crate::clock::Timestamp;
use crate::engine::{Engine, Isolated};
use crate::error::{Error, Result};
use crate::store::subscriptions::Versioned;
use crate::store::{AppendBatch, Appended, EventStore, HandleOf};

const CLOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// Where the events are written.
pub(crate) enum Target<'a, S, H: ?Sized> {
    /// The caller's transaction. If it has an explicit isolation level, notifications are deferred until it commits.
    Handle(&'a S, &'a mut H, Option<Arc<Isolated>>),
    /// A separate transaction that the store opens and commits.
    Alone(&'a S),
    /// A transaction of another database. The publish is rejected.
    Elsewhere,
}

impl<'a, S: EventStore, H: HandleOf<S::Family> + ?Sized> Target<'a, S, H> {
    pub(crate) fn of(store: &'a S, handle: &'a mut H) -> Self {
        if H::database(handle)
            .zip(store.parts().backend.database())
            .is_some_and(|(theirs, ours)| theirs != ours)
        {
            return Self::Elsewhere;
        }
        let isolated = Isolated::at(H::address(handle));
        Self::Handle(store, handle, isolated)
    }

    pub(super) fn isolated(&self) -> Option<Arc<Isolated>> {
        match self {
            Self::Handle(_, _, isolated) => isolated.clone(),
            Self::Alone(_) | Self::Elsewhere => None,
        }
    }

    /// The current subscriptions, if the store reads them in a special way for a publisher that holds a connection.
    pub(super) async fn subscriptions(&mut self, batch: &AppendBatch) -> Result<Option<Versioned>> {
        match self {
            Self::Handle(store, handle, _) => {
                store.subscriptions_in(H::handle(handle), batch).await
            }
            Self::Alone(_) | Self::Elsewhere => Ok(None),
        }
    }

    /// Reads the store's clock, in the caller's transaction if the store can do that.
    pub(super) async fn server_time(&mut self, engine: &Engine) -> Result<Option<Timestamp>> {
        if let Self::Handle(store, handle, _) = self
            && let Some(time) = store.server_time_in(H::handle(handle)).await?
        {
            return Ok(Some(time));
        }
        Ok(server_time_if_available(engine).await)
    }

    pub(super) async fn append(&mut self, batch: &AppendBatch) -> Result<Appended> {
        match self {
            Self::Handle(store, handle, _) => store.append(H::handle(handle), batch).await,
            Self::Alone(store) => store.parts().outbox.append_alone(batch).await,
            Self::Elsewhere => Err(elsewhere()),
        }
    }
}

/// A store that has no free connection, or fails, does not hold up the publish, which then relies on the last reading.
fn server_time_if_available(engine: &Engine) -> BoxFuture<'_, Option<Timestamp>> {
    Box::pin(async {
        let query = engine.store.outbox().server_time();
        engine.clock.timeout(CLOCK_TIMEOUT, query).await?.ok()?
    })
}

pub(super) fn elsewhere() -> Error {
    Error::configuration(
        "this transaction belongs to another database: publish through the bus whose store opened it",
    )
}
