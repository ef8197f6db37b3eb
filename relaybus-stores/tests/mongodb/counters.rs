//! The cost of the hot paths: commands sent, documents written and index entries read.

use futures_util::TryStreamExt;
use futures_util::future::join_all;
use mongodb::bson::doc;
use relaybus::store::{
    AppendOutcome, ClaimRequest, Completed, EventStore, HandlerSlots, PurgeRequest,
    StoreTransaction, Turn, TurnRequest,
};
use relaybus_stores::MongoStore;

use crate::kit::*;
use crate::proxy::Proxy;

/// Returns the numbers of commands sent and documents written since the last call.
fn cost(proxy: &Proxy) -> (usize, i32) {
    let sent = proxy.take();
    (sent.len(), sent.iter().map(|one| one.written).sum())
}

fn with_own_keys(count: usize) -> impl Iterator<Item = Draft> {
    fresh(count)
        .enumerate()
        .map(|(n, event)| event.key(&format!("k{n}")))
}

/// Runs a dispatch cycle that claims up to 200 runs and does not renew the lease.
async fn turn(worker: &mut Worker<MongoStore>, done: &[Completed], sweep: bool) -> Turn {
    let slots = ["h", "i"].map(|name| HandlerSlots::new(handler(name), 200));
    let mut request = TurnRequest::new(at(10))
        .completing(done)
        .claiming(ClaimRequest::new(&slots, 200, 20));
    request.sweep = sweep;
    worker.send(&request).await.unwrap()
}

#[tokio::test]
async fn a_publish_costs_one_insert_with_one_document_per_handler() {
    let place = Place::new();
    let (store, proxy) = place.proxied().await;
    append(&*store, fresh(1), at(0)).await;
    assert_eq!(cost(&proxy), (1, 1), "alone");
    let batches: [(Vec<Draft>, _); 7] = [
        (fresh(1).collect(), (2, 1)),
        (
            fresh(1)
                .map(|one| one.to(&["a", "b", "c", "d", "e"]))
                .collect(),
            (2, 5),
        ),
        (with_own_keys(1).collect(), (3, 2)),
        (fresh(100).collect(), (2, 100)),
        (fresh(100).map(|one| one.key("k")).collect(), (3, 101)),
        (with_own_keys(100).collect(), (4, 200)),
        (vec![event("an id of the caller")], (3, 1)),
    ];
    for (events, with_commit) in batches {
        let mut tx = begin(&*store).await;
        append_in(&*store, &mut tx, events, at(0)).await;
        tx.commit().await.unwrap();
        assert_eq!(cost(&proxy), with_commit);
    }
}

#[tokio::test]
async fn concurrent_publishes_share_one_insert_but_get_separate_results() {
    let place = Place::new();
    let (store, proxy) = place.proxied().await;
    append(&*store, [event("known")], at(0)).await;
    let events = fresh(50).chain([event("known").fresh()]).chain(fresh(50));
    let mut outcomes = join_all(events.map(|one| append(&*store, [one], at(0))))
        .await
        .concat();
    assert_eq!(outcomes.remove(50), AppendOutcome::Known { added: 0 });
    assert_eq!(outcomes, [AppendOutcome::Stored { deliveries: 1 }; 100]);
    assert!(cost(&proxy).0 < 20);
    assert_eq!(count(&store, "relaybus_outbox").await, 101);
}

#[tokio::test]
async fn a_dispatch_cycle_of_200_deliveries_costs_three_to_six_commands() {
    let backlogs: [(Vec<Draft>, _); 3] = [
        (fresh(400).collect(), 3),
        (fresh(200).map(|one| one.to(&["h", "i"])).collect(), 5),
        (
            with_own_keys(600).map(|one| one.to(&["h", "i"])).collect(),
            6,
        ),
    ];
    for (events, most) in backlogs {
        let place = Place::new();
        let (store, proxy) = place.proxied().await;
        append(&*store, events, at(0)).await;
        let mut worker = Worker::open(&store, &["h", "i"], at(1)).await;
        let done = completions(&turn(&mut worker, &[], true).await);
        proxy.take();
        assert_eq!(turn(&mut worker, &done, false).await.runs.len(), 200);
        let (commands, documents) = cost(&proxy);
        assert!(
            commands <= most && documents == 201,
            "{commands} of {most}, {documents} documents"
        );
    }
}

#[tokio::test]
async fn idle_polls_takeovers_and_purges_cost_a_fixed_number_of_commands() {
    let place = Place::new();
    let (store, proxy) = place.proxied().await;
    let mut worker = Worker::open(&store, &["h", "i"], at(1)).await;
    proxy.take();
    turn(&mut worker, &[], true).await;
    assert_eq!(cost(&proxy), (1, 0));

    append(&*store, fresh(50).map(|one| one.to(&["h", "i"])), at(0)).await;
    turn(&mut worker, &[], true).await;
    let mut sweep = TurnRequest::new(after_the_lease());
    sweep.sweep = true;
    let mut stranger = Worker::open(&store, &[], sweep.now).await;
    proxy.take();
    assert_eq!(stranger.send(&sweep).await.unwrap().taken_over, 1);
    assert_eq!(cost(&proxy), (1 + 6, 101));

    Worker::open(&store, &["h", "i"], sweep.now)
        .await
        .drain(sweep.now)
        .await;
    let mut purge = PurgeRequest::new(500);
    purge.completed_before = Some(at(86_400));
    proxy.take();
    assert_eq!(
        store.parts().retention.purge(&purge).await.unwrap().events,
        50
    );
    assert_eq!(cost(&proxy), (3, 50));
}

/// Runs a sweep. Returns its result and how many entries the server examined.
async fn examined(worker: &mut Worker<MongoStore>) -> (Turn, i32) {
    let db = worker.store().db().clone();
    profiled(&db, turn(worker, &[], true)).await
}

/// Publishes a backlog of 3,000 events, or as many as `RELAYBUS_MONGODB_CROWD` sets.
async fn crowd(store: &MongoStore, change: impl Fn(Draft) -> Draft) {
    let count =
        std::env::var("RELAYBUS_MONGODB_CROWD").map_or(3_000, |count| count.parse().unwrap());
    for _ in 0..count / 1_000 {
        append(store, fresh(1_000).map(&change), at(0)).await;
    }
}

#[tokio::test]
async fn the_reads_of_a_claim_do_not_grow_with_the_backlog() {
    let place = Place::new();
    let store = place.store().await;
    crowd(&store, |one| one.to(&["unknown"])).await;
    crowd(&store, |one| one.due(at(604_800))).await;
    crowd(&store, |one| one.to(&["h", "i"])).await;
    let mut worker = Worker::open(&store, &["h", "i"], at(1)).await;
    for held in [0, 200] {
        let (turn, examined) = examined(&mut worker).await;
        assert_eq!(turn.runs.len(), 200);
        assert!(
            (200..=held + 200 + 2).contains(&examined),
            "{examined} beside {held}"
        );
    }
}

#[tokio::test]
async fn a_worker_reads_only_a_bounded_part_of_the_backlog_of_a_blocked_key() {
    let place = Place::new();
    let store = place.store().await;
    append(&*store, [event("head").key("blocked").due(at(900))], at(0)).await;
    crowd(&store, |one| one.key("blocked")).await;
    append(&*store, with_own_keys(10), at(1)).await;
    let mut workers = [
        Worker::open(&store, &["h"], at(1)).await,
        Worker::open(&store, &["h"], at(1)).await,
    ];
    for place in [1, 0, 1] {
        workers[place].turn(&[], 0, 1, at(1)).await.unwrap();
    }
    let mut runs = 0;
    for worker in &mut workers {
        let (turn, examined) = examined(worker).await;
        assert!((256..330).contains(&examined) && !turn.more, "{examined}");
        runs += turn.runs.len();
    }
    assert_eq!(runs, 10);
}

#[tokio::test]
async fn unblocked_keys_are_found_among_thousands_of_blocked_keys_within_ten_dispatch_cycles() {
    let place = Place::new();
    let store = place.store().await;
    append(
        &*store,
        with_own_keys(2_100)
            .map(|one| one.due(at(900)))
            .chain(with_own_keys(2_100)),
        at(0),
    )
    .await;
    append(
        &*store,
        ["a", "k1500x", "k5x", "z"].map(|key| event(key).key(key)),
        at(1),
    )
    .await;
    let mut worker = Worker::open(&store, &["h"], at(1)).await;
    let mut turns = vec![turn(&mut worker, &[], true).await];
    while turns.last().unwrap().more {
        assert!(turns.len() < 10);
        turns.push(turn(&mut worker, &[], false).await);
    }
    assert_eq!(turns.iter().map(|turn| turn.runs.len()).sum::<usize>(), 4);
}

#[tokio::test]
async fn a_new_key_is_claimed_without_waiting_for_a_long_scan_of_blocked_keys() {
    let place = Place::new();
    let store = place.store().await;
    let blocked = with_own_keys(3_100).map(|one| one.due(at(900)));
    append(&*store, blocked.chain(with_own_keys(300)), at(0)).await;
    let mut worker = Worker::open(&store, &["h"], at(1)).await;
    assert!(worker.turn(&[], 500, 1, at(1)).await.unwrap().more);
    append(&*store, [event("passed").key("a")], at(2)).await;
    let mut runs = 0;
    for _ in 0..2 {
        runs += worker.turn(&[], 500, 1, at(10)).await.unwrap().runs.len();
    }
    assert_eq!(runs, 1);
}

#[tokio::test]
async fn an_event_that_commits_late_is_claimed_even_while_new_keys_keep_arriving() {
    let place = Place::new();
    let store = place.store().await;
    let mut numbers = 0..;
    let mut ascending = |count: usize| {
        let events = fresh(count).zip(&mut numbers);
        Vec::from_iter(events.map(|(one, number)| one.key(&format!("k{number:06}"))))
    };
    append(&*store, ascending(2_600), at(0)).await;
    let mut worker = Worker::open(&store, &["h"], at(1)).await;
    let mut claimed = worker.turn(&[], 200, 1, at(10)).await.unwrap();
    // Simulate a late commit. The worker scans by key and by due time, and both scans are already past this event.
    append(&*store, [event("late").key("a")], at(-1)).await;
    for second in 11..90 {
        append(&*store, ascending(claimed.runs.len()), at(second)).await;
        let done = completions(&claimed);
        if done.iter().any(|one| one.lease.event_id.as_str() == "late") {
            return;
        }
        claimed = worker.turn(&done, 200, 1, at(second)).await.unwrap();
    }
    panic!("the late commit was never claimed");
}

#[tokio::test]
async fn reads_per_event_do_not_grow_with_the_number_of_pending_keys() {
    for events in [600, 6_000] {
        let place = Place::new();
        let store = place.store().await;
        append(&*store, with_own_keys(events), at(0)).await;
        let mut worker = Worker::open(&store, &["h"], at(1)).await;
        let (mut done, mut read) = (Vec::new(), 0);
        for cycle in 0..events / 200 {
            let claim = turn(&mut worker, &done, cycle % 2 == 0);
            let (claimed, examined) = profiled(store.db(), claim).await;
            assert!(!claimed.runs.is_empty());
            (done, read) = (completions(&claimed), read + examined as usize);
        }
        println!("{events} events: {read} read");
        assert!(read <= 4 * events, "{read} for {events} events");
    }
}

#[tokio::test]
async fn a_sweep_skips_the_backlog_of_a_blocked_key_even_behind_many_other_blocked_keys() {
    let place = Place::new();
    let store = place.store().await;
    let blocked = with_own_keys(300).map(|one| one.due(at(900)));
    append(&*store, blocked.chain(with_own_keys(300)), at(0)).await;
    append(&*store, [event("head").key("hot").due(at(900))], at(0)).await;
    let followers = fresh(1_000).map(|one| one.key("hot"));
    append(&*store, followers.chain([event("free").key("z")]), at(1)).await;
    let mut worker = Worker::open(&store, &["h"], at(1)).await;
    let mut runs = 0;
    for _ in 0..3 {
        runs += worker.turn(&[], 500, 1, at(10)).await.unwrap().runs.len();
    }
    assert_eq!(runs, 1);
    let (_, examined) = examined(&mut worker).await;
    assert!(examined < 1_500, "{examined}");
}

#[tokio::test]
async fn a_requeue_by_id_costs_a_few_statements_per_page() {
    let place = Place::new();
    let (store, proxy) = place.proxied().await;
    let mut commands: u64 = 0;
    let sent = || {
        commands += proxy.take().len() as u64;
        commands
    };
    crate::requeue_costs::a_page_costs_at_most(&store, 25, sent).await;
}

#[tokio::test]
async fn a_purge_reads_a_few_entries_per_event() {
    for events in [600, 6_000] {
        let place = Place::new();
        let store = place.store().await;
        append(&*store, fresh(events).map(|one| one.to(&[])), at(0)).await;
        let mut request = PurgeRequest::new(500);
        request.completed_before = Some(at(86_400));
        let purge = async { while store.parts().retention.purge(&request).await.unwrap().more {} };
        let ((), mut reads) = profiled(store.db(), purge).await;
        let profile = collection(&store, "system.profile");
        let mut deletes = profile.find(doc! { "op": "remove" }).await.unwrap();
        while let Some(delete) = deletes.try_next().await.unwrap() {
            assert_eq!(delete.get_str("planSummary").unwrap(), "IXSCAN { _id: 1 }");
            reads += delete.get_i32("keysExamined").unwrap();
        }
        assert_eq!(count(&store, "relaybus_outbox").await, 0);
        assert!(
            usize::try_from(reads).unwrap() <= 4 * events,
            "{reads} for {events}"
        );
    }
}
