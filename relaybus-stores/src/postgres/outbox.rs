//! The calls of dispatchers, and of publishers without a transaction.

use std::sync::Arc;

use futures_util::TryFutureExt;
use relaybus::clock::Timestamp;
use relaybus::store::operate::Answer;
use relaybus::store::timers::{StoredTimer, TimerQuery};
use relaybus::store::{
    AppendBatch, Appended, Lease, LeaseState, Outbox, SessionRequest, Settled, Settlement,
    StoreSession, Turn, TurnRequest, WakeUp, WatchGuard,
};

use super::append::Publisher;
use super::db::Db;
use super::dispatch::Sessions;
use super::dispatch::lease::session::PostgresSession;
use super::error::with_address;
use super::lifecycle::Lifecycle;

pub(super) struct StoreOutbox {
    db: Arc<Db>,
    publisher: Arc<Publisher>,
    sessions: Arc<Sessions>,
    lifecycle: Arc<Lifecycle>,
}

impl StoreOutbox {
    pub(super) fn new(
        db: Arc<Db>,
        publisher: Arc<Publisher>,
        sessions: Arc<Sessions>,
        lifecycle: Arc<Lifecycle>,
    ) -> Self {
        Self {
            db,
            publisher,
            sessions,
            lifecycle,
        }
    }
}

impl Outbox for StoreOutbox {
    fn append_alone<'a>(&'a self, batch: &'a AppendBatch) -> Answer<'a, Appended> {
        self.db
            .connections
            .answer(self.publisher.append_alone(batch))
    }

    fn open_session<'a>(
        &'a self,
        request: &'a SessionRequest,
    ) -> Answer<'a, Box<dyn StoreSession>> {
        self.db.connections.answer(async move {
            let session = self.lifecycle.open_session(request).await?;
            let sessions = Arc::clone(&self.sessions);
            Ok(Box::new(OpenSession {
                db: Arc::clone(&self.db),
                lifecycle: Arc::clone(&self.lifecycle),
                sessions,
                session,
            }) as Box<dyn StoreSession>)
        })
    }

    fn inspect<'a>(&'a self, lease: &'a Lease) -> Answer<'a, LeaseState> {
        self.db.connections.answer(self.sessions.inspect(lease))
    }

    fn list_timers<'a>(&'a self, query: &'a TimerQuery) -> Answer<'a, Vec<StoredTimer>> {
        self.db
            .connections
            .answer(self.publisher.list_timers(query))
    }

    fn server_time(&self) -> Answer<'_, Option<Timestamp>> {
        self.db
            .connections
            .answer(self.sessions.server_time().map_ok(Some))
    }

    fn watch(&self, wake: WakeUp) -> Answer<'_, Option<WatchGuard>> {
        Box::pin(async move { Ok(Some(super::wakeups::watch(&self.db.wakeups, wake).await?)) })
    }
}

/// One dispatcher's session, with the parts that run it.
struct OpenSession {
    session: PostgresSession,
    db: Arc<Db>,
    lifecycle: Arc<Lifecycle>,
    sessions: Arc<Sessions>,
}

impl StoreSession for OpenSession {
    fn turn<'a>(&'a mut self, request: &'a TurnRequest<'a>) -> Answer<'a, Turn> {
        let (sessions, session) = (&self.sessions, &mut self.session);
        self.db.connections.answer(async {
            if self.lifecycle.is_supplied_pool_closed() {
                return Box::pin(self.lifecycle.turn_while_closing(session, request)).await;
            }
            let turn = sessions.turn(session, request).await;
            sessions.unless_lost(session, turn)
        })
    }

    fn settle<'a>(
        &'a mut self,
        settlements: &'a [Settlement],
        now: Timestamp,
    ) -> Answer<'a, Vec<Settled>> {
        let (sessions, session) = (&self.sessions, &mut self.session);
        self.db.connections.answer(async move {
            let settled = sessions.settle(session, settlements, now).await;
            sessions.unless_lost(session, settled)
        })
    }

    fn close(self: Box<Self>, now: Timestamp) -> Answer<'static, ()> {
        Box::pin(async move {
            let closed = self.sessions.close_session(self.session, now).await;
            closed.map_err(|error| with_address(error, self.db.connections.address()))
        })
    }
}
