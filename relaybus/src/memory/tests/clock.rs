//! Tests claiming events whose timestamps are ahead of the worker's clock. This happens when the clock jumps, or when
//! threads reach the store in a different order than they read the clock.

use super::*;
use crate::clock::{Clock, SystemClock};

fn store_at(store: &MemoryStore, events: Vec<NewEvent>, now: i64) {
    done(
        store
            .parts()
            .outbox
            .append_alone(&AppendBatch::new(events, at(now))),
    )
    .unwrap();
}

#[test]
fn a_worker_whose_clock_is_behind_still_claims_new_events_in_order() {
    let store = MemoryStore::new();
    let mut worker = Worker::new(&store, 0);
    let of = |id, key| event(id, key, &["h"], 103);
    let events = vec![of("a", Some("k")), of("b", None), of("c", Some("k"))];
    store_at(&store, events, 103);
    // An explicitly delayed event still waits for its due time.
    store_at(&store, vec![event("later", None, &["h"], 102)], 101);
    let runs = worker.claim("h", 10, 1, 100);
    assert_eq!(shown(&runs), [["a/0/0"], ["b/0/0"]]);
    // The key's next event can be claimed while the worker's clock is still behind.
    let first = &runs[0].deliveries[0];
    assert_eq!(worker.complete(first, RunPart::Last, 101), Settled::Applied);
    assert_eq!(shown(&worker.claim("h", 10, 1, 101)), [["c/0/0"]]);
    assert_eq!(shown(&worker.claim("h", 10, 1, 102)), [["later/0/0"]]);
}

/// Times 50 dispatch cycles. Each claims an event whose timestamp is `ahead` microseconds later than the worker's
/// clock.
fn turns(store: &MemoryStore, worker: &mut Worker, now: &mut i64, ahead: i64) -> Duration {
    let clock = SystemClock::default();
    let began = clock.monotonic();
    for _ in 0..50 {
        *now += 10;
        let id = format!("e{now}");
        store_at(
            store,
            vec![event(&id, None, &["h"], *now + ahead)],
            *now + ahead,
        );
        let slots = [HandlerSlots::new(handler("h"), 1)];
        let request = TurnRequest::new(at(*now)).claiming(ClaimRequest::new(&slots, 1, 1));
        let turn = done(worker.session.turn(&request)).unwrap();
        assert_eq!(shown(&turn.runs), [[format!("{id}/0/0")]]);
    }
    clock.monotonic() - began
}

#[test]
fn claiming_stays_fast_when_the_worker_clock_is_behind() {
    let store = MemoryStore::new();
    let others = (0..20_000).map(|number| event(&number.to_string(), None, &["other"], 0));
    store_at(&store, others.collect(), 0);
    let (mut worker, mut now) = (Worker::new(&store, 0), 0);
    let (mut plain, mut raced) = (Duration::MAX, Duration::MAX);
    for _ in 0..10 {
        plain = plain.min(turns(&store, &mut worker, &mut now, 0));
        raced = raced.min(turns(&store, &mut worker, &mut now, 1));
    }
    assert!(raced < plain * 20, "{raced:?}, without a race {plain:?}");
}
