//! What an operation costs: calls to SQLite and bytes of the write-ahead log.

use std::path::PathBuf;
use std::sync::Arc;

use relaybus::store::{EventStore, PurgeRequest, Settlement, Verdict};
use relaybus_testing::store_suite::kit as suite;

use crate::kit::{Fixture, Worker, at, completions, fresh};

fn wal(fixture: &Fixture) -> PathBuf {
    let mut name = fixture.store.path().as_os_str().to_owned();
    name.push("-wal");
    PathBuf::from(name)
}

/// Returns how many bytes `operations` adds to the write-ahead log. Uses `stat`, because opening and closing the file
/// would drop SQLite's locks.
pub(crate) async fn log_bytes(fixture: &Fixture, operations: impl Future<Output = ()>) -> u64 {
    let size = || std::fs::metadata(wal(fixture)).map_or(0, |metadata| metadata.len());
    let before = size();
    operations.await;
    let after = size();
    assert!(
        after >= before,
        "a checkpoint started the log anew: measure fewer operations"
    );
    after - before
}

#[tokio::test]
async fn publishes_and_dispatch_cycles_cost_at_most_two_database_calls() {
    let fixture = Fixture::new().await;
    let mut worker = Worker::new(&fixture.store, at(0)).await;
    for count in [1, 7, 100] {
        let before = fixture.store.calls();
        fixture
            .append(fresh(count * 1_000, count, |_| None, at(0)))
            .await;
        let after = fixture.store.calls();
        assert_eq!(
            (after.writes - before.writes, after.reads - before.reads),
            (1, 0),
            "{count} events"
        );
    }
    let before = fixture.store.calls();
    let turn = worker.turn(&[], 10, at(0)).await.unwrap();
    let first = fixture.store.calls();
    assert_eq!(
        (first.writes - before.writes, first.reads - before.reads),
        (1, 1),
        "it looks before it takes the lock"
    );
    let done = completions(&turn.runs, &mut Vec::new());
    assert_eq!(done.len(), 10);
    worker.turn(&done, 10, at(0)).await.unwrap();
    let second = fixture.store.calls();
    assert_eq!(
        (second.writes - first.writes, second.reads - first.reads),
        (1, 0),
        "it settles and claims at once"
    );
}

#[tokio::test]
async fn an_idle_dispatch_cycle_costs_one_read_and_no_write() {
    let fixture = Fixture::new().await;
    fixture.append(fresh(1, 50, |_| None, at(1_000))).await;
    let mut worker = Worker::new(&fixture.store, at(0)).await;
    worker.turn(&[], 10, at(0)).await.unwrap();
    let before = fixture.store.calls();
    let turn = worker.turn(&[], 10, at(1)).await.unwrap();
    assert!(turn.runs.is_empty() && !turn.more);
    let after = fixture.store.calls();
    assert_eq!(
        (after.writes - before.writes, after.reads - before.reads),
        (0, 1)
    );
    worker.turn(&[], 0, at(1)).await.unwrap();
    let last = fixture.store.calls();
    assert_eq!(
        (last.writes - after.writes, last.reads - after.reads),
        (0, 1),
        "it only asks for its session"
    );
}

#[tokio::test]
async fn the_write_ahead_log_grows_within_its_budget() {
    let fixture = Fixture::new().await;
    // Start with a backlog, so that the pages are as full as in real use.
    fixture.append(fresh(1, 100, |_| None, at(0))).await;
    let one = log_bytes(&fixture, async {
        for n in 0..20 {
            fixture.append(fresh(10_000 + n, 1, |_| None, at(0))).await;
        }
    });
    let one = one.await / 20;
    assert!(one <= 14_700, "publishing one event wrote {one} bytes");
    let hundred = log_bytes(&fixture, async {
        for n in 0..10 {
            fixture
                .append(fresh(20_000 + n * 100, 100, |_| None, at(0)))
                .await;
        }
    });
    let hundred = hundred.await / 1_000;
    assert!(
        hundred <= 900,
        "publishing a hundred wrote {hundred} bytes an event"
    );
}

#[tokio::test]
async fn a_keyed_event_and_a_dispatch_cycle_write_within_their_budgets() {
    let fixture = Fixture::new().await;
    fixture
        .append(fresh(1, 100, |n| Some(format!("order-{}", n % 20)), at(0)))
        .await;
    // An event of a key with a backlog adds only a waiting delivery. An event of a new key also adds an entry to the
    // index of keys, which writes one more page. That is unavoidable: each publish needs the index to find out whether
    // its key already has a delivery.
    for (keys, budget) in [(20, 15_500), (1_000_000, 17_700)] {
        let keyed = log_bytes(&fixture, async {
            for n in 0..40 {
                let key = |n: u64| Some(format!("order-{}", n % keys));
                fixture
                    .append(fresh(10_000 + keys + n, 1, key, at(0)))
                    .await;
            }
        });
        let keyed = keyed.await / 40;
        assert!(
            keyed <= budget,
            "publishing one event of {keys} keys wrote {keyed} bytes, more than {budget}"
        );
    }
    for (limit, budget) in [(10, 640), (200, 135)] {
        let fixture = Fixture::new().await;
        for n in 0..12 {
            fixture
                .append(fresh(1 + n * 100, 100, |_| None, at(0)))
                .await;
        }
        let mut worker = Worker::new(&fixture.store, at(0)).await;
        let mut done = completions(
            &worker.turn(&[], limit, at(0)).await.unwrap().runs,
            &mut Vec::new(),
        );
        let mut deliveries = 0;
        let written = log_bytes(&fixture, async {
            while deliveries < 800 {
                deliveries += done.len();
                done = completions(
                    &worker.turn(&done, limit, at(0)).await.unwrap().runs,
                    &mut Vec::new(),
                );
            }
        });
        let written = written.await / u64::try_from(deliveries).unwrap();
        assert!(
            written <= budget,
            "a turn of {limit} wrote {written} bytes a delivery, more than {budget}"
        );
    }
}

#[tokio::test]
async fn a_purge_deletes_events_in_sets() {
    for count in [100, 1_000] {
        let fixture = Fixture::new().await;
        let drafts = (0..=count).map(|n| suite::event(&format!("e{n}")).to(&[]));
        suite::append(&fixture.store, drafts, suite::at(0)).await;
        let mut request = PurgeRequest::new(10_000);
        request.completed_before = Some(suite::at(9_000));
        let before = fixture.store.calls().writes;
        let purged = fixture.store.parts().retention.purge(&request).await;
        assert_eq!(purged.unwrap().events, count);
        assert_eq!(
            fixture.store.calls().writes - before,
            3 * count.div_ceil(128)
        );
    }
}

#[tokio::test]
async fn delayed_events_join_their_keys_in_one_call_together_with_the_next_due_ones() {
    for count in [10, 100] {
        let fixture = Fixture::new().await;
        let (store, now) = (Arc::new(fixture.store.clone()), suite::at(9));
        let ids = Vec::from_iter((0..count).map(|n| format!("e{n:03}")));
        // The events are due in the reverse order of their publishing.
        let draft = |(n, id): (i64, &String)| {
            let draft = suite::event(id).key("k").to(&["h", "i"]);
            draft.unordered().due(suite::at(-n))
        };
        suite::append(
            &*store,
            (0..).zip(ids.iter().rev()).map(draft),
            suite::at(-500),
        )
        .await;
        for handler in ["h", "i"] {
            let mut worker = suite::Worker::open(&store, &[handler], now).await;
            let claimed = worker.claim_all(10, now).await.into_iter();
            let joins = Vec::from_iter(claimed.map(|one| {
                let key = one.event.key.clone().unwrap();
                Settlement::new(one.lease, Verdict::Join { key })
            }));
            let before = store.calls().writes;
            worker.settle_many(&joins, now).await;
            assert_eq!(store.calls().writes - before, 1);
            let handled = worker.drain(now).await;
            assert!(handled.iter().all(|one| one.lease.key.is_some()));
            assert_eq!(suite::ids(&handled), ids);
        }
    }
}
