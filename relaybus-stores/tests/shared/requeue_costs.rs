//! The cost of a requeue by id, which each store measures with its own counter of statements.

use std::sync::Arc;

use relaybus::event::EventId;
use relaybus::store::{DeliveryId, EventStore, Requeued, Settlement};
use relaybus_testing::store_suite::kit::{Worker, append, at, dead_lettered, event, handler};

const PAGE: usize = 100;

/// Requeues a page of ids for each of two handlers of the same events, and checks that a page costs at most `limit`
/// statements. `sent` returns the number of statements so far.
pub(crate) async fn a_page_costs_at_most<S: EventStore>(
    store: &Arc<S>,
    limit: u64,
    mut sent: impl FnMut() -> u64,
) {
    let draft = |n: usize| match event(&format!("e{n}")).to(&["h", "i"]) {
        draft if n.is_multiple_of(2) => draft.key(&format!("k{n}")),
        draft => draft,
    };
    append(&**store, (0..PAGE).map(draft), at(0)).await;
    let mut worker = Worker::open(store, &["h", "i"], at(1)).await;
    let claimed = worker.claim_all(2 * PAGE, at(1)).await.into_iter();
    let dead_letters: Vec<Settlement> = claimed
        .map(|one| Settlement::new(one.lease, dead_lettered()))
        .collect();
    worker.settle_many(&dead_letters, at(1)).await;
    worker.close(at(1)).await;
    // Besides the dead letters, the request lists two pending deliveries, an unknown event and a duplicate id.
    append(&**store, (PAGE..PAGE + 2).map(draft), at(2)).await;
    let mut expected: Vec<Requeued> = vec![Requeued::Requeued; PAGE];
    expected.extend([
        Requeued::NotDead,
        Requeued::NotDead,
        Requeued::Unknown,
        Requeued::NotDead,
    ]);
    for name in ["h", "i"] {
        let id = |n: usize| DeliveryId::new(handler(name), EventId::new(format!("e{n}")).unwrap());
        let ids: Vec<DeliveryId> = (0..PAGE + 3).chain([0]).map(id).collect();
        let before: u64 = sent();
        assert_eq!(store.parts().requeue(&ids, at(3)).await.unwrap(), expected);
        let cost: u64 = sent() - before;
        println!("a page of `{name}` cost {cost} statements");
        assert!((1..=limit).contains(&cost), "{cost} statements");
    }
    assert_eq!(store.parts().statistics(at(3)).await.unwrap().dead, 0);
}
