//! The calls of dispatchers, and of publishers without a transaction.

use futures_util::TryFutureExt;
use relaybus::Error;
use relaybus::clock::Timestamp;
use relaybus::store::operate::Answer;
use relaybus::store::timers::{StoredTimer, TimerQuery};
use relaybus::store::{
    AppendBatch, Appended, Lease, LeaseState, Outbox, SessionRequest, Settled, Settlement,
    StoreSession, Turn, TurnRequest, WakeUp, WatchGuard,
};

use super::Assembly;
use super::dispatch::lease::session::PostgresSession;
use super::error::with_address;

impl Outbox for Assembly {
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
            if self.is_supplied_pool_closed() {
            self.close_if_unused().await;
            return Err(Error::lifecycle(
                "the pool that was passed to `with_pool` is closed: stop the bus before you close the pool",
            ));
        }
let session = self.sessions.open_session(request).await?;
let store: Self = self.clone();
Ok(Box::new(OpenSession { session, store }) as Box<dyn StoreSession>)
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
    store: Assembly,
}

impl StoreSession for OpenSession {
    fn turn<'a>(&'a mut self, request: &'a TurnRequest<'a>) -> Answer<'a, Turn> {
        let (sessions, session) = (&self.store.sessions, &mut self.session);
        self.store.db.connections.answer(async {
            if self.store.is_supplied_pool_closed() {
                return Box::pin(self.store.turn_while_closing(session, request)).await;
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
        let (sessions, session) = (&self.store.sessions, &mut self.session);
        self.store.db.connections.answer(async move {
            let settled = sessions.settle(session, settlements, now).await;
            sessions.unless_lost(session, settled)
        })
    }

    fn close(mut self: Box<Self>, now: Timestamp) -> Answer<'static, ()> {
        Box::pin(async move {
            let Self { session, store } = &mut *self;
            let closed = store.sessions.end_session(session, now).await;
            closed.map_err(|error| with_address(error, store.db.connections.address()))
        })
    }
}
