//! Contract tests for clock jumps, both forward and backward: no delivery is lost or claimed twice, and a worker that
//! has lost its lease on a delivery still cannot change that delivery.

use relaybus::clock::Timestamp;
use relaybus::store::{
    ClaimRequest, Claimed, Completed, HandlerSlots, RunPart, Settled, TurnRequest, Verdict,
};

use super::StoreFactory;
use super::kit::{LEASE, LOOKS, Rig, after_the_lease, again, at, event, handler, ids, sorted_ids};

/// Checks that due deliveries stay due, and are claimed once, when the clock jumps backward. A delayed delivery waits
/// until the clock reaches its due time.
pub async fn a_clock_that_goes_back_holds_nothing_up<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let mut worker = rig.worker(&["h"], at(3_600)).await;
    worker.expect_nothing(at(3_600)).await;
    let drafts = [
        event("e1"),
        event("e2").key("k"),
        event("e3").key("k"),
        event("later").due(at(7_200)),
    ];
    rig.append(drafts, at(3_600)).await;
    assert_eq!(sorted_ids(&worker.drain(at(0)).await), ["e1", "e2", "e3"]);
    worker.expect_nothing(at(7_199)).await;
    assert_eq!(ids(&worker.drain(at(7_200)).await), ["later"]);
    rig.close().await;
}

/// Checks that a worker that starts after the clock jumped backward can immediately claim the deliveries that were due
/// before the jump.
pub async fn a_worker_that_comes_later_waits_for_no_clock<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        [
            event("e1"),
            event("e2").key("k"),
            event("e3").key("k"),
            event("later").due(at(7_200)),
        ],
        at(3_600),
    )
    .await;
    // What is stored since looks as always.
    rig.append([event("e4"), event("e5").key("k")], at(0)).await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let done = worker.drain(at(1)).await;
    assert_eq!(sorted_ids(&done), ["e1", "e2", "e3", "e4", "e5"]);
    let of_key: Vec<&str> = ids(&done)
        .into_iter()
        .filter(|id| !["e1", "e4"].contains(id))
        .collect();
    assert_eq!(of_key, ["e2", "e3", "e5"]);
    worker.expect_nothing(at(7_199)).await;
    rig.close().await;
}

/// Checks that a scheduled retry becomes due immediately when the clock jumps backward, instead of being delayed by the
/// size of the jump.
pub async fn a_retry_waits_for_no_clock<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1").key("k"), event("e2").key("k")], at(3_000))
        .await;
    let mut worker = rig.worker(&["h"], at(3_600)).await;
    let head = worker.claim_event("e1", at(3_600)).await;
    assert_eq!(
        worker
            .settle(&head.lease, again(at(3_610)), at(3_600))
            .await,
        Settled::Applied
    );
    worker.expect_nothing(at(3_600)).await;
    assert_eq!(ids(&worker.drain(at(3_100)).await), ["e1", "e2"]);
    rig.close().await;
}

/// Checks that an ordering key is not blocked when the clock jumps backward while one of its deliveries is running. The
/// clock goes back an hour, and the handler finishes 15 minutes later. The key's remaining deliveries must then run
/// without waiting for the clock to catch up.
pub async fn a_key_continues_when_the_clock_goes_back_during_its_handler<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let drafts = ["e1", "e2", "e3", "e4"].map(|id| event(id).key("k"));
    rig.append(drafts, at(3_000)).await;
    let delay_has_passed = event("e5").key("k").due(at(3_500));
    rig.append([delay_has_passed], at(3_000)).await;
    let mut worker = rig.worker(&["h"], at(3_600)).await;
    let first = worker.claim_event("e1", at(3_600)).await;
    assert_eq!(worker.complete(&first, at(3_600)).await, Settled::Applied);
    let second = worker.claim_event("e2", at(3_600)).await;
    let sweep = |seconds: i64| {
        let mut request = jumped(at(seconds), at(3_600 + seconds));
        request.renew = Some(request.monotonic.after(LEASE));
        request
    };
    for seconds in (0..900).step_by(25) {
        worker.send(&sweep(seconds)).await.expect("a turn");
    }
    let slots = [HandlerSlots::new(handler("h"), 10)];
    let mut claimed: Vec<Claimed> = vec![second];
    let mut rest: Vec<Claimed> = Vec::new();
    for _ in 0..4 * LOOKS {
        let completed: Vec<Completed> = claimed
            .iter()
            .map(|one| Completed::new(one.lease.clone(), RunPart::Last))
            .collect();
        let request = sweep(900).completing(&completed);
        let request = request.claiming(ClaimRequest::new(&slots, 10, 1));
        let runs = worker.send(&request).await.expect("a turn").runs;
        claimed = runs.into_iter().flat_map(|run| run.deliveries).collect();
        rest.extend(claimed.iter().cloned());
    }
    assert_eq!(ids(&rest), ["e3", "e4", "e5"]);
    rig.close().await;
}

/// A turn at `now` by the wall clock, and at the time `monotonic`.
fn jumped(now: Timestamp, monotonic: Timestamp) -> TurnRequest<'static> {
    let mut request = TurnRequest::new(now);
    request.monotonic = monotonic;
    request.sweep = true;
    request
}

/// Checks that a worker whose wall clock jumps forward does not mistake live workers for crashed ones and take over
/// their deliveries.
pub async fn a_clock_that_jumps_ahead_ends_no_lease<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1"), event("e2").key("k")], at(0)).await;
    let mut worker = rig.worker(&["h"], at(0)).await;
    let held = worker.claim_all(2, at(0)).await;
    let mut rival = rig.worker(&["h"], at(0)).await;
    let slots = [HandlerSlots::new(handler("h"), 10)];
    for second in 1..10 {
        let request = jumped(at(3_600), at(second)).claiming(ClaimRequest::new(&slots, 10, 1));
        let turn = rival.send(&request).await.expect("a turn");
        assert!(
            turn.runs.is_empty() && turn.taken_over == 0,
            "at second {second}: {turn:?}"
        );
    }
    for claimed in &held {
        assert_eq!(worker.complete(claimed, at(10)).await, Settled::Applied);
    }
    rig.close().await;
}

/// Checks that another worker can take over a crashed worker's deliveries once the lease duration has elapsed, even if
/// the wall clock jumped backward.
pub async fn a_clock_that_goes_back_stretches_no_lease<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1")], at(3_600)).await;
    let mut worker = rig.worker(&["h"], at(3_600)).await;
    worker.claim_event("e1", at(3_600)).await;
    worker.crash();
    let mut heir = rig.worker(&["h"], at(3_601)).await;
    let slots = [HandlerSlots::new(handler("h"), 10)];
    let later = Timestamp::from_micros(after_the_lease().as_micros() + 3_600_000_000);
    for _ in 0..LOOKS {
        let request = jumped(at(0), later).claiming(ClaimRequest::new(&slots, 10, 1));
        let turn = heir.send(&request).await.expect("a turn");
        if let Some(run) = turn.runs.first() {
            assert_eq!(
                (
                    run.deliveries[0].event.id.as_str(),
                    run.deliveries[0].attempts
                ),
                ("e1", 1)
            );
            return rig.close().await;
        }
    }
    panic!("the lease of a dead worker never ends");
}

/// Checks that a worker keeps its lease on a delivery when the clock jumps backward: no other worker gets the delivery,
/// and the first worker can complete it.
pub async fn a_clock_that_goes_back_keeps_leases<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1"), event("e2").key("k")], at(0)).await;
    let mut worker = rig.worker(&["h"], at(1_000)).await;
    let held = worker.claim_all(2, at(1_000)).await;
    let mut rival = rig.worker(&["h"], at(10)).await;
    let slots = [HandlerSlots::new(handler("h"), 10)];
    for second in [10, 100, 500, 1_000] {
        rival.expect_nothing(at(second)).await;
        // Without a sweep: to this worker's clock the rival's session ended long ago.
        let turn = worker
            .send(&TurnRequest::new(at(second)).claiming(ClaimRequest::new(&slots, 10, 1)))
            .await;
        assert!(turn.expect("a turn").runs.is_empty(), "at second {second}");
    }
    assert_eq!(rival.taken_over(), 0);
    for claimed in &held {
        assert_eq!(worker.complete(claimed, at(5)).await, Settled::Applied);
    }
    rig.close().await;
}

/// Checks that renewing a lease after the clock jumped backward does not shorten the lease.
pub async fn a_renewal_never_shortens_a_lease<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1")], at(0)).await;
    let mut worker = rig.worker(&["h"], at(5_000)).await;
    let held = worker.claim_event("e1", at(5_000)).await;
    let mut renewal = TurnRequest::new(at(0));
    renewal.renew = Some(at(0).after(LEASE));
    worker.send(&renewal).await.expect("a renewal");
    let mut rival = rig.worker(&["h"], at(5_000)).await;
    rival.expect_nothing(at(5_000)).await;
    assert_eq!(rival.taken_over(), 0, "its lease lasts until second 5030");
    assert_eq!(worker.complete(&held, at(5_000)).await, Settled::Applied);
    rig.close().await;
}

/// Checks that a worker whose clock jumps far forward can still complete the deliveries that it holds.
pub async fn a_clock_that_jumps_ahead_ends_nothing<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        [
            event("e1"),
            event("e2").key("k"),
            event("later").due(at(1_000_000)),
        ],
        at(0),
    )
    .await;
    let mut worker = rig.worker(&["h"], at(0)).await;
    let held = worker.claim_all(2, at(0)).await;
    let far = at(40_000_000);
    assert_eq!(ids(&worker.claim(10, far).await), ["later"]);
    for claimed in &held {
        assert_eq!(worker.complete(claimed, far).await, Settled::Applied);
    }
    rig.close().await;
}

/// Checks that a retry that is scheduled after the clock jumped backward becomes due according to the new clock time.
pub async fn a_retry_follows_a_clock_that_went_back<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1").key("k"), event("e2").key("k")], at(0))
        .await;
    let mut worker = rig.worker(&["h"], at(1_000)).await;
    let head = worker.claim_event("e1", at(1_000)).await;
    worker.expect_nothing(at(100)).await;
    assert_eq!(
        worker.settle(&head.lease, again(at(110)), at(100)).await,
        Settled::Applied
    );
    worker.expect_nothing(at(109)).await;
    let done = worker.drain(at(110)).await;
    assert_eq!(ids(&done), ["e1", "e2"]);
    assert_eq!(done[0].attempts, 1);
    rig.close().await;
}

/// Checks that an event that is stored by a process with a lagging clock is still delivered after earlier events with
/// the same ordering key.
pub async fn a_clock_that_is_behind_keeps_the_order<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("first").key("k")], at(100)).await;
    rig.append([event("second").key("k")], at(0)).await;
    rig.append([event("third").key("k")], at(50)).await;
    let mut worker = rig.worker(&["h"], at(60)).await;
    assert_eq!(
        ids(&worker.drain(at(60)).await),
        ["first", "second", "third"]
    );
    rig.close().await;
}

/// Checks that the old lease on a delivery is rejected after another worker has taken over the delivery, whatever time
/// the caller's clock shows.
pub async fn a_fence_does_not_depend_on_clocks<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1")], at(0)).await;
    let mut stalled = rig.worker(&["h"], at(1)).await;
    let old = stalled.claim_event("e1", at(1)).await;
    let mut heir = rig.worker(&["h"], after_the_lease()).await;
    let new = heir.claim_event("e1", after_the_lease()).await;
    for now in [at(-100_000), at(2), at(100_000)] {
        let request = TurnRequest::new(now);
        assert!(
            stalled.send(&request).await.is_err(),
            "the session is lost at any time"
        );
        assert_eq!(heir.complete(&old, now).await, Settled::Lost);
        assert_eq!(
            heir.settle(&old.lease, Verdict::Release, now).await,
            Settled::Lost
        );
    }
    assert_eq!(heir.complete(&new, at(3)).await, Settled::Applied);
    rig.close().await;
}

/// Checks that timestamps are stored with microsecond precision, from before the Unix epoch up to the year 9999.
pub async fn times_are_kept_to_the_microsecond<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let times = [
        -62_000_000_000_000_000,
        -1,
        0,
        1,
        1_767_225_600_123_457,
        253_402_300_799_999_999,
    ]
    .map(Timestamp::from_micros);
    for (n, time) in times.into_iter().enumerate() {
        let mut draft = event(&format!("e{n}")).due(at(0));
        draft.envelope.occurred_at = time;
        rig.append([draft], time).await;
    }
    let mut worker = rig.worker(&["h"], at(1)).await;
    let mut done = worker.claim_all(times.len(), at(1)).await;
    done.sort_by(|a, b| a.event.id.cmp(&b.event.id));
    for (claimed, time) in done.iter().zip(times) {
        assert_eq!(
            (claimed.event.occurred_at, claimed.stored_at),
            (time, time),
            "{}",
            claimed.event.id
        );
        let retry = Timestamp::from_micros(at(0).as_micros() + 17);
        assert_eq!(
            worker.settle(&claimed.lease, again(retry), at(1)).await,
            Settled::Applied
        );
        let record = rig
            .delivery("h", claimed.event.id.as_str(), at(1))
            .await
            .expect("it is listed");
        assert_eq!((record.due_at, record.stored_at), (retry, time));
    }
    rig.close().await;
}

/// Checks that due times are exact to the microsecond: a delivery cannot be claimed even one microsecond early.
pub async fn due_means_due_to_the_microsecond<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let due = Timestamp::from_micros(at(10).as_micros() + 1);
    rig.append([event("e1").due(due)], at(0)).await;
    let mut worker = rig.worker(&["h"], at(10)).await;
    worker.expect_nothing(at(10)).await;
    assert_eq!(ids(&worker.claim(1, due).await), ["e1"]);
    rig.close().await;
}

/// Checks that a frozen worker does no harm when it resumes. While worker A is frozen, worker B takes over its
/// deliveries. Worker A then resumes and calls the store with an outdated timestamp. Worker B must still be able to
/// complete the deliveries.
pub async fn a_session_that_was_taken_over_brings_nothing_forward<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("a")], at(0)).await;
    let mut frozen = rig.worker(&["h"], at(1)).await;
    frozen.claim_event("a", at(1)).await;
    let later = after_the_lease();
    rig.append([event("b")], later).await;
    let mut heir = rig.worker(&["h"], later).await;
    let held = heir.claim_all(2, later).await;
    // Whether it learns of its end by this turn is up to the store.
    let _ = frozen.send(&TurnRequest::new(at(-5))).await;
    for claimed in &held {
        assert_eq!(heir.complete(claimed, later).await, Settled::Applied);
    }
    rig.close().await;
}
