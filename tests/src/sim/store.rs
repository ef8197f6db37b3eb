//! The store of one simulated process: the shared in-memory store behind a connection with random faults.
//!
//! The model learns of a statement when it takes effect, even if the response is lost. If a claim's response is lost,
//! its deliveries are released before the session's next statement, as the store contract requires.

use std::ops::Range;
use std::sync::Arc;

use relaybus::event::{EventId, RawPayload};
use relaybus::store::operate::{
    AdminStore, Answer, Change, Page, Record, Report, ReportKind, Step,
};
use relaybus::store::timers::{StoredTimer, TimerFound, TimerQuery, TimerWrite};
use relaybus::store::{
    AppendBatch, Appended, Backend, Capabilities, Completed, DeliveryId, EraseRequest, EventStore,
    Interceptor, Lease, LeaseState, Outbox, Part, Parts, PurgeRequest, Purged, Requeued,
    RetentionStore, SessionRequest, Settled, Settlement, StoreSession, TransactionOptions, Turn,
    TurnRequest, TypeRef, Verdict, WakeUp, WatchGuard,
};
use relaybus::{MemoryStore, Result, clock::Timestamp};

use super::Mutation;
use super::fault::Fate;
use super::model::{Session, name_of};
use super::plan::Sickness;
use super::process::Process;
use super::transaction::{SimTransaction, Simulated};

/// One process's connection to the shared store.
pub(crate) struct SimStore {
    link: Link,
    parts: Parts,
}

impl std::ops::Deref for SimStore {
    type Target = Link;

    fn deref(&self) -> &Link {
        &self.link
    }
}

/// The parts of a [`SimStore`].
#[derive(Clone)]
pub(crate) struct Link {
    pub(super) inner: MemoryStore,
    pub(super) process: Arc<Process>,
}

/// A session, with the claims whose response was lost.
struct SimSession {
    inner: Box<dyn StoreSession>,
    number: usize,
    unanswered: Vec<Lease>,
}

struct OpenSession(Link, SimSession);

impl SimStore {
    pub(crate) fn of(process: &Arc<Process>) -> Self {
        let link = Link {
            inner: process.world.store.clone(),
            process: process.clone(),
        };
        let shared = Arc::new(link.clone());
        let mut parts: Parts = link.inner.parts().intercepted(shared.clone());
        (parts.outbox, parts.retention, parts.subscriptions) =
            (shared.clone(), shared.clone(), shared);
        Self { link, parts }
    }
}

impl Link {
    fn say(&self, what: std::fmt::Arguments<'_>) {
        self.process.say(what);
    }

    fn mutation(&self) -> Mutation {
        self.process.world.mutation
    }

    /// Releases the deliveries of a claim whose response was lost.
    async fn recover(&self, session: &mut SimSession, now: Timestamp) -> Result<()> {
        let unknown: Vec<Settlement> = session
            .unanswered
            .drain(..)
            .map(|lease| Settlement::new(lease, Verdict::Release))
            .collect();
        if unknown.is_empty() {
            return Ok(());
        }
        // Release in reverse order, because releasing a delivery also releases the rest of its run.
        for settlement in unknown.into_iter().rev() {
            let answers = session
                .inner
                .settle(std::slice::from_ref(&settlement), now)
                .await?;
            if answers == [Settled::Applied] {
                let name = name_of(&settlement.lease);
                self.process.world.model(|model| model.release(&name, 0));
                self.say(format_args!(
                    "gives back {}, claimed without an answer",
                    settlement.lease.delivery_id()
                ));
            }
        }
        Ok(())
    }

    async fn turn_now(&self, session: &mut SimSession, request: &TurnRequest<'_>) -> Result<Turn> {
        self.recover(session, request.now).await?;
        let mut request = request.clone();
        let number = session.number;
        let completed = request.completed;
        match self.mutation() {
            Mutation::DropCompletions => request.completed = &[],
            Mutation::ForgetRenewals => request.renew = None,
            Mutation::StealEarly if request.sweep => {
                // Sweep with a time in the future, so that live leases appear expired.
                let mut early = TurnRequest::new(request.now);
                early.monotonic = request.monotonic.after(std::time::Duration::from_secs(60));
                early.sweep = true;
                session.inner.turn(&early).await?;
            }
            _ => {}
        }
        let turn = session.inner.turn(&request).await;
        let mut turn = match turn {
            Ok(turn) => turn,
            Err(error) => {
                self.say(format_args!(
                    "turn: session {number} is lost ({})",
                    error.code()
                ));
                return Err(error);
            }
        };
        if self.mutation() == Mutation::DropCompletions {
            turn.completed = completed.iter().map(|_| Settled::Applied).collect();
        }
        if self.mutation() == Mutation::ClaimWithoutOrder {
            turn.runs = turn
                .runs
                .into_iter()
                .flat_map(|run| run.deliveries)
                .map(relaybus::store::Run::single)
                .collect();
        }
        self.record_turn(session, &request, completed, &turn);
        let world = &self.process.world;
        if world.plan.sickness_of(self.process.slot) == Some(Sickness::Outdated)
            && !world.is_healed()
        {
            for claimed in turn
                .runs
                .iter_mut()
                .flat_map(|run| run.deliveries.iter_mut())
            {
                // No handler can decode a number. A string could pass for a sealed payload.
                Arc::make_mut(&mut claimed.event).payload = RawPayload::stored("0");
            }
        }
        Ok(turn)
    }

    fn record_turn(
        &self,
        session: &mut SimSession,
        request: &TurnRequest<'_>,
        completed: &[Completed],
        turn: &Turn,
    ) {
        let number = session.number;
        let process = &self.process;
        for (done, answer) in completed.iter().zip(&turn.completed) {
            self.say(format_args!(
                "completes {} -> {answer:?}",
                label(&done.lease)
            ));
            if *answer == Settled::Applied {
                process.world.model(|model| {
                    model.completed(Some(number), &done.lease, done.part, &process.name)
                });
            }
        }
        if let Some(expires_at) = request.renew {
            self.say(format_args!("renews session {number}"));
            process.world.model(|model| {
                let session = &mut model.sessions[number];
                session.expires_at = session.expires_at.max(expires_at);
            });
        }
        if turn.taken_over > 0 {
            self.say(format_args!("takes over {} sessions", turn.taken_over));
            process
                .world
                .model(|model| model.took_over(number, process.slot, request.monotonic));
        }
        for run in &turn.runs {
            let names: Vec<String> = run
                .deliveries
                .iter()
                .map(|claimed| label(&claimed.lease))
                .collect();
            self.say(format_args!("claims {}", names.join(", ")));
            for (place, claimed) in run.deliveries.iter().enumerate() {
                process
                    .world
                    .model(|model| model.claimed(number, place, claimed));
                session.unanswered.push(claimed.lease.clone());
            }
        }
    }

    pub(super) async fn send<T>(
        &self,
        what: &str,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let fate = self.process.send(what).await?;
        self.answer(what, fate, work.await).await
    }

    async fn answer<T>(&self, what: &str, fate: Fate, answer: Result<T>) -> Result<T> {
        self.process.receive(what, fate).await?;
        answer
    }

    async fn settle_now(
        &self,
        session: &mut SimSession,
        settlements: &[Settlement],
        now: Timestamp,
    ) -> Result<Vec<Settled>> {
        self.recover(session, now).await?;
        let mut sent = settlements.to_vec();
        match self.mutation() {
            Mutation::DropSettlements => sent.clear(),
            Mutation::CountNothing => sent.iter_mut().for_each(|settlement| {
                if matches!(settlement.verdict, Verdict::Reschedule { .. }) {
                    settlement.verdict = Verdict::Release;
                }
            }),
            _ => {}
        }
        let mut answers = session.inner.settle(&sent, now).await?;
        answers.resize(settlements.len(), Settled::Applied);
        for (settlement, answer) in settlements.iter().zip(&answers) {
            let verdict = match &settlement.verdict {
                Verdict::Reschedule { due_at, .. } => format!("reschedules to {due_at}"),
                Verdict::Postpone { due_at, .. } => format!("postpones to {due_at}"),
                Verdict::DeadLetter { .. } => "dead-letters".to_owned(),
                Verdict::Release => "releases".to_owned(),
                Verdict::Join { .. } => "joins".to_owned(),
            };
            let (lease, rest) = (label(&settlement.lease), settlement.rest.len());
            self.say(format_args!(
                "{verdict} {lease} with {rest} behind it -> {answer:?}"
            ));
            let process = &self.process.name;
            self.process
                .world
                .model(|model| model.settled(session.number, settlement, *answer, process));
        }
        Ok(answers)
    }
}

fn label(lease: &Lease) -> String {
    let key = lease
        .key
        .as_ref()
        .map(|key| format!("[{}]", key.as_str()))
        .unwrap_or_default();
    format!(
        "{}{key}#{} ({})",
        lease.handler, lease.event_id, lease.token
    )
}

impl EventStore for SimStore {
    type Family = Simulated;
    type Transaction = SimTransaction;

    fn parts(&self) -> &Parts {
        &self.parts
    }

    async fn begin(&self, options: &TransactionOptions) -> Result<SimTransaction> {
        let fate = self.process.send("begin").await?;
        let inner = self.inner.begin(options).await?;
        let transaction = SimTransaction {
            inner,
            process: self.process.clone(),
            events: Vec::new(),
            completed: Vec::new(),
            timers: self.process.new_timer_writes(),
            name: self.process.open_transaction(),
        };
        self.answer("begin", fate, Ok(transaction)).await
    }

    async fn append<'c>(
        &'c self,
        transaction: &'c mut SimTransaction,
        batch: &AppendBatch,
    ) -> Result<Appended> {
        let fate = self.process.send("append").await?;
        let answer = self.inner.append(&mut transaction.inner, batch).await;
        if answer.is_ok() {
            transaction.events.extend(batch.events.iter().cloned());
        }
        self.answer("append", fate, answer).await
    }

    async fn put_timer<'c>(
        &'c self,
        transaction: &'c mut SimTransaction,
        timer: &'c TimerWrite<'c>,
    ) -> Result<TimerFound> {
        self.send("put timer", transaction.timers.put(&self.process, timer))
            .await
    }

    async fn take_timers<'c>(
        &'c self,
        transaction: &'c mut SimTransaction,
        names: &'c [&'c str],
        now: Timestamp,
    ) -> Result<Vec<StoredTimer>> {
        self.send(
            "take timers",
            transaction.timers.take_due(&self.process, names, now),
        )
        .await
    }

    async fn complete_in(
        &self,
        transaction: &mut SimTransaction,
        completed: &Completed,
        now: Timestamp,
    ) -> Result<Settled> {
        let fate = self.process.send("complete in transaction").await?;
        let answer = match self.mutation() {
            Mutation::UnfencedTransactions => Ok(Settled::Applied),
            _ => {
                self.inner
                    .complete_in(&mut transaction.inner, completed, now)
                    .await
            }
        };
        if matches!(answer, Ok(Settled::Applied)) {
            transaction.completed.push(completed.clone());
        }
        self.answer("complete in transaction", fate, answer).await
    }
}

impl Interceptor for Link {
    async fn call<'a, T: Send + 'a>(
        &'a self,
        part: Part,
        name: &'static str,
        work: impl Future<Output = Result<T>> + Send + 'a,
    ) -> Result<T> {
        let fails = matches!(
            name,
            "list_deliveries" | "list_events" | "statistics" | "backlog"
        );
        if matches!(part, Part::Admin | Part::State) && !fails {
            return work.await;
        }
        self.send(name, work).await
    }

    async fn reports(
        &self,
        inner: &dyn AdminStore,
        kind: ReportKind,
        range: Range<Timestamp>,
        limit: usize,
    ) -> Result<Vec<Report>> {
        if self.mutation() == Mutation::HideWorkers && kind == ReportKind::Worker {
            return Ok(Vec::new());
        }
        inner.reports(kind, range, limit).await
    }

    fn name(&self, _: &dyn Backend) -> &'static str {
        "simulated"
    }

    fn capabilities(&self, inner: &dyn Backend) -> Capabilities {
        let mut capabilities = inner.capabilities();
        capabilities.several_processes = true;
        capabilities.reports_commits = self.process.world.plan.wakes == 100;
        capabilities
    }

    fn handles(&self, _: &dyn Backend) -> &'static [TypeRef] {
        const HANDLES: &[TypeRef] = &[TypeRef::of::<SimTransaction>()];
        HANDLES
    }

    fn force_close(&self, _: &dyn Backend) {
        self.say(format_args!("closes the store by force"));
    }

    async fn requeue(
        &self,
        _: &dyn AdminStore,
        ids: &[DeliveryId],
        now: Timestamp,
    ) -> Result<Vec<Requeued>> {
        let fate = self.process.send("requeue").await?;
        let answer = self.inner.parts().requeue(ids, now).await?;
        for (id, answer) in ids.iter().zip(&answer) {
            self.say(format_args!("requeues {id} -> {answer:?}"));
            if *answer == Requeued::Requeued {
                let name = (id.handler().to_string(), id.event_id().to_string());
                self.process.world.model(|model| model.requeued(&name));
            }
        }
        self.answer("requeue", fate, Ok(answer)).await
    }

    async fn step(&self, inner: &dyn AdminStore, step: &Step) -> Result<Record> {
        match &step.changes[..] {
            [
                (Change::Deliver(..) | Change::DiscardPending(_) | Change::EndPause(_), _),
                ..,
            ] => self.send("backfill", self.backfill(step)).await,
            _ => inner.step(step).await,
        }
    }
}

impl Outbox for Link {
    fn append_alone<'a>(&'a self, batch: &'a AppendBatch) -> Answer<'a, Appended> {
        Box::pin(async move {
            let fate = self.process.send("append alone").await?;
            let answer = match self.mutation() {
                Mutation::DropPublishes => Ok(Appended::default()),
                _ => self.inner.parts().outbox.append_alone(batch).await,
            };
            if answer.is_err() {
                return self.answer("append alone", fate, answer).await;
            }
            self.process
                .world
                .model(|model| model.appended(&batch.events));
            let ids: Vec<&str> = batch
                .events
                .iter()
                .map(|event| event.envelope.id.as_str())
                .collect();
            self.say(format_args!("PUBLISHED {ids:?} by itself"));
            self.answer("append alone", fate, answer).await
        })
    }

    fn open_session<'a>(
        &'a self,
        request: &'a SessionRequest,
    ) -> Answer<'a, Box<dyn StoreSession>> {
        Box::pin(async move {
            let fate = self.process.send("open session").await?;
            let mut request: SessionRequest = request.clone();
            if self.mutation() == Mutation::ForgetParking {
                request.parking = Default::default();
            }
            let inner = self.inner.parts().outbox.open_session(&request).await?;
            let process = self.process.name.clone();
            let number = self.process.world.model(|model| {
                let expires_at = request.monotonic.after(request.lease);
                model.sessions.push(Session {
                    process,
                    expires_at,
                    ended: None,
                });
                model.sessions.len() - 1
            });
            self.say(format_args!("opens session {number}"));
            self.answer(
                "open session",
                fate,
                Ok(Box::new(OpenSession(
                    self.clone(),
                    SimSession {
                        inner,
                        number,
                        unanswered: Vec::new(),
                    },
                )) as Box<dyn StoreSession>),
            )
            .await
        })
    }

    fn inspect<'a>(&'a self, lease: &'a Lease) -> Answer<'a, LeaseState> {
        Box::pin(async move {
            let fate = self.process.send("inspect").await?;
            let answer = self.inner.parts().outbox.inspect(lease).await;
            self.say(format_args!("inspects {} -> {answer:?}", label(lease)));
            self.answer("inspect", fate, answer).await
        })
    }

    fn watch(&self, wake: WakeUp) -> Answer<'_, Option<WatchGuard>> {
        Box::pin(async move {
            let fate = self.process.send("watch").await?;
            let process = self.process.clone();
            let wakes = process.world.plan.wakes;
            let heard = move || {
                if process.gate.is_open() && process.world.happens(wakes, 100) {
                    wake();
                }
            };
            let guard = self.inner.parts().outbox.watch(Arc::new(heard)).await;
            self.answer("watch", fate, guard).await
        })
    }

    fn list_timers<'a>(&'a self, query: &'a TimerQuery) -> Answer<'a, Vec<StoredTimer>> {
        Box::pin(self.send("list_timers", self.inner.parts().outbox.list_timers(query)))
    }
}

impl StoreSession for OpenSession {
    fn turn<'a>(&'a mut self, request: &'a TurnRequest<'a>) -> Answer<'a, Turn> {
        Box::pin(async move {
            let Self(store, session) = self;
            let fate = store.process.send("turn").await?;
            let answer = store.turn_now(session, request).await;
            let answer = store.answer("turn", fate, answer).await?;
            // The response has arrived, so the dispatcher is now responsible for these deliveries.
            session.unanswered.clear();
            Ok(answer)
        })
    }

    fn settle<'a>(
        &'a mut self,
        settlements: &'a [Settlement],
        now: Timestamp,
    ) -> Answer<'a, Vec<Settled>> {
        Box::pin(async move {
            let Self(store, session) = self;
            let fate = store.process.send("settle").await?;
            let answer = store.settle_now(session, settlements, now).await;
            store.answer("settle", fate, answer).await
        })
    }

    fn close(self: Box<Self>, now: Timestamp) -> Answer<'static, ()> {
        Box::pin(async move {
            let Self(store, session) = *self;
            let fate = store.process.send("close session").await?;
            let number = session.number;
            let answer = session.inner.close(now).await;
            store.process.world.model(|model| model.closed(number));
            store.say(format_args!("closes session {number}"));
            store.answer("close session", fate, answer).await
        })
    }
}

impl RetentionStore for Link {
    fn purge<'a>(&'a self, request: &'a PurgeRequest) -> Answer<'a, Purged> {
        Box::pin(self.send("purge", self.inner.parts().retention.purge(request)))
    }

    fn erase_payloads<'a>(&'a self, request: &'a EraseRequest<'a>) -> Answer<'a, u64> {
        Box::pin(async move {
            let erase = async {
                let count: u64 = self.inner.parts().retention.erase_payloads(request).await?;
                self.say(format_args!("erases {count} events"));
                self.process
                    .world
                    .model(|model| model.erased(request, count));
                Ok(count)
            };
            self.send("erase", erase).await
        })
    }

    fn unerased_events<'a>(&'a self, after: Option<&'a str>) -> Answer<'a, Page<EventId>> {
        Box::pin(self.send(
            "unerased_events",
            self.inner.parts().retention.unerased_events(after),
        ))
    }
}
