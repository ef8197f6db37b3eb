//! The calls of dispatchers, and of publishers without a transaction.

use std::sync::Arc;

use relaybus::clock::Timestamp;
use relaybus::store::operate::Answer;
use relaybus::store::timers::{StoredTimer, TimerQuery};
use relaybus::store::{
    AppendBatch, Appended, Lease, LeaseState, Outbox, SessionRequest, Settled, Settlement,
    StoreSession, Turn, TurnRequest, WakeUp, WatchGuard,
};

use super::Assembly;
use super::dispatch::Sessions;
use super::dispatch::lease::session::MongoSession;

impl Outbox for Assembly {
    fn append_alone<'a>(&'a self, batch: &'a AppendBatch) -> Answer<'a, Appended> {
        Box::pin(self.publisher.append_alone(batch))
    }

    fn open_session<'a>(
        &'a self,
        request: &'a SessionRequest,
    ) -> Answer<'a, Box<dyn StoreSession>> {
        Box::pin(async move {
            let session = self.sessions.open_session(request).await?;
            let sessions = Arc::clone(&self.sessions);
            Ok(Box::new(OpenSession { sessions, session }) as Box<dyn StoreSession>)
        })
    }

    fn inspect<'a>(&'a self, lease: &'a Lease) -> Answer<'a, LeaseState> {
        Box::pin(self.sessions.inspect(lease))
    }

    fn list_timers<'a>(&'a self, query: &'a TimerQuery) -> Answer<'a, Vec<StoredTimer>> {
        Box::pin(self.publisher.list_timers(query))
    }

    fn server_time(&self) -> Answer<'_, Option<Timestamp>> {
        Box::pin(async move { self.db.connections.hello().await.map(Some) })
    }

    fn watch(&self, wake: WakeUp) -> Answer<'_, Option<WatchGuard>> {
        Box::pin(async move {
            let connections = self
                .db
                .options
                .change_streams
                .then_some(&self.db.connections);
            Ok(Some(self.db.wakeups.watch(connections, wake).await))
        })
    }
}

/// One dispatcher's session, with the parts that run it.
struct OpenSession {
    session: MongoSession,
    sessions: Arc<Sessions>,
}

impl StoreSession for OpenSession {
    fn turn<'a>(&'a mut self, request: &'a TurnRequest<'a>) -> Answer<'a, Turn> {
        Box::pin(async move {
            let turn = self.sessions.turn(&mut self.session, request).await;
            self.sessions.track_session_loss(&self.session, turn)
        })
    }

    fn settle<'a>(
        &'a mut self,
        settlements: &'a [Settlement],
        now: Timestamp,
    ) -> Answer<'a, Vec<Settled>> {
        Box::pin(self.sessions.settle(&mut self.session, settlements, now))
    }

    fn close(self: Box<Self>, _now: Timestamp) -> Answer<'static, ()> {
        Box::pin(async move { self.sessions.close_session(self.session).await })
    }
}
