//! Regression tests for flaws that an exhaustive search found in the design of the lease protocol. Each test drives
//! the real store through one scenario, step by step.

use relaybus::store::{
    AppendBatch, AppendOutcome, Completed, DeliveryQuery, DeliveryStatus, PurgeRequest, Requeued,
    RunPart, Settled, Settlement, TurnRequest, Verdict,
};
use relaybus::{Error, clock::Timestamp, store::EventStore};
use relaybus_stores::PostgresStore;
use sqlx::postgres::PgConnection;
use sqlx::{AssertSqlSafe, Row, ValueRef};

use crate::kit::{LEASE, Schema, Worker, after_the_lease, at, connect, event, ids, named};

async fn store(schema: &Schema) -> PostgresStore {
    let store = schema.builder().build().unwrap();
    store.setup().await.unwrap();
    store
}

async fn number(connection: &mut PgConnection, sql: String) -> i64 {
    sqlx::query(AssertSqlSafe(sql))
        .fetch_one(connection)
        .await
        .unwrap()
        .get(0)
}

fn event_for_other(now: Timestamp) -> AppendBatch {
    AppendBatch::new(vec![event("b", None, &["other"], now)], now)
}

/// Counts the lanes whose owner has no session row or lacks the handler. No worker would ever claim from them.
async fn orphaned_lanes(schema: &Schema) -> i64 {
    let text = format!(
        "SELECT count(*) FROM {0}.relaybus_handlers h, generate_series(0, 255) l WHERE get_byte(h.owners, l) <> 0
         AND NOT EXISTS (SELECT 1 FROM {0}.relaybus_sessions s WHERE s.no = get_byte(h.owners, l) AND h.id = ANY(s.handlers))",
        schema.name
    );
    number(&mut connect().await, text).await
}

fn again(seconds: i64) -> Verdict {
    Verdict::Reschedule {
        due_at: at(seconds),
        error: "{}".to_owned(),
    }
}

/// A worker that was taken over and wakes up takes no lane, and leaves none without an owner.
#[tokio::test]
async fn a_worker_that_resumes_after_its_takeover_leaves_no_lane_without_an_owner() {
    let schema = Schema::new();
    let store = store(&schema).await;
    let mut stalled = Worker::new(&store, &["h"], at(0)).await;
    let mut heir = Worker::new(&store, &["h"], after_the_lease()).await;
    heir.sweep(&[], 1, after_the_lease()).await.unwrap();
    for _ in 0..3 {
        assert!(matches!(
            stalled.sweep(&[], 1, after_the_lease()).await,
            Err(Error::SessionLost)
        ));
        assert_eq!(orphaned_lanes(&schema).await, 0);
    }
    store
        .parts()
        .outbox
        .append_alone(&named(&["e"], None, at(0)))
        .await
        .unwrap();
    assert_eq!(ids(&heir.claim(1, after_the_lease()).await), ["e"]);
    store.parts().backend.close().await.unwrap();
}

/// A statement that runs after a newer statement of its session changes nothing and claims nothing.
#[tokio::test]
async fn a_statement_that_arrives_out_of_order_changes_nothing() {
    let schema = Schema::new();
    let store = store(&schema).await;
    store
        .parts()
        .outbox
        .append_alone(&named(&["e1", "e2"], None, at(0)))
        .await
        .unwrap();
    let mut worker = Worker::new(&store, &["h"], at(0)).await;
    assert_eq!(worker.claim(1, at(1)).await.len(), 2);
    let mut connection = connect().await;
    let sessions = format!("{}.relaybus_sessions", schema.name);
    let state =
        format!("SELECT owner, turn, in_flight::text, lease_expires_at::text FROM {sessions}");
    let before = sqlx::query(AssertSqlSafe(state.clone()))
        .fetch_one(&mut connection)
        .await
        .unwrap();
    let (owner, turn): (String, i64) = (before.get(0), before.get(1));
    let text = store
        .texts()
        .into_iter()
        .find(|(name, _)| name == "settle_turn")
        .unwrap()
        .1;
    let prepare = format!("PREPARE late AS {text}");
    sqlx::raw_sql(AssertSqlSafe(prepare))
        .execute(&mut connection)
        .await
        .unwrap();
    for (number, recorded) in [(turn - 1, false), (turn, false), (turn + 1_000, true)] {
        let execute = format!(
            "EXECUTE late('{owner}', '2026-01-01', {number}, '{{77}}', '{{}}', '{{}}', '{{}}', '2020-01-01', true, '{{}}', NULL)"
        );
        let row = sqlx::raw_sql(AssertSqlSafe(execute))
            .fetch_one(&mut connection)
            .await
            .unwrap();
        assert_eq!(
            !row.try_get_raw("recorded").unwrap().is_null(),
            recorded,
            "statement {number} after {turn}"
        );
        let after = sqlx::query(AssertSqlSafe(state.clone()))
            .fetch_one(&mut connection)
            .await
            .unwrap();
        assert_eq!(
            after.get::<String, _>(3),
            before.get::<String, _>(3),
            "no statement shortens a lease"
        );
        if !recorded {
            assert_eq!(
                after.get::<String, _>(2),
                before.get::<String, _>(2),
                "what it runs is as before"
            );
        }
    }
    store.parts().backend.close().await.unwrap();
}

/// A session that outlived its lease can still renew it, unless another worker has taken the session over.
#[tokio::test]
async fn an_expired_session_can_renew_its_lease_until_it_is_taken_over() {
    let schema = Schema::new();
    let store = store(&schema).await;
    let mut worker = Worker::new(&store, &["h"], at(0)).await;
    let mut renewal = TurnRequest::new(after_the_lease());
    renewal.renew = Some(after_the_lease().after(LEASE));
    worker.session.turn(&renewal).await.unwrap();
    let mut other = Worker::new(&store, &["h"], after_the_lease()).await;
    assert_eq!(
        other
            .sweep(&[], 1, after_the_lease())
            .await
            .unwrap()
            .taken_over,
        0
    );
    store.parts().backend.close().await.unwrap();
}

/// A crash right after a recorded failure counts no further attempt, for either the failed delivery or the next one of
/// its key.
#[tokio::test]
async fn a_crash_after_a_failure_counts_no_further_attempt() {
    let schema = Schema::new();
    let store = store(&schema).await;
    store
        .parts()
        .outbox
        .append_alone(&named(&["e1", "e2", "e3"], Some("k"), at(0)))
        .await
        .unwrap();
    let mut dead = Worker::new(&store, &["h"], at(0)).await;
    dead.sweep(&[], 0, at(0)).await.unwrap();
    let turn = dead.turn(&[], 1, 3, at(1)).await.unwrap();
    let run = &turn.runs[0].deliveries;
    assert_eq!(ids(run), ["e1", "e2", "e3"]);
    let mut settlement = Settlement::new(run[0].lease.clone(), again(1));
    settlement.rest = vec![run[1].lease.clone(), run[2].lease.clone()];
    assert_eq!(dead.settle(settlement, at(1)).await, Settled::Applied);
    let mut heir = Worker::new(&store, &["h"], after_the_lease()).await;
    for (id, attempts) in [("e1", 1), ("e2", 0), ("e3", 0)] {
        let head = heir.claim(1, after_the_lease()).await;
        assert_eq!((ids(&head), head[0].attempts), (vec![id], attempts));
        assert_eq!(
            heir.complete(&head[0], after_the_lease()).await,
            Settled::Applied
        );
    }
    store.parts().backend.close().await.unwrap();
}

#[tokio::test]
async fn a_requeued_delivery_is_claimed_while_its_key_stays_busy() {
    let schema = Schema::new();
    let store = store(&schema).await;
    let names: Vec<String> = (0..60).map(|n| format!("e{n:02}")).collect();
    store
        .parts()
        .outbox
        .append_alone(&named(
            &names.iter().map(String::as_str).collect::<Vec<_>>(),
            Some("k"),
            at(0),
        ))
        .await
        .unwrap();
    let mut worker = Worker::new(&store, &["h"], at(0)).await;
    let head = worker.claim(1, at(1)).await;
    let dead_letter = Verdict::DeadLetter {
        error: "{}".to_owned(),
        counted: true,
    };
    assert_eq!(
        worker
            .settle(Settlement::new(head[0].lease.clone(), dead_letter), at(1))
            .await,
        Settled::Applied
    );
    let mut done: Vec<Completed> = Vec::new();
    let mut order = Vec::new();
    for second in 0..200_i64 {
        // Every cycle claims the key's next delivery. The time advances, so that sweeps start automatically.
        let now = at(2 + second / 4);
        let turn = worker.turn(&done, 1, 1, now).await.unwrap();
        done = crate::kit::completions(&turn.runs);
        order.extend(turn.runs.iter().flat_map(|run| {
            ids(&run.deliveries)
                .into_iter()
                .map(str::to_owned)
                .collect::<Vec<_>>()
        }));
        if order.len() == 10 {
            let requeued = store
                .parts()
                .requeue(&[head[0].lease.delivery_id()], now)
                .await
                .unwrap();
            assert_eq!(requeued, [Requeued::Requeued]);
            order.push("requeued".to_owned());
        }
        if order.iter().any(|id| id == "e00") {
            let between = order.iter().position(|id| id == "e00").unwrap()
                - order.iter().position(|id| id == "requeued").unwrap();
            assert!(between <= 12, "found after {between} others");
            store.parts().backend.close().await.unwrap();
            return;
        }
    }
    panic!("the requeued head was passed over: {order:?}");
}

/// A worker stops claiming from a lane that it is releasing, so the lane drains even if its keys are hot.
#[tokio::test]
async fn lanes_with_hot_keys_are_released_to_another_worker() {
    const KEYS: usize = 300;
    let schema = Schema::new();
    let store = store(&schema).await;
    for part in 0..12 {
        let events = (0..KEYS).map(|key| {
            event(
                &format!("{key:03}-{part:02}"),
                Some(&format!("k{key}")),
                &["h"],
                at(0),
            )
        });
        store
            .parts()
            .outbox
            .append_alone(&AppendBatch::new(events.collect(), at(0)))
            .await
            .unwrap();
    }
    let mut worker = Worker::new(&store, &["h"], at(1)).await;
    let mut done = crate::kit::completions(&worker.sweep(&[], KEYS, at(1)).await.unwrap().runs);
    assert!(
        done.len() > 200,
        "nearly all lanes are at work: {}",
        done.len()
    );
    let mut other = Worker::new(&store, &["h"], at(1)).await;
    let mut seen: Vec<String> = Vec::new();
    for second in 2..9 {
        // Each cycle completes the previous deliveries and claims new ones, which keeps the keys busy.
        let turn = worker.sweep(&done, KEYS, at(second)).await.unwrap();
        done = crate::kit::completions(&turn.runs);
        let turn = other.sweep(&[], 5, at(second)).await.unwrap();
        seen.extend(
            turn.runs
                .iter()
                .flat_map(|run| run.deliveries.iter())
                .map(|one| one.event.id.as_str().to_owned()),
        );
    }
    assert!(
        !seen.is_empty(),
        "the other worker got no lane in seven turns"
    );
    // The second session has number 2.
    let lanes = format!(
        "SELECT count(*) FROM {}.relaybus_handlers h, generate_series(0, 255) l WHERE get_byte(h.owners, l) = 2",
        schema.name
    );
    assert_eq!(
        number(&mut connect().await, lanes).await,
        128,
        "half of the lanes"
    );
    assert_eq!(orphaned_lanes(&schema).await, 0);
    store.parts().backend.close().await.unwrap();
}

/// A table rewrite moves the delivery's row. The completion then finds the row by index, and the key's next delivery
/// waits for that.
#[tokio::test]
async fn a_rewritten_table_loses_no_completion() {
    let schema = Schema::new();
    let store = store(&schema).await;
    let filler: Vec<String> = (0..300).map(|n| format!("f{n}")).collect();
    let mut filler = named(
        &filler.iter().map(String::as_str).collect::<Vec<_>>(),
        None,
        at(0),
    );
    filler
        .events
        .iter_mut()
        .for_each(|new| new.due_at = at(9_000));
    store.parts().outbox.append_alone(&filler).await.unwrap();
    store
        .parts()
        .outbox
        .append_alone(&named(&["e1", "e2"], Some("k"), at(0)))
        .await
        .unwrap();
    let mut worker = Worker::new(&store, &["h"], at(0)).await;
    let head = worker.claim(1, at(1)).await;
    assert_eq!(ids(&head), ["e1"]);
    let deliveries = format!("{}.relaybus_deliveries", schema.name);
    let rewrite = format!("DELETE FROM {deliveries} WHERE available_at > '2026-01-01 02:00Z'");
    sqlx::raw_sql(AssertSqlSafe(rewrite))
        .execute(&mut connect().await)
        .await
        .unwrap();
    sqlx::raw_sql(AssertSqlSafe(format!("VACUUM FULL {deliveries}")))
        .execute(&mut connect().await)
        .await
        .unwrap();
    let done = [Completed::new(head[0].lease.clone(), RunPart::Last)];
    let turn = worker.turn(&done, 5, 1, at(2)).await.unwrap();
    assert_eq!(turn.completed, [Settled::Applied]);
    let mut next: Vec<_> = turn
        .runs
        .into_iter()
        .flat_map(|run| run.deliveries)
        .collect();
    next.extend(worker.claim(5, at(2)).await);
    assert_eq!(ids(&next), ["e2"]);
    store.parts().backend.close().await.unwrap();
}

/// A table rewrite moves the delivery's row. The failure must still count an attempt and schedule the retry.
#[tokio::test]
async fn a_rewritten_table_loses_no_failure() {
    let schema = Schema::new();
    let store = store(&schema).await;
    let events = named(&["gone", "e"], None, at(0));
    store.parts().outbox.append_alone(&events).await.unwrap();
    let mut worker = Worker::new(&store, &["h"], at(0)).await;
    let claimed = worker.claim(2, at(1)).await;
    assert_eq!(ids(&claimed), ["gone", "e"]);
    assert_eq!(worker.complete(&claimed[0], at(1)).await, Settled::Applied);
    let rewrite = format!("VACUUM FULL {}.relaybus_deliveries", schema.name);
    sqlx::raw_sql(AssertSqlSafe(rewrite))
        .execute(&mut connect().await)
        .await
        .unwrap();
    let verdict = Verdict::Reschedule {
        due_at: at(60),
        error: "{}".to_owned(),
    };
    let failure = Settlement::new(claimed[1].lease.clone(), verdict);
    let settled = worker.session.settle(&[failure], at(2)).await;
    assert_eq!(settled.unwrap(), [Settled::Applied]);
    assert_eq!(ids(&worker.claim(1, at(3)).await), [""; 0]);
    assert_eq!(worker.claim(1, at(61)).await[0].attempts, 1);
    store.parts().backend.close().await.unwrap();
}

/// Between a purge's two statements, the event gets a new delivery that completes. The event must then be retained.
#[tokio::test]
async fn a_purge_rechecks_every_condition_when_it_deletes() {
    let schema = Schema::new();
    let store = store(&schema).await;
    store
        .parts()
        .outbox
        .append_alone(&named(&["e"], None, at(-900_000)))
        .await
        .unwrap();
    let mut worker = Worker::new(&store, &["h", "late"], at(-900_000)).await;
    let first = worker.claim(1, at(-900_000)).await;
    assert_eq!(
        worker.complete(&first[0], at(-900_000)).await,
        Settled::Applied
    );
    let text = |name: &str| {
        store
            .texts()
            .into_iter()
            .find(|(other, _)| other == name)
            .unwrap()
            .1
    };
    let mut purger = connect().await;
    let prepare = format!("PREPARE found AS {}", text("purge_candidates"));
    sqlx::raw_sql(AssertSqlSafe(prepare))
        .execute(&mut purger)
        .await
        .unwrap();
    sqlx::raw_sql(AssertSqlSafe(format!(
        "PREPARE gone AS {}",
        text("purge_delete")
    )))
    .execute(&mut purger)
    .await
    .unwrap();
    let found = sqlx::raw_sql("EXECUTE found('2025-12-30', 3600, 10, false)")
        .fetch_all(&mut purger)
        .await
        .unwrap();
    assert_eq!(found.len(), 1);
    let mut later = named(&[], None, at(0));
    later.events.push(event("e", None, &["h", "late"], at(0)));
    assert_eq!(
        store
            .parts()
            .outbox
            .append_alone(&later)
            .await
            .unwrap()
            .outcomes,
        [AppendOutcome::Known { added: 1 }]
    );
    let added = worker.claim(1, at(0)).await;
    assert_eq!(worker.complete(&added[0], at(0)).await, Settled::Applied);
    let version: i64 = found[0].get(1);
    let delete = AssertSqlSafe(format!(
        "EXECUTE gone(ARRAY['\\x0065'::bytea], ARRAY[{version}])"
    ));
    let row = sqlx::raw_sql(delete).fetch_one(&mut purger).await.unwrap();
    assert_eq!(row.get::<i64, _>(0), 0, "it completed just now");
    let mut request = PurgeRequest::new(10);
    request.completed_before = Some(at(-86_400));
    assert_eq!(
        store
            .parts()
            .retention
            .purge(&request)
            .await
            .unwrap()
            .events,
        0
    );
    store.parts().backend.close().await.unwrap();
}

/// If a session's row is locked, by its own dispatch cycle or by another takeover, a later sweep takes the session
/// over.
#[tokio::test]
async fn a_takeover_does_not_wait_for_locks() {
    let schema = Schema::new();
    let store = store(&schema).await;
    store
        .parts()
        .outbox
        .append_alone(&named(&["e"], None, at(0)))
        .await
        .unwrap();
    let mut dead = Worker::new(&store, &["h"], at(0)).await;
    assert_eq!(dead.claim(1, at(0)).await.len(), 1);
    let mut heir = Worker::new(&store, &["h"], after_the_lease()).await;
    let mut connection = connect().await;
    let mut tx = sqlx::Connection::begin(&mut connection).await.unwrap();
    let lock = format!(
        "SELECT 1 FROM {}.relaybus_sessions WHERE cardinality(in_flight) > 0 FOR UPDATE",
        schema.name
    );
    sqlx::query(AssertSqlSafe(lock))
        .execute(&mut *tx)
        .await
        .unwrap();
    assert_eq!(
        heir.sweep(&[], 1, after_the_lease())
            .await
            .unwrap()
            .taken_over,
        0
    );
    tx.rollback().await.unwrap();
    let lock = format!(
        "SELECT 1 FROM {}.relaybus_deliveries FOR UPDATE",
        schema.name
    );
    let mut tx = sqlx::Connection::begin(&mut connection).await.unwrap();
    sqlx::query(AssertSqlSafe(lock))
        .execute(&mut *tx)
        .await
        .unwrap();
    assert_eq!(
        heir.sweep(&[], 1, after_the_lease())
            .await
            .unwrap()
            .taken_over,
        0,
        "its handler may commit"
    );
    tx.rollback().await.unwrap();
    assert_eq!(ids(&heir.claim(1, after_the_lease()).await), ["e"]);
    assert_eq!(orphaned_lanes(&schema).await, 0);
    store.parts().backend.close().await.unwrap();
}

#[tokio::test]
async fn a_locked_session_does_not_delay_the_takeover_of_other_sessions() {
    let schema = Schema::new();
    let store = store(&schema).await;
    store
        .parts()
        .outbox
        .append_alone(&named(&["a"], None, at(0)))
        .await
        .unwrap();
    let mut first = Worker::new(&store, &["h"], at(0)).await;
    assert_eq!(first.claim(1, at(0)).await.len(), 1);
    store
        .parts()
        .outbox
        .append_alone(&event_for_other(at(1)))
        .await
        .unwrap();
    let mut second = Worker::new(&store, &["other"], at(1)).await;
    assert_eq!(second.claim(1, at(1)).await.len(), 1);
    let mut connection = connect().await;
    let mut tx = sqlx::Connection::begin(&mut connection).await.unwrap();
    let number = format!(
        "(SELECT id FROM {}.relaybus_handlers WHERE name = 'h')",
        schema.name
    );
    let lock = format!(
        "SELECT 1 FROM {}.relaybus_deliveries WHERE handler = {number} FOR UPDATE",
        schema.name
    );
    sqlx::query(AssertSqlSafe(lock))
        .execute(&mut *tx)
        .await
        .unwrap();
    let mut heir = Worker::new(&store, &["h", "other"], after_the_lease()).await;
    assert_eq!(
        heir.sweep(&[], 1, after_the_lease())
            .await
            .unwrap()
            .taken_over,
        1
    );
    tx.rollback().await.unwrap();
    assert_eq!(
        heir.sweep(&[], 1, after_the_lease())
            .await
            .unwrap()
            .taken_over,
        1
    );
    store.parts().backend.close().await.unwrap();
}

/// The first claim dead-letters a delivery whose event was deleted, and later deliveries continue.
#[tokio::test]
async fn deliveries_without_their_event_are_dead_lettered() {
    for key in [None, Some("k")] {
        let schema = Schema::new();
        let store = store(&schema).await;
        store
            .parts()
            .outbox
            .append_alone(&named(&["gone", "there"], key, at(0)))
            .await
            .unwrap();
        let delete = format!(
            "DELETE FROM {}.relaybus_events WHERE id = '\\x00'::bytea || 'gone'::bytea",
            schema.name
        );
        let deleted = sqlx::query(AssertSqlSafe(delete))
            .execute(&mut connect().await)
            .await
            .unwrap();
        assert_eq!(deleted.rows_affected(), 1);
        let mut worker = Worker::new(&store, &["h"], at(0)).await;
        let claimed = worker.claim(1, at(0)).await;
        assert_eq!(ids(&claimed), ["there"]);
        assert_eq!(worker.complete(&claimed[0], at(0)).await, Settled::Applied);
        let dead = store
            .parts()
            .admin
            .list_deliveries(&DeliveryQuery::all(), at(0))
            .await
            .unwrap()
            .deliveries;
        assert_eq!(dead.len(), 1);
        assert_eq!(
            (dead[0].status, dead[0].id.event_id().as_str()),
            (DeliveryStatus::Dead, "gone")
        );
        assert!(
            dead[0]
                .last_error
                .as_deref()
                .is_some_and(|error| error.contains("was deleted")),
            "{dead:?}"
        );
        let last = worker.turn(&[], 1, 1, at(0)).await.unwrap();
        assert!(last.runs.is_empty());
        worker.close(at(1)).await;
        store.parts().backend.close().await.unwrap();
    }
}

/// An attempt count beyond the range of `smallint` breaks neither a retry nor a takeover.
#[tokio::test]
async fn the_attempt_count_does_not_overflow() {
    let schema = Schema::new();
    let store = store(&schema).await;
    store
        .parts()
        .outbox
        .append_alone(&named(&["e"], None, at(0)))
        .await
        .unwrap();
    let set = format!(
        "UPDATE {}.relaybus_deliveries SET attempts = 32767",
        schema.name
    );
    sqlx::raw_sql(AssertSqlSafe(set))
        .execute(&mut connect().await)
        .await
        .unwrap();
    let mut worker = Worker::new(&store, &["h"], at(0)).await;
    let claimed = worker.claim(1, at(0)).await;
    assert_eq!(
        worker
            .settle(Settlement::new(claimed[0].lease.clone(), again(0)), at(0))
            .await,
        Settled::Applied
    );
    assert_eq!(worker.claim(1, at(0)).await[0].attempts, 32_768);
    let mut heir = Worker::new(&store, &["h"], after_the_lease()).await;
    assert_eq!(heir.claim(1, after_the_lease()).await[0].attempts, 32_769);
    store.parts().backend.close().await.unwrap();
}

#[tokio::test]
async fn a_takeover_waits_for_the_lease_plus_a_margin_for_clock_skew() {
    let schema = Schema::new();
    let store = store(&schema).await;
    let _dead = Worker::new(&store, &["h"], at(0)).await;
    let mut heir = Worker::new(&store, &["h"], at(0)).await;
    heir.sweep(&[], 1, at(30)).await.unwrap();
    assert_eq!(
        heir.sweep(&[], 1, at(30)).await.unwrap().taken_over,
        0,
        "within the margin of a second"
    );
    assert_eq!(heir.sweep(&[], 1, at(31)).await.unwrap().taken_over, 1);
    store.parts().backend.close().await.unwrap();
}

/// The store's own transactions do not inherit the application's default isolation level.
#[tokio::test]
async fn takeovers_work_under_a_serializable_default() {
    let schema = Schema::new();
    let strict = crate::kit::options().options([("default_transaction_isolation", "serializable")]);
    let store = PostgresStore::with_options(strict)
        .schema(&schema.name)
        .build()
        .unwrap();
    store.setup().await.unwrap();
    let mut dead = Worker::new(&store, &["h"], at(0)).await;
    store
        .parts()
        .outbox
        .append_alone(&named(&["e"], Some("k"), at(0)))
        .await
        .unwrap();
    dead.claim(1, at(0)).await;
    let mut heirs = Vec::new();
    for _ in 0..6 {
        let store = store.clone();
        heirs.push(tokio::spawn(async move {
            let mut heir = Worker::new(&store, &["h"], after_the_lease()).await;
            let claimed = heir.claim(1, after_the_lease()).await;
            heir.close(after_the_lease()).await;
            claimed.len()
        }));
    }
    let mut claimed = 0;
    for heir in heirs {
        claimed += heir.await.unwrap();
    }
    assert!(claimed <= 6, "each heir may have held it for a while");
    assert_eq!(orphaned_lanes(&schema).await, 0);
    store.parts().backend.close().await.unwrap();
}
