//! How a purge determines an event's age, with and without a recorded completion time.

use relaybus::store::EventStore;
use relaybus::store::{PurgeRequest, Settled};
use sqlx::AssertSqlSafe;

use crate::admin_kit::{Desk, commit};
use crate::kit::{Schema, Worker, at, connect, named};

/// If an event completes soon after it is published, the store records no completion time. A purge then estimates the
/// time, with a margin for slow statements and clock skew.
#[tokio::test]
async fn an_event_without_a_recorded_completion_is_not_purged_early() {
    let schema = Schema::new();
    let store = schema.builder().build().unwrap();
    store.setup().await.unwrap();
    let mut worker = Worker::new(&store, &["h"], at(0)).await;
    let recorded = format!(
        "SELECT count(*) FROM {}.relaybus_event_completions",
        schema.name
    );
    for (id, age, records) in [("early", 2_999, 0), ("late", 3_001, 1)] {
        store
            .parts()
            .outbox
            .append_alone(&named(&[id], None, at(0)))
            .await
            .unwrap();
        let claimed = worker.claim(1, at(1)).await;
        assert_eq!(
            worker.complete(&claimed[0], at(age)).await,
            Settled::Applied
        );
        let count = sqlx::query_scalar(AssertSqlSafe(recorded.clone()));
        let count: i64 = count.fetch_one(&mut connect().await).await.unwrap();
        assert_eq!(count, records, "{id}");
    }
    let purge = async |before: i64| {
        let mut request = PurgeRequest::new(100);
        request.completed_before = Some(at(before));
        store
            .parts()
            .retention
            .purge(&request)
            .await
            .unwrap()
            .events
    };
    // The event without a record is kept ten minutes longer. The other one is purged by its exact completion time.
    assert_eq!(purge(3_000).await, 0);
    assert_eq!(purge(3_599).await, 1, "the one whose completion is known");
    assert_eq!(purge(3_601).await, 1);
    store.parts().backend.close().await.unwrap();
}

#[tokio::test]
async fn a_purge_spares_events_that_change_between_its_calls() {
    let desk: Desk = Desk::new().await;
    for (second, id) in (0..).zip(["first", "delivered", "locked", "last"]) {
        desk.store
            .parts()
            .outbox
            .append_alone(&named(&[id], None, at(second)))
            .await
            .unwrap();
    }
    desk.run("DELETE FROM @deliveries").await;
    let mut request: PurgeRequest = PurgeRequest::new(1);
    request.completed_before = Some(at(9_000));
    let purge = async || {
        let purged = desk.store.parts().retention.purge(&request).await.unwrap();
        (purged.events, purged.more)
    };
    assert_eq!(purge().await, (1, true));
    desk.publish("delivered", None, "late").await;
    let lock = desk
        .run("BEGIN; SELECT FROM @events WHERE substr(id, 2) = 'locked' FOR UPDATE")
        .await;
    assert_eq!(purge().await, (1, true));
    assert_eq!(purge().await, (0, false));
    commit(lock).await;
    assert_eq!(purge().await, (1, false));
    desk.only("delivered").await;
}
