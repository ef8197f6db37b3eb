//! Concurrent publishes outside a transaction share a commit, but not their failures. The first call of each test writes
//! alone, and the others queue behind it.

use futures_util::FutureExt;
use futures_util::future::join_all;
use relaybus::Result;
use relaybus::event::EventType;
use relaybus::store::{
    AppendBatch, AppendOutcome, Appended, EventStore, StoreTransaction, TransactionOptions,
};

use crate::kit::{Fixture, at, event, execute, fresh, fresh_id};

fn one(number: u64) -> AppendBatch {
    fresh(number, 1, |_| Some("k".to_owned()), at(0))
}

fn with_own_id(number: u64, payload: &str) -> AppendBatch {
    AppendBatch::new(vec![event(fresh_id(number), None, payload, at(0))], at(0))
}

async fn together(fixture: &Fixture, batches: &[AppendBatch]) -> Vec<Result<Appended>> {
    let outbox = &fixture.store.parts().outbox;
    join_all(batches.iter().map(|batch| outbox.append_alone(batch))).await
}

/// The numbers of the stored events, in commit order.
async fn stored(fixture: &Fixture) -> Vec<u64> {
    let query = sqlx::query_scalar("SELECT hex(id) FROM relaybus_events ORDER BY seq");
    let ids: Vec<String> = query
        .fetch_all(&mut *fixture.store.reader().await.unwrap())
        .await
        .unwrap();
    let number = |id: &String| u64::from_str_radix(&id[id.len() - 4..], 16).unwrap();
    ids.iter().map(number).collect()
}

#[tokio::test]
async fn more_calls_than_fit_into_a_commit_are_stored_in_order() {
    let fixture = Fixture::new().await;
    let results = together(&fixture, &Vec::from_iter((0..200).map(one))).await;
    assert!(results.iter().all(Result::is_ok));
    assert_eq!(stored(&fixture).await, Vec::from_iter(0..200));
}

#[tokio::test]
async fn a_failing_statement_fails_only_its_own_call() {
    let fixture = Fixture::new().await;
    let trigger = "CREATE TRIGGER picky BEFORE INSERT ON relaybus_events WHEN new.payload = '13' \
        BEGIN SELECT raise(ABORT, 'unlucky'); END";
    execute(fixture.store.path(), trigger.to_owned()).await;
    let mut outdated: AppendBatch = one(4);
    outdated.subscriptions_version = Some(i64::MAX);
    let batches = [
        one(0),
        one(1),
        with_own_id(2, "13"),
        one(3),
        outdated,
        one(5),
    ];
    let results = together(&fixture, &batches).await;
    assert_eq!(
        Vec::from_iter(results.iter().map(Result::is_ok)),
        [true, true, false, true, false, true]
    );
    assert_eq!(stored(&fixture).await, [0, 1, 3, 5]);
}

#[tokio::test]
async fn a_duplicate_and_an_id_conflict_within_one_commit_get_their_own_results() {
    let fixture = Fixture::new().await;
    let mut conflict: AppendBatch = with_own_id(1, "1");
    conflict.events[0].envelope.event_type = EventType::new("other.happened").unwrap();
    let batches = [
        one(0),
        with_own_id(1, "1"),
        with_own_id(1, "1"),
        conflict,
        one(2),
    ];
    let results = together(&fixture, &batches).await;
    let outcomes = results.iter().map(|result| {
        result
            .as_ref()
            .map(|one| one.outcomes[0])
            .map_err(|error| error.code())
    });
    let new = Ok(AppendOutcome::Stored { deliveries: 1 });
    let known = Ok(AppendOutcome::Known { added: 0 });
    assert_eq!(
        Vec::from_iter(outcomes),
        [new, new, known, Err("RELAYBUS_EVENT_ID_CONFLICT"), new]
    );
    assert_eq!(stored(&fixture).await, [0, 1, 2]);
}

#[tokio::test]
async fn cancelling_a_queued_call_or_the_leader_affects_no_other_call() {
    let fixture = Fixture::new().await;
    let batches = Vec::from_iter((0..4).map(one));
    let call = |number: usize| fixture.store.parts().outbox.append_alone(&batches[number]);
    let (mut first, mut leader, mut cancelled, mut last) = (call(0), call(1), call(2), call(3));
    for waiting in [&mut first, &mut leader, &mut cancelled, &mut last] {
        assert!(waiting.now_or_never().is_none());
    }
    drop(cancelled);
    first.await.unwrap();
    let blocker = fixture
        .store
        .begin(&TransactionOptions::default())
        .await
        .unwrap();
    assert!((&mut leader).now_or_never().is_none());
    drop(leader);
    blocker.rollback().await.unwrap();
    last.await.unwrap();
    assert_eq!(stored(&fixture).await, [0, 1, 3]);
}
