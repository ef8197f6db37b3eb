//! Contract tests for the audit log of admin actions, and for the monitoring reports that workers write to the store.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use relaybus::clock::Timestamp;
use relaybus::store::EventStore;
use relaybus::store::operate::{Change, Existing, Listing, Report, ReportKind, Step};
use tokio::sync::Notify;

use super::desk::{all_dead, discard, requeue, run_now, step};
use crate::store_suite::StoreFactory;
use crate::store_suite::dropped::polled;
use crate::store_suite::kit::{Rig, at, dead_lettered, event};

/// Checks that the store applies and records each step of an admin action only once. An action such as a bulk discard
/// runs in numbered steps, one for each batch of rows. The store must ignore a step that is repeated, that is out of
/// sequence, or that follows the action's last step.
pub async fn a_step_is_made_and_recorded_once<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    assert_eq!(rig.admin().records(None, 5).await.unwrap(), []);
    rig.settled(
        "h",
        ["d1", "d2", "d3", "d4"].map(event),
        dead_lettered(),
        at(0),
    )
    .await;
    let dead = rig.list(Listing::Dead(all_dead("h"))).await;
    let first = step(Change::Discard(Vec::new()), at(1));
    // As no database would write it that parses JSON.
    let body = |rows: &std::ops::Range<usize>| format!(r#"{{"z":  "{rows:?}","$a":"\u0000'"}}"#);
    let make = async |steps_before, rows, is_last| {
        let (body, change) = (body(&rows), Change::Discard(dead[rows].to_vec()));
        let next = Step {
            steps_before,
            body,
            changes: vec![(change, at(1))],
            is_last,
            ..first.clone()
        };
        rig.admin().step(&next).await.unwrap()
    };
    let begun = make(0, 0..2, false).await;
    assert_eq!((begun.steps, begun.count, begun.is_finished), (1, 2, false));
    assert!(
        begun.number >= 1 && begun.body == body(&(0..2)),
        "{begun:?}"
    );
    assert_eq!(make(0, 3..4, true).await, begun, "a repetition");
    assert_eq!(make(2, 3..4, true).await, begun, "a step ahead");
    let second = rig.finish(Change::Requeue(Vec::new()), at(1)).await;
    let unfinished = async || rig.admin().unfinished_records().await.unwrap();
    assert_eq!(unfinished().await, std::slice::from_ref(&begun));
    let ended = make(1, 1..3, true).await;
    assert_eq!(unfinished().await, []);
    assert_eq!((ended.steps, ended.count, ended.is_finished), (2, 3, true));
    assert_eq!((ended.number, &ended.body), (begun.number, &body(&(1..3))));
    assert_eq!(make(2, 3..4, true).await, ended, "a step after the last");
    assert_eq!(rig.list(Listing::Dead(all_dead("h"))).await, dead[3..]);

    let third = rig.finish(Change::Discard(Vec::new()), at(2)).await;
    assert_eq!((third.steps, third.count), (1, 0));
    let all = [third, second, ended];
    let records = async |before, limit| rig.admin().records(before, limit).await.unwrap();
    assert_eq!(records(Some(u64::MAX), 5).await, all);
    assert_eq!(records(None, 2).await, all[..2]);
    assert_eq!(records(Some(all[0].number), 5).await, all[1..]);
    rig.close().await;
}

/// Checks that concurrent admin actions change each row only once. If several callers submit the same batch of one
/// action, the store must apply it only once. If different actions target the same row, only one of them may change the
/// row and count it as changed.
pub async fn steps_at_once_change_each_row_once<F: StoreFactory>(f: &F) {
    let mut rig = Rig::open(f).await;
    let stores = [rig.another().await, Arc::clone(rig.store())];
    let at_once = async |steps: Vec<Step>| {
        let calls = steps
            .iter()
            .zip(stores.iter().cycle())
            .map(|(own, store)| store.parts().admin.step(own));
        join_all(calls)
            .await
            .into_iter()
            .map(Result::unwrap)
            .collect::<Vec<_>>()
    };
    rig.settled(
        "h",
        (0..12).map(|n| event(&format!("d{n}"))),
        dead_lettered(),
        at(0),
    )
    .await;
    let dead = rig.list(Listing::Dead(all_dead("h"))).await;
    let first = step(Change::Discard(Vec::new()), at(1));
    for (steps_before, rows) in (0..).zip(dead.chunks(4)) {
        // Each names another row, so that a second change would be seen.
        let steps = rows.iter().map(|own| Step {
            steps_before,
            changes: vec![(discard(own), at(1))],
            is_last: false,
            ..first.clone()
        });
        for record in at_once(steps.collect()).await {
            assert_eq!(record.steps, steps_before + 1);
            assert_eq!(record.count, u64::from(record.steps));
        }
    }
    let left = rig.list(Listing::Dead(all_dead("h"))).await;
    assert_eq!(left.len(), 9);
    let back = Change::Requeue(left.iter().rev().map(|own| (own.clone(), at(2))).collect());
    let changes = [back.clone(), Change::Discard(left), back];
    let records = at_once(changes.map(|change| step(change, at(2))).to_vec()).await;
    assert_eq!(records.iter().map(|own| own.count).sum::<u64>(), 9);
    assert_eq!(rig.statistics(at(3)).await.pending, 9 - records[1].count);
    let all = rig.admin().records(None, 10).await.unwrap();
    assert_eq!(all.len(), 4);
    assert!(all.is_sorted_by(|one, next| one.number > next.number));
    rig.close().await;
}

/// Checks that each batch of an admin action is atomic, even if the call is cancelled. The store must update both the
/// affected rows and the audit log, or neither. The audit log then shows the correct row count after the call is
/// retried.
pub async fn a_dropped_step_may_be_repeated<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.settled(
        "h",
        (0..12).map(|n| event(&format!("d{n}"))),
        dead_lettered(),
        at(0),
    )
    .await;
    let listing = Listing::Dead(all_dead("h"));
    for (polls, dead) in rig.list(listing.clone()).await.iter().enumerate() {
        let step = step(requeue(dead, at(1)), at(1));
        drop(polled(rig.admin().page(&listing, None, 5), polls).await);
        drop(polled(rig.admin().step(&step), polls).await);
        let record = rig.admin().step(&step).await.unwrap();
        assert_eq!((record.steps, record.count), (1, 1), "after {polls} polls");
    }
    assert_eq!(rig.worker(&["h"], at(2)).await.drain(at(2)).await.len(), 12);
    rig.close().await;
}

/// Checks that a store with the `reports_commits` capability wakes the workers when an admin action makes a delivery
/// due. With any other store, polling must find the delivery.
pub async fn a_step_wakes_workers<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1").due(at(900))], at(0)).await;
    let signal = Arc::new(Notify::new());
    let ring = Arc::clone(&signal);
    let guard = rig
        .store()
        .parts()
        .outbox
        .watch(Arc::new(move || ring.notify_one()))
        .await
        .unwrap();
    rig.change(run_now(&rig.seen("h", "e1").await), at(1)).await;
    if rig.store().parts().backend.capabilities().reports_commits {
        let woken = tokio::time::timeout(Duration::from_secs(20), signal.notified()).await;
        assert!(woken.is_ok(), "no wake-up");
    }
    drop(guard);
    rig.worker(&["h"], at(2))
        .await
        .claim_event("e1", at(2))
        .await;
    rig.close().await;
}

/// Checks how the store keeps the monitoring reports that workers write. The combination of a report's kind, time and
/// name must be its unique key. A query for a time range must include its start and exclude its end.
pub async fn reports_are_kept_by_kind_time_and_name<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let (admin, ever) = (rig.admin(), || Timestamp::EPOCH..Timestamp::MAX);
    let (minute, hour) = (ReportKind::Minute, ReportKind::Hour);
    let time = |micros| at(0).after(Duration::from_micros(micros));
    let report = |kind, micros, name: &str, text: &str| Report {
        kind,
        at: time(micros),
        name: name.to_owned(),
        body: format!(r#"{{"z":  "{text}","$a":"\u0000"}}"#),
    };
    let read = async |kind, range, limit| admin.reports(kind, range, limit).await.unwrap();
    let put =
        async |reports: &[Report], existing| admin.put_reports(reports, existing).await.unwrap();
    let all = [
        report(minute, 3, "", "old"),
        report(minute, 2, "$it's", "new"),
        report(minute, 1, "b", &"x".repeat(100_000)),
        report(hour, 2, "$it's", "old"),
    ];
    put(&[], Existing::Replace).await;
    put(
        &[all[0].clone(), report(minute, 2, "$it's", "old")],
        Existing::Replace,
    )
    .await;
    put(
        &[report(minute, 3, "", "new"), all[3].clone()],
        Existing::Keep,
    )
    .await;
    put(&all[1..3], Existing::Replace).await;
    assert!(read(minute, ever(), 10).await == all[..3]);
    assert_eq!(read(minute, ever(), 2).await, all[..2]);
    assert_eq!(read(minute, time(2)..time(3), 10).await, all[1..2]);
    assert_eq!(read(minute, time(3)..time(1), 10).await, []);

    put(&[report(minute, 2, "b", "beside")], Existing::Keep).await;
    assert_eq!(read(minute, ever(), 10).await.len(), 4);
    admin
        .delete_reports(minute, ever(), Some("b"))
        .await
        .unwrap();
    assert_eq!(read(minute, ever(), 10).await, all[..2]);
    admin
        .delete_reports(minute, time(2)..time(3), None)
        .await
        .unwrap();
    assert_eq!(read(minute, ever(), 10).await, all[..1]);
    admin.delete_reports(hour, ever(), Some("")).await.unwrap();
    assert_eq!(read(hour, ever(), 10).await, all[3..]);
    rig.close().await;
}
