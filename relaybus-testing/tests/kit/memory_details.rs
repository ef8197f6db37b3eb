//! Behaviour of the in-memory store that the contract does not require of every store.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use relaybus::MemoryStore;
use relaybus::store::{
    ClaimRequest, DeliveryQuery, EventStore, HandlerSlots, LeaseState, Settled, TurnRequest,
    Verdict,
};
use relaybus_testing::store_suite::kit::{
    Draft, Worker, append, at, dead_lettered, event, handler,
};

async fn store_with(events: impl IntoIterator<Item = Draft>) -> Arc<MemoryStore> {
    let store: Arc<MemoryStore> = Arc::new(MemoryStore::new());
    append(&*store, events, at(0)).await;
    store
}

#[tokio::test]
async fn closing_a_session_sends_a_change_notification() {
    let store: Arc<MemoryStore> = store_with([event("a")]).await;
    let mut leaving: Worker<MemoryStore> = Worker::open(&store, &["h"], at(1)).await;
    leaving.claim_all(1, at(1)).await;
    let woken: Arc<AtomicUsize> = Arc::default();
    let count: Arc<AtomicUsize> = Arc::clone(&woken);
    let guard = store
        .parts()
        .outbox
        .watch(Arc::new(move || _ = count.fetch_add(1, SeqCst)))
        .await
        .unwrap();
    leaving.close(at(2)).await;
    assert_eq!(woken.load(SeqCst), 1);
    drop(guard);
    let mut staying: Worker<MemoryStore> = Worker::open(&store, &["h"], at(2)).await;
    let claimed = staying.claim_event("a", at(2)).await;
    staying
        .settle(&claimed.lease, Verdict::Release, at(2))
        .await;
    assert_eq!(woken.load(SeqCst), 1, "a dropped watch is silent");
}

#[tokio::test]
async fn a_session_cannot_complete_a_delivery_that_another_session_claimed() {
    let store: Arc<MemoryStore> = store_with([event("a")]).await;
    let mut one: Worker<MemoryStore> = Worker::open(&store, &["h"], at(1)).await;
    let mut two: Worker<MemoryStore> = Worker::open(&store, &["h"], at(1)).await;
    let claimed = one.claim_event("a", at(1)).await;
    assert_eq!(two.complete(&claimed, at(1)).await, Settled::Lost);
    assert_eq!(
        two.settle(&claimed.lease, dead_lettered(), at(1)).await,
        Settled::Lost
    );
    assert_eq!(
        store.parts().outbox.inspect(&claimed.lease).await.unwrap(),
        LeaseState::Held
    );
}

#[tokio::test]
async fn a_claim_for_several_handlers_returns_the_oldest_delivery_first() {
    let store: Arc<MemoryStore> = Arc::new(MemoryStore::new());
    for (second, id, name) in [(1, "h1", "h"), (2, "g1", "g"), (3, "g2", "g")] {
        append(&*store, [event(id).to(&[name])], at(second)).await;
    }
    let mut worker: Worker<MemoryStore> = Worker::open(&store, &["g", "h"], at(9)).await;
    for (asked, expected) in [(["g", "h"], vec!["h1", "g1"]), (["g", "g"], vec!["g2"])] {
        let slots: [HandlerSlots; 2] = asked.map(|name| HandlerSlots::new(handler(name), 1));
        let request: TurnRequest<'_> =
            TurnRequest::new(at(9)).claiming(ClaimRequest::new(&slots, 9, 1));
        let turn = worker.send(&request).await.unwrap();
        let claimed: Vec<&str> = turn
            .runs
            .iter()
            .map(|run| run.deliveries[0].event.id.as_str())
            .collect();
        assert_eq!(claimed, expected);
    }
}

#[tokio::test]
async fn a_full_last_page_has_no_cursor() {
    let store: Arc<MemoryStore> = store_with([event("a"), event("b")]).await;
    let page = store
        .parts()
        .admin
        .list_deliveries(&DeliveryQuery::all().limit(2), at(1))
        .await
        .unwrap();
    assert_eq!((page.deliveries.len(), page.next), (2, None));
}
