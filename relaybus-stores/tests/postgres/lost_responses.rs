//! Lost requests and lost responses at every step of the protocol between the store and the server.

use std::collections::BTreeMap;

use relaybus::store::{
    ClaimRequest, Claimed, Completed, DeliveryQuery, RunPart, Settled, Settlement, TurnRequest,
    Verdict,
};
use relaybus::{Error, store::EventStore};
use relaybus_servers::wait::until;
use relaybus_stores::PostgresStore;
use sqlx::{AssertSqlSafe, Connection};

use crate::kit::{Schema, Worker, after_the_lease, at, completions, connect, ids, named, options};
use crate::log::Warnings;
use crate::proxy::Proxy;

/// How many statements of a scenario the tests lose, one at a time.
const STEPS: u64 = 14;

async fn proxied(schema: &Schema) -> (PostgresStore, Proxy) {
    let proxy = Proxy::start(options()).await;
    let store = PostgresStore::with_options(proxy.options())
        .schema(&schema.name)
        .build()
        .unwrap();
    store.setup().await.unwrap();
    (store, proxy)
}

/// Handles all deliveries, and retries failed cycles. Records the claimed event ids in `seen`, in order for each key.
async fn work(worker: &mut Worker, seen: &mut BTreeMap<String, Vec<String>>) {
    let mut done: Vec<Completed> = Vec::new();
    let mut idle = 0;
    while idle < 6 {
        match worker.sweep(&done, 5, at(1)).await {
            Ok(turn) => {
                for claimed in turn.runs.iter().flat_map(|run| &run.deliveries) {
                    let key = claimed
                        .event
                        .key
                        .as_ref()
                        .map_or("", |key| key.as_str())
                        .to_owned();
                    seen.entry(key)
                        .or_default()
                        .push(claimed.event.id.to_string());
                    assert_eq!(claimed.attempts, 0, "nothing was counted");
                }
                idle = if turn.runs.is_empty() { idle + 1 } else { 0 };
                done = completions(&turn.runs);
            }
            Err(Error::SessionLost) => panic!("the session lives"),
            Err(_) => {}
        }
    }
}

/// Whichever request or response is lost, each delivery is claimed once and in order.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_delivery_is_claimed_once_despite_a_lost_request_or_response() {
    let schema = Schema::new();
    let (store, proxy) = proxied(&schema).await;
    let mut worker = Worker::new(&store, &["h"], at(0)).await;
    for step in 1..=STEPS {
        for lost_answer in [true, false] {
            let name = |n: usize| format!("s{step}-{lost_answer}-{n}");
            let (keyed, unkeyed): (Vec<String>, Vec<String>) =
                ((0..4).map(name).collect(), (4..8).map(name).collect());
            let of = |all: &[String], key| {
                named(
                    &all.iter().map(String::as_str).collect::<Vec<_>>(),
                    key,
                    at(0),
                )
            };
            store
                .parts()
                .outbox
                .append_alone(&of(&keyed, Some("k")))
                .await
                .unwrap();
            store
                .parts()
                .outbox
                .append_alone(&of(&unkeyed, None))
                .await
                .unwrap();
            if lost_answer {
                proxy.lose_answer(step);
            } else {
                proxy.lose_question(step);
            }
            let mut seen = BTreeMap::new();
            work(&mut worker, &mut seen).await;
            assert!(proxy.has_lost(), "step {step} was not reached");
            assert_eq!(seen["k"], keyed, "at step {step}");
            let mut rest = seen.remove("").unwrap_or_default();
            rest.sort();
            assert_eq!(rest, unkeyed, "at step {step}");
        }
    }
    assert!(
        store
            .parts()
            .admin
            .list_deliveries(&DeliveryQuery::all(), at(1))
            .await
            .unwrap()
            .deliveries
            .is_empty()
    );
    store.parts().backend.close().await.unwrap();
}

/// Also checks that the session's row lists only what the session really holds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_gets_all_its_lanes_despite_lost_responses() {
    let schema = Schema::new();
    let (store, proxy) = proxied(&schema).await;
    let mut lost = 0;
    for step in 1..=STEPS {
        let other = schema.builder().build().unwrap();
        let mut neighbour = Worker::new(&other, &["h"], at(0)).await;
        neighbour.claim(1, at(0)).await;
        // The neighbour owns all lanes. The worker requests half, takes them and releases them, while one response is
        // lost.
        let mut worker = Worker::new(&store, &["h"], at(0)).await;
        proxy.lose_answer(step);
        for _ in 0..4 {
            drop(worker.sweep(&[], 5, at(0)).await);
            neighbour.sweep(&[], 5, at(0)).await.unwrap();
        }
        lost += u32::from(proxy.has_lost());
        proxy.lose_answer(0);
        neighbour.close(at(0)).await;
        let names: Vec<String> = (0..40).map(|n| format!("s{step}-{n}")).collect();
        store
            .parts()
            .outbox
            .append_alone(&named(
                &names.iter().map(String::as_str).collect::<Vec<_>>(),
                None,
                at(0),
            ))
            .await
            .unwrap();
        let mut seen = BTreeMap::new();
        work(&mut worker, &mut seen).await;
        assert_eq!(seen.get("").map_or(0, Vec::len), 40, "step {step}");
        worker.close(at(1)).await;
        other.parts().backend.close().await.unwrap();
    }
    assert!(lost >= 8, "only {lost} answers were lost");
    store.parts().backend.close().await.unwrap();
}

/// The test freezes the worker at each statement of the takeover in turn.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_takeover_that_stops_midway_blocks_no_other_worker() {
    let mut held = 0;
    for step in 1..=STEPS {
        let schema = Schema::new();
        let (store, proxy) = proxied(&schema).await;
        let direct = schema.builder().build().unwrap();
        direct
            .parts()
            .outbox
            .append_alone(&named(&["e"], None, at(0)))
            .await
            .unwrap();
        let mut dead = Worker::new(&direct, &["h"], at(0)).await;
        assert_eq!(dead.claim(1, at(0)).await.len(), 1);
        let mut stops = Worker::new(&store, &["h"], after_the_lease()).await;
        let mut heir = Worker::new(&direct, &["h"], after_the_lease()).await;
        proxy.hold_question(step);
        let stopping =
            tokio::spawn(async move { drop(stops.sweep(&[], 1, after_the_lease()).await) });
        while !proxy.holds() && !stopping.is_finished() {
            tokio::task::yield_now().await;
        }
        if !proxy.holds() {
            continue;
        }
        held += 1;
        let began = std::time::Instant::now();
        let mut taken = 0;
        while taken == 0 && began.elapsed().as_secs() < 5 {
            taken = heir
                .sweep(&[], 0, after_the_lease())
                .await
                .map_or(0, |turn| turn.taken_over);
            let left = "SELECT count(*) FROM {}.relaybus_sessions WHERE cardinality(in_flight) > 0";
            let left = sqlx::AssertSqlSafe(left.replace("{}", &schema.name));
            let left: i64 = sqlx::query_scalar(left)
                .fetch_one(&mut connect().await)
                .await
                .unwrap();
            if left == 0 {
                break;
            }
        }
        assert!(
            began.elapsed().as_secs() < 3,
            "held up for {:?} at step {step}",
            began.elapsed()
        );
        stopping.abort();
    }
    assert!(held >= 7, "stopped at {held} statements");
}

/// The server ends the transaction of the frozen worker, whose pause is a multiple of the time that it has lost.
#[tokio::test]
async fn a_freeze_during_a_takeover_delays_the_next_by_at_most_five_seconds() {
    let warnings = Warnings::collect();
    for step in (1..=STEPS).rev() {
        let schema = Schema::new();
        let (store, proxy) = proxied(&schema).await;
        let direct = schema.builder().build().unwrap();
        let event = named(&["e"], None, at(0));
        direct.parts().outbox.append_alone(&event).await.unwrap();
        let mut dead = Worker::new(&direct, &["h"], at(0)).await;
        assert_eq!(dead.claim(1, at(0)).await.len(), 1);
        let mut frozen = Worker::new(&store, &["h"], after_the_lease()).await;
        proxy.hold_question(step);
        let freeze = async {
            until("the worker is frozen", async || proxy.holds()).await;
            // sleep: the freeze.
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            proxy.go_on();
            std::future::pending().await
        };
        tokio::select! {
            _ = frozen.sweep(&[], 1, after_the_lease()) => {}
            () = freeze => {}
        }
        if warnings.count("could not take over") > 0 {
            return assert_eq!(warnings.count("pause=5s"), 1);
        }
    }
    panic!("no freeze has failed the takeover");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_response_while_recording_a_failure_counts_one_attempt() {
    let schema = Schema::new();
    let (store, proxy) = proxied(&schema).await;
    store
        .parts()
        .outbox
        .append_alone(&named(&["e1", "e2"], Some("k"), at(0)))
        .await
        .unwrap();
    let mut worker = Worker::new(&store, &["h"], at(0)).await;
    let head = worker.claim(1, at(1)).await;
    let settlement = Settlement::new(
        head[0].lease.clone(),
        Verdict::Reschedule {
            due_at: at(1),
            error: "{}".to_owned(),
        },
    );
    proxy.lose_answer(1);
    assert!(
        worker
            .session
            .settle(std::slice::from_ref(&settlement), at(1))
            .await
            .is_err()
    );
    worker.settle(settlement, at(1)).await;
    let again = worker.claim(1, at(2)).await;
    assert_eq!((ids(&again), again[0].attempts), (vec!["e1"], 1));
    // The worker crashes here. That counts one more attempt for its claimed delivery, and none for the key's next
    // delivery.
    let mut heir = Worker::new(&store, &["h"], after_the_lease()).await;
    let left = heir.claim(10, after_the_lease()).await;
    assert_eq!((ids(&left), left[0].attempts), (vec!["e1"], 2));
    store.parts().backend.close().await.unwrap();
}

/// At each statement of a takeover, the old session runs one more dispatch cycle. Its claim either returns nothing, or
/// is fenced and counts as an attempt.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_claim_during_a_takeover_is_fenced_and_counts_as_an_attempt() {
    let (mut held, mut refused, mut fenced) = (0, 0, 0);
    for step in 1..=STEPS {
        let schema = Schema::new();
        let (store, proxy) = proxied(&schema).await;
        let direct = schema.builder().build().unwrap();
        let first = named(&["e1"], None, at(0));
        direct.parts().outbox.append_alone(&first).await.unwrap();
        let mut stalled = Worker::new(&direct, &["h"], at(0)).await;
        assert_eq!(stalled.claim(1, at(0)).await.len(), 1);
        let second = named(&["e2"], None, at(0));
        direct.parts().outbox.append_alone(&second).await.unwrap();
        let heir = Worker::new(&store, &["h"], after_the_lease()).await;
        let (was_held, mut heir, mut stalled, got) =
            turn_during_a_takeover(&proxy, step, heir, stalled).await;
        held += usize::from(was_held);

        let mut left = heir.claim(5, after_the_lease()).await;
        left.sort_by(|a, b| a.event.id.as_str().cmp(b.event.id.as_str()));
        assert_eq!(
            ids(&left),
            ["e1", "e2"],
            "step {step}: taken over in the end"
        );
        assert_eq!(left[0].attempts, 1, "step {step}");
        let counted = u32::from(!got.is_empty());
        assert_eq!(left[1].attempts, counted, "step {step}: {got:?}");
        for claimed in &got {
            let done = [Completed::new(claimed.lease.clone(), RunPart::Last)];
            let answer = stalled.turn(&done, 0, 1, after_the_lease()).await;
            assert!(
                !matches!(&answer, Ok(turn) if turn.completed == [Settled::Applied]),
                "step {step}: completed by a session that was taken over"
            );
        }
        refused += usize::from(got.is_empty());
        fenced += usize::from(!got.is_empty());
        for claimed in &left {
            let completed = heir.complete(claimed, after_the_lease()).await;
            assert_eq!(completed, Settled::Applied);
        }
        direct.parts().backend.close().await.unwrap();
        store.parts().backend.close().await.unwrap();
    }
    assert!(
        held >= 7 && refused >= 3 && fenced >= 1,
        "held {held}, refused {refused}, fenced {fenced}"
    );
}

/// Stalls the takeover by `heir` at statement number `step`, while `stalled` runs a dispatch cycle. Returns whether the
/// takeover reached that statement, both workers, and the deliveries that the cycle claimed.
async fn turn_during_a_takeover(
    proxy: &Proxy,
    step: u64,
    mut heir: Worker,
    mut stalled: Worker,
) -> (bool, Worker, Worker, Vec<Claimed>) {
    proxy.hold_question(step);
    let taking = tokio::spawn(async move {
        let swept = heir.sweep(&[], 0, after_the_lease()).await;
        (heir, swept)
    });
    while !proxy.holds() && !taking.is_finished() {
        tokio::task::yield_now().await;
    }
    let was_held = proxy.holds();
    // The cycle blocks if the takeover has already locked the session's row.
    let turn = tokio::spawn(async move {
        let turn = stalled.turn(&[], 5, 1, after_the_lease()).await;
        (stalled, turn)
    });
    // sleep: lets the cycle finish, or start waiting for the takeover.
    tokio::time::sleep(std::time::Duration::from_millis(60)).await;
    proxy.go_on();
    let (stalled, turn) = turn.await.unwrap();
    let (heir, _) = taking.await.unwrap();
    let runs = turn.map(|turn| turn.runs).unwrap_or_default();
    let got = runs.into_iter().flat_map(|run| run.deliveries).collect();
    (was_held, heir, stalled, got)
}

/// Completes or dead-letters `head`, through the store call that `kind` names.
async fn answer_to(
    kind: &str,
    worker: &mut Worker,
    head: Claimed,
) -> relaybus::Result<Vec<Settled>> {
    let done = [Completed::new(head.lease.clone(), RunPart::Last)];
    let mut request = TurnRequest::new(at(2)).completing(&done);
    request.renew = Some(at(100));
    request.claim = (kind != "completes").then(|| ClaimRequest::new(&worker.slots, 5, 1));
    request.sweep = kind == "sweeps";
    if kind == "settles" {
        let verdict = Verdict::DeadLetter {
            error: "{}".to_owned(),
            counted: true,
        };
        worker
            .session
            .settle(&[Settlement::new(head.lease, verdict)], at(2))
            .await
    } else {
        worker.session.turn(&request).await.map(|turn| {
            let claimed: usize = turn.runs.iter().map(|run| run.deliveries.len()).sum();
            assert_eq!(
                claimed,
                usize::from(kind != "completes"),
                "{kind}: the next of the key"
            );
            turn.completed
        })
    }
}

/// An abandoned statement of the session is still running, and updates the session's row during the next statement.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_survives_the_late_commit_of_an_abandoned_statement() {
    for kind in ["completes", "claims", "sweeps", "settles"] {
        let schema = Schema::new();
        let store = schema.builder().build().unwrap();
        store.setup().await.unwrap();
        store
            .parts()
            .outbox
            .append_alone(&named(&["e1", "e2"], Some("k"), at(0)))
            .await
            .unwrap();
        let mut worker = Worker::new(&store, &["h"], at(0)).await;
        let head = worker.claim(1, at(1)).await.remove(0);
        let mut late = connect().await;
        let mut late = late.begin().await.unwrap();
        let sessions = format!("{}.relaybus_sessions", schema.name);
        let moves = format!("UPDATE {sessions} SET scan_to = scan_to");
        sqlx::query(AssertSqlSafe(moves))
            .execute(&mut *late)
            .await
            .unwrap();
        let next = tokio::spawn(async move {
            let answer = answer_to(kind, &mut worker, head).await;
            (worker, answer)
        });
        let mut watch = connect().await;
        let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query LIKE '%' || $1 || '%'";
        while sqlx::query_scalar::<_, i64>(waiting)
            .bind(&schema.name)
            .fetch_one(&mut watch)
            .await
            .unwrap()
            == 0
        {
            tokio::task::yield_now().await;
        }
        late.commit().await.unwrap();
        let (worker, answer) = next.await.unwrap();
        assert_eq!(answer.unwrap(), [Settled::Applied], "{kind}");
        let renewed = format!("SELECT lease_expires_at = '2026-01-01 00:01:40Z' FROM {sessions}");
        let renewed: bool = sqlx::query_scalar(AssertSqlSafe(renewed))
            .fetch_one(&mut watch)
            .await
            .unwrap();
        assert_eq!(renewed, kind != "settles", "{kind}");
        worker.close(at(3)).await;
        store.parts().backend.close().await.unwrap();
    }
}
