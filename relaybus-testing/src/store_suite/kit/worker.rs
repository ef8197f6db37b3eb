//! A simulated worker, which makes the same store calls as the bus's dispatcher.

use std::sync::Arc;

use relaybus::store::{
    AfterCrash, ClaimRequest, Claimed, Completed, HandlerSlots, Lease, Run, RunPart,
    SessionRequest, Settled, Settlement, StoreSession, Turn, TurnRequest, Verdict,
};
use relaybus::{Result, clock::Timestamp, registry::HandlerId, store::EventStore};

use super::{LEASE, LOOKS, handler, ids};

/// A simulated worker for store tests. Like the bus's dispatcher, it opens a session with the store and then calls
/// `turn` (one dispatch cycle) to claim and complete deliveries. Each time it claims, it also renews its lease and
/// checks for crashed workers.
pub struct Worker<S: EventStore> {
    store: Arc<S>,
    session: Box<dyn StoreSession>,
    slots: Vec<HandlerSlots>,
    bytes: usize,
    finished: Vec<Lease>,
    taken_over: usize,
}

impl<S: EventStore> Worker<S> {
    /// Starts a simulated worker for these handlers, by opening a session with `store`.
    pub async fn open(store: &Arc<S>, handlers: &[&str], now: Timestamp) -> Self {
        Self::open_with(store, handlers, AfterCrash::default(), now).await
    }

    /// Starts a simulated worker, like [`Worker::open`]. `after_crash` sets the retry delay for deliveries that this
    /// worker takes over from crashed workers.
    pub async fn open_with(
        store: &Arc<S>,
        handlers: &[&str],
        after_crash: AfterCrash,
        now: Timestamp,
    ) -> Self {
        Self::open_as(store, handlers, now, |request| {
            request.after_crash(after_crash)
        })
        .await
    }

    /// Starts a simulated worker, like [`Worker::open`], whose dead letters park their keys.
    pub async fn open_parking(store: &Arc<S>, handlers: &[&str], now: Timestamp) -> Self {
        let parking = |mut request: SessionRequest| {
            request.parking = request.handlers.clone();
            request
        };
        Self::open_as(store, handlers, now, parking).await
    }

    /// Starts a simulated worker, like [`Worker::open`], that claims these handlers' deliveries through queues.
    pub async fn open_scheduled(store: &Arc<S>, handlers: &[&str], now: Timestamp) -> Self {
        let scheduled = |mut request: SessionRequest| {
            request.scheduled = request.handlers.clone();
            request
        };
        Self::open_as(store, handlers, now, scheduled).await
    }

    async fn open_as(
        store: &Arc<S>,
        handlers: &[&str],
        now: Timestamp,
        adjust: impl FnOnce(SessionRequest) -> SessionRequest,
    ) -> Self {
        let ids: Vec<HandlerId> = handlers.iter().map(|name| handler(name)).collect();
        let owner = format!("worker-{:032x}", fastrand::u128(..));
        let request = adjust(SessionRequest::new(owner, ids.clone(), LEASE, now));
        let session = store
            .parts()
            .outbox
            .open_session(&request)
            .await
            .expect("open a session");
        let slots = ids
            .into_iter()
            .map(|id| HandlerSlots::new(id, usize::MAX))
            .collect();
        Self {
            store: Arc::clone(store),
            session,
            slots,
            bytes: usize::MAX,
            finished: Vec::new(),
            taken_over: 0,
        }
    }

    /// Returns the worker's store.
    #[must_use]
    pub fn store(&self) -> &Arc<S> {
        &self.store
    }

    /// Makes the worker claim at most `limit` batches of deliveries per call for the handler `handler_name`. The
    /// deliveries in one batch share an ordering key. By default, a handler has no limit of its own.
    #[must_use]
    pub fn slots(mut self, handler_name: &str, limit: usize) -> Self {
        for slot in &mut self.slots {
            if slot.handler == *handler_name {
                slot.limit = limit;
            }
        }
        self
    }

    /// Limits the total size of the deliveries that the worker claims in one call. The store stops adding deliveries
    /// once their total size reaches `bytes`, so the last one can exceed the limit.
    #[must_use]
    pub fn bytes(mut self, bytes: usize) -> Self {
        self.bytes = bytes;
        self
    }

    /// Returns the number of crashed workers' sessions that this worker has taken over.
    #[must_use]
    pub fn taken_over(&self) -> usize {
        self.taken_over
    }

    /// Tells the simulated worker that the delivery with this lease has already finished, for example because a
    /// handler's transaction completed it. The worker reports this to the store the next time it polls for deliveries.
    pub fn finish(&mut self, lease: &Lease) {
        self.finished.push(lease.clone());
    }

    /// Calls the store's `turn` method (one dispatch cycle) with `request`, unchanged.
    pub async fn send(&mut self, request: &TurnRequest<'_>) -> Result<Turn> {
        self.session.turn(request).await
    }

    /// Returns the worker's store session, so that a test can call store methods that the worker does not wrap.
    pub fn session(&mut self) -> &mut dyn StoreSession {
        &mut *self.session
    }

    /// Runs one dispatch cycle. It renews the worker's lease, checks for crashed workers and completes the deliveries
    /// in `completed`. It also claims at most `limit` batches. Each batch has at most `run_length` deliveries, which
    /// share an ordering key.
    pub async fn turn(
        &mut self,
        completed: &[Completed],
        limit: usize,
        run_length: usize,
        now: Timestamp,
    ) -> Result<Turn> {
        let mut request = TurnRequest::new(now).completing(completed);
        request.renew = Some(now.after(LEASE));
        request.sweep = true;
        request.finished = &self.finished;
        request.claim = Some(ClaimRequest::new(&self.slots, limit, run_length).bytes(self.bytes));
        let turn = self.session.turn(&request).await?;
        self.finished.clear();
        self.taken_over += turn.taken_over;
        assert_eq!(
            turn.completed.len(),
            completed.len(),
            "one answer for each completion"
        );
        check_claim(&turn, &self.slots, limit, run_length);
        check_bytes(&turn, self.bytes);
        Ok(turn)
    }

    /// Claims at most `limit` batches. Each batch has at most `run_length` deliveries, which share an ordering key.
    /// Polls the store until it returns at least one batch, or gives up after [`LOOKS`] empty polls.
    pub async fn claim_runs(
        &mut self,
        limit: usize,
        run_length: usize,
        now: Timestamp,
    ) -> Vec<Run> {
        for _ in 0..LOOKS {
            let turn = self
                .turn(&[], limit, run_length, now)
                .await
                .expect("a turn");
            if !turn.runs.is_empty() {
                return turn.runs;
            }
        }
        Vec::new()
    }

    /// Claims at most `limit` deliveries, and at most one per handler and ordering key. Polls the store until it
    /// returns at least one delivery, or gives up after [`LOOKS`] empty polls.
    pub async fn claim(&mut self, limit: usize, now: Timestamp) -> Vec<Claimed> {
        self.claim_runs(limit, 1, now)
            .await
            .into_iter()
            .flat_map(|run| run.deliveries)
            .collect()
    }

    /// Claims exactly `wanted` deliveries. Fails the test if the store returns nothing for [`LOOKS`] consecutive polls
    /// before that number is reached.
    pub async fn claim_all(&mut self, wanted: usize, now: Timestamp) -> Vec<Claimed> {
        let mut claimed = Vec::new();
        while claimed.len() < wanted {
            let more = self.claim(wanted - claimed.len(), now).await;
            if more.is_empty() {
                break;
            }
            claimed.extend(more);
        }
        assert_eq!(claimed.len(), wanted, "claimed {:?}", ids(&claimed));
        claimed
    }

    /// Claims one delivery, and asserts that it belongs to the event `event_id`.
    pub async fn claim_event(&mut self, event_id: &str, now: Timestamp) -> Claimed {
        let mut claimed = self.claim(1, now).await;
        assert_eq!(ids(&claimed), [event_id], "the next delivery");
        claimed.remove(0)
    }

    /// Claims one batch (a run) of at most `run_length` deliveries with the same ordering key, and asserts that it
    /// consists of the events `event_ids`.
    pub async fn claim_run(
        &mut self,
        run_length: usize,
        event_ids: &[&str],
        now: Timestamp,
    ) -> Vec<Claimed> {
        let mut runs = self.claim_runs(1, run_length, now).await;
        assert_eq!(runs.len(), 1, "one run");
        let run = runs.remove(0).deliveries.into_vec();
        assert_eq!(ids(&run), event_ids, "the run");
        run
    }

    /// Asserts that the worker cannot claim any delivery, by polling the store [`LOOKS`] times.
    pub async fn expect_nothing(&mut self, now: Timestamp) {
        let found = self.claim_runs(100, 1, now).await;
        let found: Vec<Claimed> = found.into_iter().flat_map(|run| run.deliveries).collect();
        assert!(
            found.is_empty(),
            "nothing may be handed out, got {:?}",
            ids(&found)
        );
    }

    /// Completes a claimed delivery. If the worker claimed it in a batch with later deliveries of the same ordering
    /// key, the worker gives up the rest of that batch.
    pub async fn complete(&mut self, claimed: &Claimed, now: Timestamp) -> Settled {
        self.complete_part(&claimed.lease, RunPart::Last, now).await
    }

    /// Completes one delivery from a claimed batch of deliveries with the same ordering key. `part` says whether the
    /// worker continues with the rest of the batch.
    pub async fn complete_part(&mut self, lease: &Lease, part: RunPart, now: Timestamp) -> Settled {
        self.complete_many(&[Completed::new(lease.clone(), part)], now)
            .await[0]
    }

    /// Completes several deliveries in one store call, without claiming new ones.
    pub async fn complete_many(&mut self, completed: &[Completed], now: Timestamp) -> Vec<Settled> {
        let mut request = TurnRequest::new(now).completing(completed);
        request.renew = Some(now.after(LEASE));
        request.finished = &self.finished;
        let turn = self.session.turn(&request).await.expect("a turn");
        self.finished.clear();
        assert!(
            turn.runs.is_empty(),
            "a turn without a claim hands out nothing"
        );
        assert_eq!(
            turn.completed.len(),
            completed.len(),
            "one answer for each completion"
        );
        turn.completed
    }

    /// Records `verdict` as the outcome of one claimed delivery, for example to retry it later or to dead-letter it.
    pub async fn settle(&mut self, lease: &Lease, verdict: Verdict, now: Timestamp) -> Settled {
        self.settle_many(&[Settlement::new(lease.clone(), verdict)], now)
            .await[0]
    }

    /// Records the outcomes of several claimed deliveries in one store call, and returns one result for each.
    pub async fn settle_many(
        &mut self,
        settlements: &[Settlement],
        now: Timestamp,
    ) -> Vec<Settled> {
        let answers = self.session.settle(settlements, now).await.expect("settle");
        assert_eq!(
            answers.len(),
            settlements.len(),
            "one answer for each settlement"
        );
        answers
    }

    /// Claims and completes deliveries until the store returns nothing for [`LOOKS`] consecutive polls. Returns the
    /// completed deliveries in order.
    pub async fn drain(&mut self, now: Timestamp) -> Vec<Claimed> {
        let mut done: Vec<Claimed> = Vec::new();
        let mut finished: Vec<Completed> = Vec::new();
        let mut idle = 0;
        while idle < LOOKS {
            let turn = self.turn(&finished, 50, 1, now).await.expect("a turn");
            for (answer, completion) in turn.completed.iter().zip(&finished) {
                assert_eq!(
                    *answer,
                    Settled::Applied,
                    "completing {}",
                    completion.lease.delivery_id()
                );
            }
            idle = if turn.runs.is_empty() { idle + 1 } else { 0 };
            let claimed: Vec<Claimed> = turn
                .runs
                .into_iter()
                .flat_map(|run| run.deliveries)
                .collect();
            finished = claimed
                .iter()
                .map(|claimed| Completed::new(claimed.lease.clone(), RunPart::Last))
                .collect();
            done.extend(claimed);
        }
        done
    }

    /// Simulates a crash of the worker's process, by dropping the worker without closing its store session.
    pub fn crash(self) {}

    /// Shuts the worker down gracefully, by closing its store session.
    pub async fn close(self, now: Timestamp) {
        self.session.close(now).await.expect("close a session");
    }
}

/// Without its last delivery a claim has fewer bytes than it may have. Which one came last is not
/// told, so it is the largest here; small ones need not count.
fn check_bytes(turn: &Turn, most: usize) {
    let claimed = turn.runs.iter().flat_map(|run| &run.deliveries);
    let sizes: Vec<usize> = claimed
        .map(Claimed::bytes)
        .filter(|&bytes| bytes > 4_096)
        .collect();
    let others = sizes.iter().sum::<usize>() - sizes.iter().max().copied().unwrap_or(0);
    assert!(
        others < most,
        "{sizes:?} bytes in one claim, which may have {most}"
    );
}

/// What every claim keeps: its bounds, and runs that are one handler's and one key's.
fn check_claim(turn: &Turn, slots: &[HandlerSlots], limit: usize, run_length: usize) {
    assert!(
        turn.runs.len() <= limit,
        "{} runs for a limit of {limit}",
        turn.runs.len()
    );
    for run in &turn.runs {
        let first = run.deliveries.first().expect("a run is never empty");
        assert!(
            run.deliveries.len() <= run_length,
            "a run of {} for {run_length}",
            run.deliveries.len()
        );
        assert!(
            first.lease.key.is_some() || run.deliveries.len() == 1,
            "an unkeyed run has one delivery"
        );
        for claimed in &run.deliveries {
            let lease = &claimed.lease;
            assert_eq!(
                (&lease.handler, &lease.key),
                (&first.lease.handler, &first.lease.key),
                "one run, one key"
            );
            assert_eq!(claimed.event.id, lease.event_id, "lease and event");
            // Outside of the order of its key a delivery has none.
            assert!(
                lease.key.is_none() || lease.key == claimed.event.key,
                "the key of {}",
                claimed.event.id
            );
        }
    }
    for run in &turn.runs {
        let name = &run.deliveries[0].lease.handler;
        let slot = slots.iter().find(|slot| slot.handler == *name);
        let slot = slot
            .unwrap_or_else(|| panic!("a claim for {slots:?} handed out a delivery of `{name}`"));
        let runs = turn
            .runs
            .iter()
            .filter(|run| run.deliveries[0].lease.handler == *name)
            .count();
        assert!(
            runs <= slot.limit,
            "{runs} runs of `{name}` for {} slots",
            slot.limit
        );
    }
}
