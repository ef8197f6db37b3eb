//! One tenant's claims beside another tenant's backlog, for the tests that count what a store reads.

use std::sync::Arc;

use relaybus::event::{Headers, TENANT_HEADER};
use relaybus::store::queues::{QueueClaim, QueueId, QueueRead, QueueSearch};
use relaybus::store::{ClaimRequest, EventStore, HandlerSlots, TurnRequest};
use relaybus_testing::store_suite::kit::{Worker, at, batch, event, handler};

/// The size of the backlog. The other tenant has 100 deliveries, which are newer.
pub const BACKLOG: i32 = 4_000;

pub async fn fill(store: &impl EventStore) {
    for (second, tenant, count) in [(0, "big", BACKLOG), (1, "small", 100)] {
        let drafts = (0..count).map(|number| {
            let mut draft = event(&format!("{tenant}-{number}")).fresh();
            draft.envelope.headers = Headers::new([(TENANT_HEADER, tenant)]).unwrap();
            draft
        });
        store
            .parts()
            .outbox
            .append_alone(&batch(drafts, at(second)))
            .await
            .unwrap();
    }
}

/// Handles all deliveries of the small tenant, ten per dispatch cycle. Each cycle also looks up which queues exist.
pub async fn claim_small<S: EventStore>(worker: &mut Worker<S>) {
    let slots = [HandlerSlots::new(handler("h"), 10)];
    let searches = [QueueSearch::new(handler("h"), Some(QueueId::stored("")))];
    let mut queues = QueueClaim::new(
        handler("h"),
        vec![QueueRead::new(QueueId::stored("1small"), 10)],
    );
    for _ in 0..10 {
        let mut claim = ClaimRequest::new(&slots, 10, 1);
        claim.queues = Some(&queues);
        let mut request = TurnRequest::new(at(2)).claiming(claim);
        request.searches = &searches;
        let turn = worker.send(&request).await.unwrap();
        assert_eq!(
            (turn.runs.len(), turn.found[0][0].queue.as_str()),
            (10, "1big")
        );
        let last = &turn.runs[9].deliveries[0].lease;
        queues.reads[0].after = Some((last.due_at, last.position));
        for run in &turn.runs {
            worker.complete(&run.deliveries[0], at(2)).await;
        }
    }
}

pub async fn worker<S: EventStore>(store: S) -> Worker<S> {
    Worker::open_scheduled(&Arc::new(store), &["h"], at(2)).await
}
