//! A worker is taken over after missed heartbeats, but resumes before its lease expires. Until that expiry, the
//! deliveries of its non-transactional handlers stay *reserved* for it.

use std::sync::Arc;
use std::time::Duration;

use mongodb::bson::{Document, doc};
use relaybus::clock::{Clock, SystemClock, Timestamp};
use relaybus::store::{
    ClaimRequest, Completed, EventStore, HandlerSlots, Lease, RunPart, SessionRequest, Settled,
    Settlement, StoreSession, Turn, TurnRequest, Verdict,
};
use relaybus::{
    DispatcherOptions, Envelope, Error, Event, Handler, HandlerContext, RelayBus, Result,
};
use relaybus_stores::mongodb::MongoStore;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::kit::*;

/// A session that sends heartbeats and claims for the handler `plain`. `start` must be the real time, because the
/// server checks reservations against the server clock.
struct Beating {
    session: Box<dyn StoreSession>,
    start: Timestamp,
}

impl Beating {
    async fn open(store: &Arc<MongoStore>, owner: &str, start: Timestamp) -> Self {
        let mut request =
            SessionRequest::new(owner.to_owned(), vec![handler("plain")], LEASE, start);
        request.sweep_interval = Some(Duration::from_secs(1));
        let session: Box<dyn StoreSession> =
            store.parts().outbox.open_session(&request).await.unwrap();
        Self { session, start }
    }

    fn at(&self, second: u64) -> Timestamp {
        self.start.after(Duration::from_secs(second))
    }

    /// Runs a dispatch cycle that completes deliveries, renews the lease, sweeps and claims.
    async fn turn(&mut self, second: u64, completed: &[&Lease]) -> Result<Turn> {
        let slots: [HandlerSlots; 1] = [HandlerSlots::new(handler("plain"), 10)];
        let completed: Vec<Completed> = completed
            .iter()
            .map(|&lease| Completed::new(lease.clone(), RunPart::Continues))
            .collect();
        let mut request = TurnRequest::new(self.at(second)).completing(&completed);
        (request.sweep, request.claim) = (true, Some(ClaimRequest::new(&slots, 10, 10)));
        request.renew = Some(self.at(second).after(LEASE));
        self.session.turn(&request).await
    }

    /// Runs a dispatch cycle, and returns the claimed event ids with their attempt counts.
    async fn claim(&mut self, second: u64) -> Vec<(String, u32)> {
        let turn: Turn = self.turn(second, &[]).await.unwrap();
        let claimed = turn.runs.iter().flat_map(|run| &run.deliveries);
        claimed
            .map(|one| (one.lease.event_id.to_string(), one.attempts))
            .collect()
    }
}

/// Lets one worker claim the events `a`, `b` and `c`, and another take over at second 4. Returns the first worker, its
/// three leases, and the second worker.
async fn taken_over(place: &Place, start: Timestamp) -> (Beating, [Lease; 3], Beating) {
    let store: Arc<MongoStore> = place.store().await;
    append(
        &*store,
        ["a", "b", "c"].map(|id| event(id).key("k").to(&["plain"])),
        at(0),
    )
    .await;
    let mut paused = Beating::open(&store, "paused", start).await;
    let turn: Turn = paused.turn(0, &[]).await.unwrap();
    let run: [Lease; 3] = [0, 1, 2].map(|place| turn.runs[0].deliveries[place].lease.clone());
    let mut peer = Beating::open(&place.store().await, "peer", start).await;
    for second in 1..=4 {
        assert_eq!(peer.claim(second).await, []);
    }
    assert_eq!(count(&store, "relaybus_sessions").await, 1);
    (paused, run, peer)
}

/// If the worker crashes later, the crash counts as one attempt.
#[tokio::test]
async fn a_worker_that_resumes_after_a_takeover_can_extend_the_lease_on_its_run() {
    let place = Place::new();
    let (mut paused, [a, ..], mut peer) = taken_over(&place, SystemClock::default().now()).await;
    assert_eq!(
        paused.turn(6, &[&a]).await.unwrap().completed,
        [Settled::Applied]
    );
    assert_eq!(paused.claim(20).await, []);
    assert_eq!(peer.claim(32).await, []);
    // The worker dies while it handles `b`.
    assert_eq!(peer.claim(52).await, [("b".to_owned(), 1)]);
}

#[tokio::test]
async fn a_takeover_adds_no_attempt_if_the_old_worker_still_reports_a_result() {
    for attempts in [0, 1] {
        let place = Place::new();
        let (mut paused, [a, b, c], mut peer) =
            taken_over(&place, SystemClock::default().now()).await;
        let now: Timestamp = paused.at(5);
        let verdict: Verdict = if attempts == 0 {
            Verdict::Release
        } else {
            again(now)
        };
        let mut settlement = Settlement::new(a, verdict);
        settlement.rest = vec![b, c];
        let settled = paused.session.settle(&[settlement], now).await;
        assert_eq!(settled.unwrap(), [Settled::Applied]);
        assert!(matches!(paused.turn(5, &[]).await, Err(Error::SessionLost)));
        assert_eq!(peer.claim(6).await, [("a".to_owned(), attempts)]);
    }
}

#[tokio::test]
async fn a_completion_after_a_takeover_is_rejected_once_the_lease_has_expired() {
    let place = Place::new();
    let long_ago: Timestamp = SystemClock::default().now().before(LEASE * 2);
    let (mut paused, [a, ..], mut peer) = taken_over(&place, long_ago).await;
    assert!(matches!(
        paused.turn(6, &[&a]).await,
        Err(Error::SessionLost)
    ));
    assert_eq!(peer.claim(32).await, [("a".to_owned(), 1)]);
}

#[derive(Event, Serialize, Deserialize)]
#[event("letter.v1")]
struct Letter;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_that_resumes_within_its_lease_finishes_its_non_transactional_handlers() {
    let place = Place::new();
    let (client, proxy) = proxied_client(&place.url).await;
    let (started, mut starts) = watch::channel(0_usize);
    let release = watch::Sender::new(false);
    let start = async |store: MongoStore| -> RelayBus<MongoStore> {
        let (started, release) = (started.clone(), release.subscribe());
        let handler = Handler::new("send", move |_: Envelope<Letter>, _: HandlerContext| {
            started.send_modify(|count| *count += 1);
            let mut release = release.clone();
            async move { drop(release.wait_for(|is_released| *is_released).await) }
        });
        let dispatcher = DispatcherOptions::default().poll_interval("100ms");
        let bus = unsubscribed(store).dispatcher(dispatcher).handler(handler);
        let bus: RelayBus<MongoStore> = bus.build().unwrap();
        bus.start().await.unwrap();
        bus
    };
    let options = place.options().silence_limit(Duration::from_secs(1));
    let paused = start(options.with_client(client).unwrap()).await;
    paused
        .publish_all_detached((0..6).map(|_| Letter).collect::<Vec<Letter>>())
        .await
        .unwrap();
    starts.wait_for(|count| *count == 6).await.unwrap();
    proxy.harm(|name, _| {
        ["aggregate", "update"]
            .contains(&name)
            .then_some(crate::proxy::Fault::Held(50))
    });

    let peer = start(place.options().connect(&place.url).await.unwrap()).await;
    let outbox = collection(peer.store(), "relaybus_outbox");
    let matching = async |filter: Document| outbox.count_documents(filter).await.unwrap();
    until("it is taken over", async || {
        matching(doc! { "c": 1 }).await == 6
    })
    .await;
    let first: Document = outbox.find_one(doc! {}).await.unwrap().unwrap();
    proxy.heal();
    let extended = doc! { "u": { "$gt": first.get_i64("u").unwrap() } };
    until("it extends its reservations", async || {
        matching(extended.clone()).await == 6
    })
    .await;
    release.send_replace(true);
    until("all are completed", async || {
        matching(doc! { "l": { "$exists": true } }).await == 0
    })
    .await;
    assert_eq!(*starts.borrow(), 6);
    until("it has a new session", async || {
        count(peer.store(), "relaybus_sessions").await == 2
    })
    .await;
    tokio::try_join!(paused.stop(), peer.stop()).unwrap();
}

#[derive(Event, Serialize, Deserialize)]
#[event("parcel.v1", key = key)]
struct Parcel {
    key: u32,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_with_global_concurrency_does_not_continue_its_run_after_a_takeover() {
    let place = Place::new();
    let (client, proxy) = proxied_client(&place.url).await;
    let (started, mut starts) = watch::channel(Vec::new());
    let release = watch::Sender::new(false);
    let start = async |name: &'static str, store: MongoStore| {
        let (started, release) = (started.clone(), release.subscribe());
        let handler = Handler::new("send", move |_: Envelope<Parcel>, _: HandlerContext| {
            started.send_modify(|all| all.push(name));
            let mut release = release.clone();
            async move { drop(release.wait_for(|is_released| *is_released).await) }
        });
        let dispatcher = DispatcherOptions::default()
            .poll_interval("100ms")
            .lease("9s");
        let bus = unsubscribed(store)
            .dispatcher(dispatcher)
            .handler(handler.global_concurrency(1));
        let bus = bus.build().unwrap();
        bus.start().await.unwrap();
        bus
    };
    let options = place.options().silence_limit(Duration::from_secs(1));
    let old = start("old", options.with_client(client).unwrap()).await;
    let run = Vec::from([1; 5].map(|key| Parcel { key }));
    old.publish_all_detached(run).await.unwrap();
    starts.wait_for(|all| all.len() == 1).await.unwrap();
    proxy.harm(|name, _| {
        ["aggregate", "update"]
            .contains(&name)
            .then_some(crate::proxy::Fault::Held(50))
    });

    let new = start("new", place.options().connect(&place.url).await.unwrap()).await;
    new.publish_detached(Parcel { key: 2 }).await.unwrap();
    starts.wait_for(|all| all.contains(&"new")).await.unwrap();
    proxy.heal();
    release.send_replace(true);
    let outbox = collection(new.store(), "relaybus_outbox");
    until("all are completed", async || {
        let unfinished = doc! { "l": { "$exists": true } };
        outbox.count_documents(unfinished).await.unwrap() == 0
    })
    .await;
    assert_eq!(starts.borrow()[1..], ["new"; 6]);
    tokio::try_join!(old.stop(), new.stop()).unwrap();
}
