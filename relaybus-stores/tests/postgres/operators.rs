//! Admin actions: races with workers and publishers, which the tests arrange with locks, and finding deliveries that
//! were rescheduled or stored by the previous schema version.

use std::time::Duration;

use relaybus::event::OrderingKey;
use relaybus::store::operate::{Change, Count, Counting, ErrorId, Pause, PauseTarget};
use relaybus::store::{
    AfterCrash, Completed, DeliveryStatus, EventStore, HandleOf, PurgeRequest, RunPart,
    SessionRequest, Settled, Settlement, StoreTransaction, TransactionOptions, Verdict,
};

use crate::admin_kit::{Desk, ERROR, all_dead, commit, hand_over, step};
use crate::kit::{LEASE, Worker, at, completions, fresh, handler, ids, named};

#[tokio::test]
async fn an_admin_change_submitted_twice_concurrently_is_applied_once() {
    let desk = Desk::new().await;
    for id in ["1", "2", "3"] {
        desk.publish(id, None, "old").await;
    }
    let mut step = step(hand_over("old", "h", 1));
    for steps in 1..=2 {
        let lock = desk.run("BEGIN; SELECT FROM @events FOR UPDATE").await;
        let both = [desk.start(step.clone()), desk.start(step.clone())];
        desk.blocked(2).await;
        commit(lock).await;
        for one in both {
            let record = one.await.unwrap();
            assert_eq!((record.steps, record.count), (steps, steps.into()));
        }
        step.steps_before = steps;
    }
    assert_eq!(desk.only("3").await.id.handler(), &handler("old"));
}

#[tokio::test]
async fn a_worker_cannot_complete_a_delivery_that_an_operator_dead_lettered_during_the_claim() {
    let desk = Desk::new().await;
    desk.publish("e", None, "h").await;
    let give_up = Change::GiveUp(Box::new(desk.only("e").await), ERROR.to_owned(), false);
    let mut worker = Worker::new(&desk.store, &["h"], at(0)).await;
    worker.sweep(&[], 0, at(0)).await.unwrap();
    let lock = desk.run("BEGIN; SELECT FROM @sessions FOR UPDATE").await;
    let (turn, ()) = tokio::join!(worker.turn(&[], 1, 1, at(0)), async {
        desk.blocked(1).await;
        assert_eq!(desk.act(give_up).await, 1);
        commit(lock).await;
    });
    let claimed = &turn.unwrap().runs[0].deliveries[0];
    assert_ne!(worker.complete(claimed, at(1)).await, Settled::Applied);
    let left = desk.only("e").await;
    assert_eq!((left.status, left.attempts), (DeliveryStatus::Dead, 0));
}

#[tokio::test]
async fn a_worker_cannot_claim_a_delivery_that_is_being_reassigned_to_another_handler() {
    let desk = Desk::new().await;
    desk.publish("e", Some("k"), "old").await;
    // This trigger blocks the admin step after it has chosen its deliveries, and disables its lock timeout.
    desk.run(
        "CREATE FUNCTION @stall() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0
           AS 'BEGIN PERFORM FROM @reports; RETURN NEW; END';
         CREATE TRIGGER stall BEFORE UPDATE ON @events FOR EACH ROW EXECUTE FUNCTION @stall()",
    )
    .await;
    let lock = desk.run("BEGIN; LOCK @reports").await;
    let handed = desk.start(step(hand_over("old", "h", 10)));
    desk.blocked(1).await;
    let worker = async {
        let mut worker = Worker::new(&desk.store, &["old"], at(0)).await;
        worker.claim(1, at(0)).await
    };
    let (claimed, ()) = tokio::join!(worker, async {
        desk.blocked(2).await;
        commit(lock).await;
    });
    assert_eq!((handed.await.unwrap().count, claimed.len()), (1, 0));
}

#[tokio::test]
async fn a_reassigned_delivery_is_claimed_even_if_its_key_is_busy_at_every_sweep() {
    let desk = Desk::new().await;
    for (id, to) in [("1", "old"), ("2", "h"), ("3", "h")] {
        desk.publish(id, Some("k"), to).await;
    }
    let mut worker = Worker::new(&desk.store, &["h"], at(0)).await;
    let running = worker.claim(10, at(0)).await.remove(0);
    assert_eq!(desk.act(hand_over("old", "h", 10)).await, 1);
    for _ in 0..3 {
        assert!(
            worker
                .turn(&[], 10, 1, at(1))
                .await
                .unwrap()
                .runs
                .is_empty()
        );
    }
    let done = [Completed::new(running.lease, RunPart::Last)];
    let turn = worker.turn(&done, 10, 1, at(1)).await.unwrap();
    assert_eq!(ids(&turn.runs[0].deliveries), ["1"]);
}

#[tokio::test]
async fn an_admin_action_rechecks_a_row_after_waiting_for_the_row_lock() {
    let desk = Desk::new().await;
    let letter = desk.dead("dead").await;
    desk.publish("e", None, "h").await;
    let give_up = Change::GiveUp(Box::new(desk.only("e").await), ERROR.to_owned(), false);
    // Change the row as a worker or another admin action would.
    let others = desk
        .run("BEGIN; UPDATE @deliveries SET claims = claims + 1, dead = false")
        .await;
    let steps = [give_up, Change::Discard(vec![letter])].map(|change| desk.start(step(change)));
    desk.blocked(2).await;
    commit(others).await;
    for (step, id) in steps.into_iter().zip(["e", "dead"]) {
        assert_eq!(step.await.unwrap().count, 0);
        assert_eq!(desk.only(id).await.status, DeliveryStatus::Pending);
    }
}

#[tokio::test]
async fn ending_a_session_waits_for_its_uncommitted_completion() {
    let desk = Desk::new().await;
    let store = &desk.store;
    desk.publish("done", None, "h").await;
    desk.publish("runs", None, "h").await;
    let mut worker = Worker::new(store, &["h"], at(0)).await;
    let done = Completed::new(worker.claim(2, at(0)).await.remove(0).lease, RunPart::Last);
    let mut tx = store.begin(&TransactionOptions::default()).await.unwrap();
    store.complete_in(&mut tx, &done, at(0)).await.unwrap();
    let end = || desk.start(step(Change::EndSession(worker.owner.clone())));
    let first = end();
    desk.until(1, "query = 'ROLLBACK'").await;
    assert_eq!(desk.only("runs").await.status, DeliveryStatus::Processing);
    let second = end();
    tx.commit().await.unwrap();
    assert_eq!(first.await.unwrap().count + second.await.unwrap().count, 1);
    let claimed = Worker::new(store, &["h"], at(1))
        .await
        .claim(2, at(1))
        .await;
    assert_eq!(ids(&claimed), ["runs"]);
    assert_eq!(desk.only("runs").await.attempts, 1);
}

#[tokio::test]
async fn deliveries_reassigned_to_a_busy_handler_run_in_order() {
    let desk = Desk::new().await;
    for (id, to) in [("1", "old"), ("2", "h"), ("3", "old")] {
        desk.publish(id, Some("k"), to).await;
    }
    let mut worker = Worker::new(&desk.store, &["h"], at(0)).await;
    let running = worker.claim(10, at(0)).await.remove(0);
    // A publisher holds the key's lock, which must not block the admin step.
    let mut tx = desk
        .store
        .begin(&TransactionOptions::default())
        .await
        .unwrap();
    desk.store
        .append(tx.handle(), &named(&["4"], Some("k"), at(0)))
        .await
        .unwrap();
    assert_eq!(desk.act(hand_over("old", "h", 10)).await, 2);
    tx.commit().await.unwrap();
    let (mut done, mut ran) = (vec![Completed::new(running.lease, RunPart::Last)], vec![]);
    for second in [0, 1, 1, 1, 1, 1] {
        let turn = worker.turn(&done, 10, 10, at(second)).await.unwrap();
        done = completions(&turn.runs);
        ran.extend(turn.runs.into_iter().flat_map(|run| run.deliveries));
    }
    assert_eq!(ids(&ran), ["1", "3", "4"]);
}

#[tokio::test]
async fn a_duplicate_publish_racing_with_admin_actions_creates_one_delivery() {
    let desk = Desk::new().await;
    desk.publish("e", Some("k"), "old").await;
    let mut tx = desk
        .store
        .begin(&TransactionOptions::default())
        .await
        .unwrap();
    desk.store
        .append(tx.handle(), &named(&["e"], Some("k"), at(0)))
        .await
        .unwrap();
    let handed = desk.start(step(hand_over("old", "h", 10)));
    let delivered = desk.start(step(Change::deliver("h#e".parse().unwrap())));
    desk.blocked(2).await;
    tx.commit().await.unwrap();
    assert_eq!(
        (handed.await.unwrap().count, delivered.await.unwrap().count),
        (1, 0)
    );
    assert_eq!(desk.only("e").await.id.handler(), &handler("h"));
}

#[tokio::test]
async fn consecutive_admin_writes_reuse_a_connection() {
    let desk = Desk::new().await;
    let mut letters: Vec<Change> = Vec::new();
    for number in 0..10 {
        letters.push(Change::Requeue(vec![(
            desk.dead(&format!("e{number}")).await,
            at(1),
        )]));
    }
    let mut watch = desk
        .run("ALTER TABLE @actions ADD backend int DEFAULT pg_backend_pid()")
        .await;
    for requeue in letters {
        assert_eq!(desk.act(requeue).await, 1);
    }
    let count: String = format!(
        "SELECT count(DISTINCT backend) FROM {}.relaybus_actions",
        desk.store.schema()
    );
    let backends: i64 = sqlx::query_scalar(sqlx::AssertSqlSafe(count))
        .fetch_one(&mut watch)
        .await
        .unwrap();
    // On a busy machine, a connection may expire between two steps.
    assert!(backends < 10, "{backends}");
}

/// Also checks that cancelling the requeue changes nothing.
#[tokio::test]
async fn a_purge_skips_a_dead_letter_that_is_being_requeued() {
    let desk = Desk::new().await;
    let requeue = Change::Requeue(vec![(desk.dead("e").await, at(1))]);
    // This trigger blocks the admin step between its change and its commit.
    let lock = desk
        .run(
            "BEGIN; CREATE TABLE @gate (); CREATE FUNCTION @wait() RETURNS trigger LANGUAGE plpgsql
           SET lock_timeout = 0 AS 'BEGIN LOCK @gate; RETURN NEW; END';
         CREATE TRIGGER wait BEFORE UPDATE ON @actions FOR EACH ROW EXECUTE FUNCTION @wait();
         COMMIT; BEGIN; LOCK @gate",
        )
        .await;
    let dropped = desk.start(step(requeue.clone()));
    desk.blocked(1).await;
    let mut purge = PurgeRequest::new(10);
    (purge.dead_before, purge.completed_before) = (Some(at(9_000)), Some(at(9_000)));
    let purged = desk.store.parts().retention.purge(&purge).await.unwrap();
    assert_eq!((purged.dead, purged.events), (0, 0));
    dropped.abort();
    dropped.await.unwrap_err();
    commit(lock).await;
    assert_eq!(desk.act(requeue).await, 1);
    assert_eq!(desk.admin().records(None, 10).await.unwrap().len(), 1);
}

#[tokio::test]
async fn blocked_admin_queries_leave_connections_for_workers() {
    let desk = Desk::new().await;
    let lock = desk.run("BEGIN; LOCK @actions").await;
    let questions = futures_util::future::join_all((0..8).map(|_| desk.admin().records(None, 1)));
    let beside = async {
        desk.blocked(2).await;
        desk.publish("e", None, "h").await;
        let mut worker = Worker::new(&desk.store, &["h"], at(0)).await;
        assert_eq!(worker.turn(&[], 1, 1, at(0)).await.unwrap().runs.len(), 1);
        worker.close(at(0)).await;
    };
    tokio::select! {
        answers = questions => panic!("{answers:?}"),
        () = beside => {}
    }
    // The server cancels the queries when they time out.
    desk.blocked(0).await;
    commit(lock).await;
    assert_eq!(desk.admin().records(None, 1).await.unwrap(), []);
}

#[tokio::test]
async fn paused_keys_with_large_backlogs_do_not_starve_other_keys() {
    let desk = Desk::new().await;
    let batch = fresh(0, 5_000, |n| Some(format!("k{}", n % 4)), &["h"], at(0));
    desk.store
        .parts()
        .outbox
        .append_alone(&batch)
        .await
        .unwrap();
    desk.publish("free", Some("other"), "h").await;
    for n in 0..4 {
        let key = Some(OrderingKey::new(format!("k{n}")).unwrap());
        let target = PauseTarget {
            handler: handler("h"),
            key,
        };
        let (actor, reason) = ("nul\0".to_owned(), String::new());
        desk.act(Change::Pause(Pause {
            target,
            since: at(0),
            actor,
            reason,
        }))
        .await;
    }
    let mut worker = Worker::new(&desk.store, &["h"], at(0)).await;
    let (mut ran, mut more) = (Vec::new(), true);
    for _ in 0..40 {
        let turn = worker.turn(&[], 1, 1, at(0)).await.unwrap();
        more = turn.more;
        ran.extend(turn.runs.into_iter().flat_map(|run| run.deliveries));
        if !more {
            break;
        }
    }
    assert_eq!((ids(&ran), more), (vec!["free"], false));
}

#[tokio::test]
async fn a_lookup_by_event_id_finds_deliveries_scheduled_by_the_servers_clock() {
    let desk = Desk::new().await;
    for delays in [&[0][..], &[60], &[0, 60], &[60, 0, 90], &[60, 60]] {
        let mut batch = fresh(
            fastrand::u64(..1 << 40),
            delays.len() as u64,
            |_| None,
            &["h"],
            at(0),
        );
        batch.by_store_clock = true;
        for (event, delay) in batch.events.iter_mut().zip(delays) {
            event.due_at = at(*delay);
        }
        desk.store
            .parts()
            .outbox
            .append_alone(&batch)
            .await
            .unwrap();
        for (event, delay) in batch.events.iter().zip(delays) {
            let found = desk.only(event.envelope.id.as_str()).await;
            assert_eq!(found.due_at.since(found.stored_at), at(*delay).since(at(0)));
        }
    }
}

#[tokio::test]
async fn a_lookup_by_event_id_finds_deliveries_rescheduled_after_the_clock_jumped_back() {
    let desk = Desk::new().await;
    let all = ["released", "closed", "waits"];
    desk.store
        .parts()
        .outbox
        .append_alone(&named(&all, None, at(9)))
        .await
        .unwrap();
    let mut worker = Worker::new(&desk.store, &["h"], at(9)).await;
    let turn = worker.turn(&[], 2, 1, at(9)).await.unwrap();
    worker.sweep(&[], 0, at(0)).await.unwrap();
    let lease = turn.runs[0].deliveries[0].lease.clone();
    worker
        .settle(Settlement::new(lease, Verdict::Release), at(0))
        .await;
    worker.close(at(0)).await;
    for id in all {
        assert_eq!(desk.only(id).await.due_at, at(0), "{id}");
    }
}

#[tokio::test]
async fn a_lookup_by_event_id_finds_a_delivery_postponed_by_a_takeover() {
    let desk = Desk::new().await;
    desk.publish("e", None, "h").await;
    for now in [at(0), at(1_000)] {
        let mut crashing = Worker::new(&desk.store, &["h"], now).await;
        assert_eq!(ids(&crashing.claim(1, now).await), ["e"]);
    }
    let mut request = SessionRequest::new("heir".to_owned(), vec![handler("h")], LEASE, at(2_000));
    request.after_crash = AfterCrash::new(|_, _| Duration::from_secs(7));
    let session = desk
        .store
        .parts()
        .outbox
        .open_session(&request)
        .await
        .unwrap();
    let mut heir = Worker {
        store: desk.store.clone(),
        session,
        owner: request.owner,
        slots: Vec::new(),
    };
    heir.claim(1, at(2_000)).await;
    assert_eq!(desk.only("e").await.due_at, at(2_007));
}

#[tokio::test]
async fn deliveries_that_the_store_itself_dead_letters_have_an_error_id() {
    let desk = Desk::new().await;
    desk.publish("gone", None, "h").await;
    desk.run("DELETE FROM @events").await;
    desk.publish("broken", None, "h").await;
    desk.run("UPDATE @events SET causation_id = 'x'").await;
    let mut worker = Worker::new(&desk.store, &["a", "h", "z"], at(0)).await;
    worker.claim(10, at(0)).await;
    let dead = relaybus::store::operate::Listing::Dead(all_dead());
    let letters = desk.admin().page(&dead, None, 10).await.unwrap().items;
    assert_eq!(letters.len(), 2);
    for letter in letters {
        let id = ErrorId::of(&handler("h"), &letter.error.unwrap().to_json());
        assert_eq!(letter.error_id, Some(id));
    }
}

#[tokio::test]
async fn deliveries_of_the_previous_schema_version_are_found_after_the_upgrade() {
    for is_by_setup in [true, false] {
        let desk = Desk::new().await;
        let letter = desk.dead("dead").await;
        desk.publish("delayed", None, "h").await;
        desk.run(
            "UPDATE @deliveries SET available_at = available_at + interval '1 min' WHERE NOT dead;
             ALTER TABLE @deliveries DROP error_id, DROP failures; DROP TABLE @pauses, @actions, @reports;
             DROP INDEX @deliveries_moved, @deliveries_failing, @deliveries_dead_order;
             UPDATE @meta SET value = 2 WHERE name = 'version'",
        ).await;
        desk.store.parts().backend.verify().await.unwrap_err();
        if is_by_setup {
            desk.store.complete_setup().await.unwrap();
        } else {
            desk.run(&desk.schema.builder().schema_sql().unwrap()).await;
            let count = desk
                .admin()
                .count_dead(&all_dead(), Counting::Bounded)
                .await;
            assert_eq!(count.unwrap(), Count::Exact(1));
            desk.store
                .parts()
                .retention
                .purge(&PurgeRequest::new(1))
                .await
                .unwrap();
        }
        desk.store.parts().backend.verify().await.unwrap();
        assert_eq!(desk.only("dead").await.error_id, letter.error_id);
        assert_eq!(desk.only("delayed").await.due_at, at(60));
    }
}
