//! Timers: setting, replacing, cancelling, taking and listing, alone and against another open transaction.
//!
//! A store without [`Capabilities::timers`](relaybus::store::Capabilities::timers) must reject a set and a take instead.

use std::time::Duration;

use relaybus::clock::Timestamp;
use relaybus::store::timers::{StoredTimer, TimerFound, TimerQuery, TimerWrite};
use relaybus::store::{EventStore, HandleOf, StoreTransaction};
use relaybus::{Error, Result};

use super::StoreFactory;
use super::kit::{Rig, at, begin};

async fn open<F: StoreFactory>(factory: &F) -> Option<Rig<'_, F>> {
    let rig = Rig::open(factory).await;
    let store: &F::Store = rig.store();
    if store.parts().backend.capabilities().timers {
        return Some(rig);
    }
    let mut transaction = begin(store).await;
    let put: Result<TimerFound> = store
        .put_timer(transaction.handle(), &set("t", "a", 0))
        .await;
    let taken = store.take_timers(transaction.handle(), &["t"], at(0)).await;
    transaction.commit().await.unwrap();
    assert!(!store.parts().admin.has_timers().await.unwrap());
    for error in [put.unwrap_err(), taken.unwrap_err()] {
        assert_eq!(error.code(), "RELAYBUS_CONFIGURATION", "{error}");
    }
    rig.close().await;
    None
}

/// A write at second 0 that is due at second `due`.
fn set<'a>(name: &'a str, body: &'a str, due: i64) -> TimerWrite<'a> {
    let mut write = TimerWrite::new(name, Some(body), at(0));
    write.due_at = at(due);
    write
}

fn cancel(name: &str) -> TimerWrite<'_> {
    TimerWrite::new(name, None, at(0))
}

fn timer(name: &str, body: Option<&str>, due: i64) -> StoredTimer {
    StoredTimer::new(name.to_owned(), at(due), body.map(str::to_owned))
}

async fn try_put<S: EventStore>(store: &S, write: TimerWrite<'_>) -> Result<TimerFound> {
    let mut transaction = begin(store).await;
    let found: TimerFound = store.put_timer(transaction.handle(), &write).await?;
    transaction.commit().await?;
    Ok(found)
}

/// Commits the write, after any number of conflicts.
async fn put<S: EventStore>(store: &S, write: TimerWrite<'_>) -> TimerFound {
    loop {
        match try_put(store, write).await {
            // sleep: the other transaction ends in real time.
            Err(Error::SerializationFailure { .. }) => {
                tokio::time::sleep(Duration::from_millis(10)).await
            }
            result => return result.unwrap(),
        }
    }
}

async fn take<S: EventStore>(store: &S, names: &[&str], now: i64) -> Result<Vec<StoredTimer>> {
    let mut transaction = begin(store).await;
    let mut taken: Vec<StoredTimer> = store
        .take_timers(transaction.handle(), names, at(now))
        .await?;
    transaction.commit().await?;
    taken.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(taken)
}

async fn all<S: EventStore>(store: &S) -> Vec<StoredTimer> {
    store
        .parts()
        .outbox
        .list_timers(&TimerQuery::new(Timestamp::MAX, 100))
        .await
        .unwrap()
}

/// A write replaces the body and the due time, and reports whether a timer was pending. A cancel leaves an empty timer.
pub async fn a_timer_is_set_replaced_and_cancelled<F: StoreFactory>(factory: &F) {
    let Some(rig) = open(factory).await else {
        return;
    };
    let store: &F::Store = rig.store();
    let steps = [
        (cancel("t"), TimerFound::Nothing, timer("t", None, 0)),
        (
            set("t", "first", 9),
            TimerFound::Nothing,
            timer("t", Some("first"), 9),
        ),
        (
            set("t", "$second", 5),
            TimerFound::Pending,
            timer("t", Some("$second"), 5),
        ),
        (cancel("t"), TimerFound::Pending, timer("t", None, 0)),
        (cancel("t"), TimerFound::Nothing, timer("t", None, 0)),
    ];
    for (write, found, stored) in steps {
        assert_eq!(put(store, write).await, found, "{write:?}");
        assert_eq!(all(store).await, [stored]);
    }
    rig.close().await;
}

/// A transaction sees its own writes, others see none of them, and a rollback undoes them and a take.
pub async fn a_rollback_leaves_timers_as_they_were<F: StoreFactory>(factory: &F) {
    let Some(rig) = open(factory).await else {
        return;
    };
    let store: &F::Store = rig.store();
    put(store, set("cancelled", "a", 0)).await;
    put(store, set("taken", "b", 0)).await;
    let before: Vec<StoredTimer> = all(store).await;
    let mut transaction = begin(store).await;
    for (write, found) in [
        (cancel("cancelled"), TimerFound::Pending),
        (set("new", "c", 0), TimerFound::Nothing),
        (set("new", "d", 0), TimerFound::Pending),
    ] {
        assert_eq!(
            store.put_timer(transaction.handle(), &write).await.unwrap(),
            found
        );
    }
    let taken = store
        .take_timers(transaction.handle(), &["taken"], at(0))
        .await;
    assert_eq!(taken.unwrap().len(), 1);
    assert_eq!(all(store).await, before);
    transaction.rollback().await.unwrap();
    assert_eq!(all(store).await, before);
    rig.close().await;
}

/// `max_wait` counts from the first write since the timer was empty.
pub async fn max_wait_limits_how_far_a_timer_moves<F: StoreFactory>(factory: &F) {
    let Some(rig) = open(factory).await else {
        return;
    };
    let store: &F::Store = rig.store();
    let steps = [
        (0, TimerFound::Nothing, 4),
        (3, TimerFound::Pending, 7),
        (8, TimerFound::Pending, 10),
        (10, TimerFound::Overdue, 10),
    ];
    for start in [0, 100] {
        for (now, found, due) in steps {
            let mut write: TimerWrite<'_> = set("t", "a", start + now + 4);
            (write.now, write.max_wait) = (at(start + now), Some(Duration::from_secs(10)));
            assert_eq!(put(store, write).await, found, "at {now}");
            assert_eq!(all(store).await, [timer("t", Some("a"), start + due)]);
        }
        put(store, cancel("t")).await;
    }
    let mut never: TimerWrite<'_> = set("t", "a", 0);
    (never.due_at, never.max_wait) = (Timestamp::MAX, Some(Duration::MAX));
    assert_eq!(
        [put(store, never).await, put(store, never).await],
        [TimerFound::Nothing, TimerFound::Pending]
    );
    assert_eq!(take(store, &["t"], 1_000_000_000).await.unwrap(), []);
    rig.close().await;
}

/// A take deletes exactly the named timers that are due, including empty ones.
pub async fn only_named_and_due_timers_are_taken<F: StoreFactory>(factory: &F) {
    let Some(rig) = open(factory).await else {
        return;
    };
    let store: &F::Store = rig.store();
    for write in [
        set("due", "a", 5),
        set("later", "b", 6),
        set("other", "c", 1),
        cancel("empty"),
    ] {
        put(store, write).await;
    }
    let names: [&str; 4] = ["due", "later", "empty", "unknown"];
    assert_eq!(
        take(store, &names, 5).await.unwrap(),
        [timer("due", Some("a"), 5), timer("empty", None, 0)]
    );
    assert_eq!(take(store, &names, 5).await.unwrap(), []);
    assert_eq!(
        all(store).await,
        [timer("other", Some("c"), 1), timer("later", Some("b"), 6)]
    );
    assert_eq!(put(store, cancel("due")).await, TimerFound::Nothing);
    rig.close().await;
}

/// Pages are ordered by due time and then by the bytes of the name, and any text is a name of its own.
pub async fn timers_are_paged_by_due_time_and_name<F: StoreFactory>(factory: &F) {
    let Some(rig) = open(factory).await else {
        return;
    };
    let store: &F::Store = rig.store();
    let long: String = "z".repeat(1_024);
    let names: [&str; 9] = [" a", "$a", "'\"\\{,}", "A", "NULL", "a", "a ", &long, "é"];
    for name in names.into_iter().rev() {
        assert_eq!(
            put(store, set(name, "x", 2)).await,
            TimerFound::Nothing,
            "{name}"
        );
    }
    put(store, set("zz", "x", 1)).await;
    put(store, set("!", "x", 3)).await;
    let (mut query, mut listed) = (TimerQuery::new(at(2), 3), Vec::<String>::new());
    while let [.., last] = &store
        .parts()
        .outbox
        .list_timers(&query)
        .await
        .inspect(|page| listed.extend(page.iter().map(|one| one.name.clone())))
        .unwrap()[..]
    {
        query.after = Some((last.due_at, last.name.clone()));
    }
    assert_eq!(listed, [&["zz"][..], &names].concat());
    assert_eq!(take(store, &names, 2).await.unwrap().len(), names.len());
    rig.close().await;
}

/// A write waits for, or conflicts with, an open transaction that has set, cancelled or taken the timer. It then sees the result.
pub async fn writes_of_a_timer_take_effect_in_commit_order<F: StoreFactory>(factory: &F) {
    let Some(rig) = open(factory).await else {
        return;
    };
    let store: &F::Store = rig.store();
    for name in ["fired", "cancelled"] {
        put(store, set(name, "old", 0)).await;
    }
    let races = [
        (
            Some(set("new", "first", 5)),
            cancel("new"),
            TimerFound::Pending,
        ),
        (
            Some(set("twice", "first", 5)),
            set("twice", "last", 7),
            TimerFound::Pending,
        ),
        (
            Some(cancel("cancelled")),
            cancel("cancelled"),
            TimerFound::Nothing,
        ),
        (None, set("fired", "next", 9), TimerFound::Nothing),
    ];
    for (first, second, found) in races {
        let mut open = begin(store).await;
        match first {
            Some(write) => _ = store.put_timer(open.handle(), &write).await.unwrap(),
            None => {
                _ = store
                    .take_timers(open.handle(), &[second.name], at(0))
                    .await
                    .unwrap()
            }
        }
        let commit = async {
            // sleep: lets the second write reach the store while the first is uncommitted.
            tokio::time::sleep(Duration::from_millis(100)).await;
            open.commit().await.unwrap();
        };
        assert_eq!(
            futures_util::future::join(put(store, second), commit)
                .await
                .0,
            found,
            "{second:?}"
        );
    }
    let left = [
        timer("cancelled", None, 0),
        timer("new", None, 0),
        timer("twice", Some("last"), 7),
        timer("fired", Some("next"), 9),
    ];
    assert_eq!(all(store).await, left);
    rig.close().await;
}

/// A take neither waits for nor gets a timer that an open transaction has written or taken.
pub async fn a_take_never_waits_for_a_timer<F: StoreFactory>(factory: &F) {
    let Some(rig) = open(factory).await else {
        return;
    };
    let store: &F::Store = rig.store();
    for name in ["cancelled", "free", "taken"] {
        put(store, set(name, "a", 0)).await;
    }
    let mut open = begin(store).await;
    store
        .put_timer(open.handle(), &cancel("cancelled"))
        .await
        .unwrap();
    store
        .take_timers(open.handle(), &["taken"], at(0))
        .await
        .unwrap();
    // With a single writer, a second transaction cannot even begin.
    if store.parts().backend.capabilities().concurrent_writers {
        for held in ["cancelled", "taken"] {
            match take(store, &[held], 0).await {
                Err(Error::SerializationFailure { .. }) => {}
                taken => assert_eq!(taken.unwrap(), []),
            }
        }
        assert_eq!(take(store, &["free"], 0).await.unwrap().len(), 1);
    }
    open.commit().await.unwrap();
    assert_eq!(
        take(store, &["cancelled", "taken"], 0).await.unwrap(),
        [timer("cancelled", None, 0)]
    );
    rig.close().await;
}

/// A cancel must not commit without the writes that its transaction has lost.
pub async fn a_transaction_that_ended_early_writes_no_timer<F: StoreFactory>(factory: &F) {
    let Some(rig) = open(factory).await else {
        return;
    };
    let store: &F::Store = rig.store();
    put(store, set("t", "a", 5)).await;
    for way in factory.early_ends() {
        for write in [cancel("t"), set("other", "b", 5)] {
            let mut transaction = begin(store).await;
            factory.end_early(&mut transaction, way).await;
            let is_written: bool = store.put_timer(transaction.handle(), &write).await.is_ok();
            assert!(
                !(is_written && transaction.commit().await.is_ok()),
                "after {way}"
            );
        }
    }
    assert_eq!(all(store).await, [timer("t", Some("a"), 5)]);
    rig.close().await;
}
