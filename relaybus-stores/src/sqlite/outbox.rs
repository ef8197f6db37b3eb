//! The calls of dispatchers, and of publishers without a transaction.

use std::sync::Arc;

use relaybus::clock::Timestamp;
use relaybus::store::operate::Answer;
use relaybus::store::timers::{StoredTimer, TimerFound, TimerQuery, TimerWrite};
use relaybus::store::{
    AppendBatch, Appended, Lease, LeaseState, Outbox, SessionRequest, Settled, Settlement,
    StoreSession, StoreTransaction, TransactionOptions, Turn, TurnRequest, WakeUp, WatchGuard,
};

use super::Assembly;
use super::append::MAX_EVENT_BYTES;
use super::dispatch::Sessions;
use super::dispatch::lease::session::SqliteSession;

impl Outbox for Assembly {
    fn append_alone<'a>(&'a self, batch: &'a AppendBatch) -> Answer<'a, Appended> {
        Box::pin(async move {
            batch.refuse_larger(MAX_EVENT_BYTES)?;
            if batch.events.is_empty() {
                return Ok(Appended::default());
            }
            self.db.connections.recheck_file()?;
            if !super::append::needs_savepoint(batch) {
                let events = i64::try_from(batch.events.len()).unwrap_or(i64::MAX);
                let commit = self.db.wakeups.own_commits().storing(events);
                if let Some(appended) = self.publisher.append_shared(batch).await? {
                    commit.stored(&appended);
                    if super::wakeups::foreign_commits::is_due(batch, &appended) {
                        self.db.wakeups.watchers().wake();
                    }
                    return Ok(appended);
                }
            }
            let mut transaction = self
                .transactions
                .begin(&TransactionOptions::default())
                .await?;
            let appended = self.publisher.append_in(&mut transaction, batch).await?;
            self.db.wakeups.own_commits().wrote(batch, &appended);
            transaction.commit().await?;
            Ok(appended)
        })
    }

    fn put_timer_alone<'a>(&'a self, timer: &'a TimerWrite<'a>) -> Answer<'a, Option<TimerFound>> {
        Box::pin(self.publisher.put_timer_alone(timer))
    }

    fn open_session<'a>(
        &'a self,
        request: &'a SessionRequest,
    ) -> Answer<'a, Box<dyn StoreSession>> {
        Box::pin(async move {
            self.db.connections.recheck_file()?;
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

    fn watch(&self, wake: WakeUp) -> Answer<'_, Option<WatchGuard>> {
        Box::pin(async move { Ok(Some(self.db.wakeups.watch(&self.db.sql, wake).await)) })
    }
}

/// One dispatcher's session, with the parts that run it.
struct OpenSession {
    session: SqliteSession,
    sessions: Arc<Sessions>,
}

impl StoreSession for OpenSession {
    fn turn<'a>(&'a mut self, request: &'a TurnRequest<'a>) -> Answer<'a, Turn> {
        Box::pin(self.sessions.turn(&mut self.session, request))
    }

    fn settle<'a>(
        &'a mut self,
        settlements: &'a [Settlement],
        now: Timestamp,
    ) -> Answer<'a, Vec<Settled>> {
        Box::pin(self.sessions.settle(&mut self.session, settlements, now))
    }

    fn close(self: Box<Self>, now: Timestamp) -> Answer<'static, ()> {
        Box::pin(async move { self.sessions.close_session(self.session, now).await })
    }
}
