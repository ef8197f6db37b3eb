//! Contract tests for admin queries about queues, single deliveries and events.

use relaybus::observe::ErrorInfo;
use relaybus::store::DeliveryStatus::{Dead, Pending, Processing};
use relaybus::store::operate::{
    Change, Count, Counting, EventSearch, Failure, Listing, Located, Queue,
};
use relaybus::store::{EventStore, Settled, Verdict};

use super::desk::{
    all_dead, delivery, dies_of, error, event_id, key, keyed, kind, only, pause, requeue, sorted,
    target,
};
use crate::store_suite::StoreFactory;
use crate::store_suite::kit::{Rig, again, at, dead_lettered, event, failure, handler, ids};

/// Checks that the admin query `queues` counts the waiting, delayed and dead-lettered deliveries per handler. The
/// result must include every handler that has unfinished deliveries or dead letters. A running delivery does not count
/// as waiting.
pub async fn queues_count_what_waits_is_later_and_is_dead<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    assert!(
        rig.admin()
            .queues(Counting::Bounded, at(0))
            .await
            .unwrap()
            .is_empty()
    );
    rig.settled("buries", ["d1", "d2"].map(event), dead_lettered(), at(0))
        .await;
    rig.settled("h", keyed(["k1"]), again(at(500)), at(1)).await;
    rig.append([event("done").to(&["idle"])], at(1)).await;
    rig.append([event("held").to(&["runs"])], at(1)).await;
    rig.append(keyed(["k2"]), at(2)).await;
    rig.append(
        [
            event("plain"),
            event("just").due(at(5)),
            event("k3").key("k").due(at(6)),
        ],
        at(3),
    )
    .await;
    rig.append([event("later").to(&["h", "later"]).due(at(6))], at(3))
        .await;
    rig.worker(&["idle"], at(4)).await.drain(at(4)).await;
    let mut worker = rig.worker(&["runs"], at(4)).await;
    worker.claim_event("held", at(4)).await;
    let right = [
        ("buries", [0, 0, 2], None),
        ("h", [3, 3, 0], Some(at(2))),
        ("later", [0, 1, 0], None),
        ("runs", [0, 0, 0], None),
    ];
    let right = right.map(|(name, counts, oldest)| {
        let mut queue = Queue::new(handler(name));
        [queue.waiting, queue.later, queue.dead] = counts.map(Count::Exact);
        queue.oldest_due_at = oldest;
        queue
    });
    for counting in [Counting::Bounded, Counting::Exact] {
        let mut queues = rig.admin().queues(counting, at(5)).await.unwrap();
        queues.sort_by_key(|queue| queue.handler.clone());
        // `statistics_count_by_status` checks this count. A store with its own `statistics` need not provide it.
        queues.iter_mut().for_each(|queue| queue.processing = 0);
        assert_eq!(queues, right, "{counting:?}");
    }
    let description = rig.admin().description();
    assert!(!description.is_empty() && !description.contains("://"));
    rig.close().await;
}

/// Checks that an event's deliveries can be found by the event id, whatever has happened to them since the event was
/// stored.
pub async fn a_delivery_is_located_wherever_it_is<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let all = ["dead", "done", "fails", "held", "revived", "waits"];
    let drafts = [
        event("plain"),
        event("keyed").key("k"),
        event("delayed").due(at(3)),
        event("free").key("k").unordered(),
    ];
    rig.append(drafts.clone().map(|draft| draft.to(&all)), at(1))
        .await;
    let mut worker = rig.worker(&all[..5], at(3)).await;
    for claimed in worker.claim_all(20, at(3)).await {
        match claimed.lease.handler.as_str() {
            "held" => continue,
            "done" => worker.complete(&claimed, at(4)).await,
            "fails" => worker.settle(&claimed.lease, again(at(90)), at(4)).await,
            _ => worker.settle(&claimed.lease, dead_lettered(), at(4)).await,
        };
    }
    let sessions = rig.admin().sessions(at(5), at(5)).await.unwrap();
    for draft in drafts {
        let id = draft.envelope.id.as_str();
        rig.store()
            .parts()
            .requeue(&[delivery("revived", id)], at(5))
            .await
            .unwrap();
        rig.append([draft.clone().to(&["with later"]).due(at(6))], at(6))
            .await;
        let Located {
            event: stored,
            mut deliveries,
        } = rig.locate(id).await.expect(id);
        assert_eq!(stored.envelope, draft.envelope);
        assert_eq!(stored.stored_at, at(1));
        assert_eq!(stored.handlers.len(), 7, "{:?}", stored.handlers);
        deliveries.sort_by_key(|own| own.id.clone());
        let [dead, fails, held, revived, waits, late] = &deliveries[..] else {
            panic!("of `{id}`: {deliveries:?}")
        };
        let due_at = at(if id == "delayed" { 3 } else { 1 });
        for (own, attempts, due_at) in [
            (fails, 1, at(90)),
            (revived, 0, at(5)),
            (waits, 0, due_at),
            (late, 0, at(6)),
        ] {
            let found = (own.status, own.attempts, own.due_at);
            assert_eq!(found, (Pending, attempts, due_at), "{own:?}");
            assert!(
                own.died_at.is_none() && own.error_id.is_none() && own.session.is_none(),
                "{own:?}"
            );
        }
        for own in &deliveries {
            assert_eq!(own.key, (id == "keyed").then(|| key("k")), "{own:?}");
            assert_eq!(own.event_type, draft.envelope.event_type);
            assert_eq!(own.stored_at, at(1), "{own:?}");
        }
        assert_eq!(
            (held.status, held.session.as_ref()),
            (Processing, Some(&sessions[0].owner))
        );
        assert_eq!((dead.status, dead.died_at), (Dead, Some(at(4))));
        assert_eq!(fails.error, ErrorInfo::from_json(&failure()));
        assert!(waits.error.is_none() && waits.failures.is_empty());
    }
    assert_eq!(rig.locate("never").await, None);
    rig.close().await;
}

/// Checks that each error that is recorded for a delivery is added to its failure history. The first entry and the last
/// nine are kept, even after a requeue.
pub async fn the_first_failure_and_the_last_nine_are_kept<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(keyed(["k1"]), at(0)).await;
    let mut worker = rig.worker(&["h"], at(0)).await;
    let (mut right, mut claims) = (Vec::new(), -1);
    for second in 1..=14 {
        let (due_at, tail) = (at(second), "ü\"\n,\\".repeat(second as usize * 2));
        let error = error(&format!("attempt {second} {tail}"));
        let failed = Failure::from_line(&Failure::line(due_at, &error));
        let verdict = match second {
            2 => Verdict::Release,
            3 | 12 => Verdict::Postpone { due_at, error },
            5 | 14 => Verdict::DeadLetter {
                error,
                counted: second == 5,
            },
            _ => Verdict::Reschedule { due_at, error },
        };
        right.extend(failed.filter(|_| verdict != Verdict::Release));
        if right.len() > 10 {
            right.remove(1);
        }
        let lease = worker.claim_event("k1", due_at).await.lease;
        worker.settle(&lease, verdict.clone(), due_at).await;
        // A verdict that is sent again is no further failure.
        worker.settle(&lease, verdict, due_at).await;
        let seen = rig.seen("h", "k1").await;
        assert_eq!(seen.failures, right, "after verdict {second}");
        assert_eq!(seen.error_id.is_some(), seen.status == Dead);
        assert!(std::mem::replace(&mut claims, seen.claims) < seen.claims);
        if second == 5 {
            rig.change(requeue(&seen, due_at), due_at).await;
        }
    }
    rig.store()
        .parts()
        .requeue(&[delivery("h", "k1")], at(20))
        .await
        .unwrap();
    assert_eq!(rig.seen("h", "k1").await.failures, right);
    rig.close().await;
}

/// Checks that the admin query `chain` reports a delivery's position among the unfinished deliveries with the same
/// handler and ordering key. A running delivery counts as first in line, even if an earlier delivery was requeued.
pub async fn a_chain_tells_whose_turn_it_is<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.settled("h", keyed(["k1", "z1"]), dead_lettered(), at(0))
        .await;
    rig.append(
        keyed(["k2", "k3", "k4"]).map(|draft| draft.to(&["h", "i"])),
        at(1),
    )
    .await;
    rig.append(
        [event("plain").due(at(90)), event("j1").key("j").due(at(90))],
        at(1),
    )
    .await;
    let chain = async |name, id| {
        let chain = rig
            .admin()
            .chain(&rig.seen(name, id).await)
            .await
            .unwrap()?;
        let first = chain.first.id.event_id().as_str();
        assert_eq!(chain.first, rig.seen(name, first).await);
        Some(format!(
            "{first}: {} ahead, {} behind",
            chain.ahead, chain.behind
        ))
    };
    assert_eq!(chain("h", "plain").await, None);
    assert_eq!(chain("h", "z1").await, None);
    assert_eq!(chain("h", "k1").await.unwrap(), "k2: 0 ahead, 3 behind");
    assert_eq!(chain("h", "k2").await.unwrap(), "k2: 0 ahead, 2 behind");
    assert_eq!(chain("h", "k4").await.unwrap(), "k2: 2 ahead, 0 behind");
    let mut worker = rig.worker(&["h"], at(2)).await;
    let held = worker.claim_event("k2", at(2)).await;
    rig.change(requeue(&rig.seen("h", "k1").await, at(3)), at(3))
        .await;
    assert_eq!(chain("h", "k1").await.unwrap(), "k2: 0 ahead, 3 behind");
    assert_eq!(chain("h", "k3").await.unwrap(), "k2: 2 ahead, 1 behind");
    worker.expect_nothing(at(4)).await;
    assert_eq!(worker.complete(&held, at(5)).await, Settled::Applied);
    assert_eq!(chain("h", "k3").await.unwrap(), "k1: 1 ahead, 1 behind");
    assert_eq!(chain("i", "k3").await.unwrap(), "k2: 1 ahead, 1 behind");
    rig.close().await;
}

/// Checks that events can be searched by id or by id prefix, and listed newest first.
pub async fn events_are_found_by_id_beginning_and_age<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let made = ["0", "1", "a", "b", "f"]
        .map(|digit| format!("019b76da-a8{digit}0-7000-8000-00000000000{digit}"));
    let mut all = vec!["a%b", "a_b", "aXb", "A%b", "a.*", "a\\b", "a😀", "019b-own"];
    all.extend(made.iter().map(String::as_str));
    for (second, id) in (0..).zip(&all) {
        rig.append([event(id)], at(second)).await;
    }
    let find = async |search: EventSearch<'_>, limit| {
        let page = rig.admin().events(search, limit).await.unwrap();
        assert!(page.items.len() <= limit, "{search:?}");
        assert!(page.items.iter().all(|own| own.handlers == [handler("h")]));
        let found = page.items.iter().map(|own| own.envelope.id.to_string());
        (found.collect::<Vec<_>>(), page.next)
    };
    let beginnings = "a a% a_ a. a\\ a😀 A b ' 019b 019B 019b76da- 019b76da-a8a 019b76daa8";
    for beginning in beginnings.split(' ').chain([all[9]]) {
        let (found, _) = find(EventSearch::Prefix(beginning), 50).await;
        assert_eq!(
            sorted(found),
            sorted(only(beginning, all.clone())),
            "{beginning}"
        );
    }
    assert_eq!(find(EventSearch::Prefix("019b"), 2).await.0.len(), 2);
    let wanted = ["a%b", "never", all[9]].map(event_id);
    assert_eq!(
        sorted(find(EventSearch::Ids(&wanted), 50).await.0),
        [all[9], "a%b"]
    );
    assert!(find(EventSearch::Ids(&[]), 50).await.0.is_empty());
    let (mut newest, mut next) = find(EventSearch::Newest(None), 3).await;
    while let Some(after) = next {
        let page = find(EventSearch::Newest(Some(&after)), 3).await;
        newest.extend(page.0);
        next = page.1;
    }
    if rig
        .store()
        .parts()
        .backend
        .capabilities()
        .lists_newest_first
    {
        assert!(newest.iter().rev().eq(&all), "{newest:?}");
    }
    assert_eq!(sorted(newest.clone()), sorted(all));
    newest.retain(|id| made.contains(id));
    newest.reverse();
    assert_eq!(newest, made);
    rig.close().await;
}

/// Checks that every admin query and action accepts any text in handler ids, event ids, keys and errors, and compares
/// these values by their bytes.
pub async fn any_text_is_asked_for_and_acted_on<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let name = "$it's \"ü\" %.\\";
    let long = "x".repeat(64 * 1024 - 1);
    let texts = [
        "$key",
        "$KEY",
        "$key ",
        "'; --\n\t{a,\"b\"}\\",
        "<b>\u{1b}[2J\u{202e}😀#:|",
        "NULL",
    ];
    let mut pairs = texts.map(|text| (text, text.to_owned())).to_vec();
    pairs.extend([
        (&long[..1_024], format!("{long}a")),
        (&long[..1_023], format!("{long}b")),
    ]);
    let message = format!("\0{}{}", texts.concat(), "é".repeat(100_000));
    let drafts = pairs.iter().map(|(id, text)| event(id).key(text));
    rig.settled(name, drafts, dies_of(&message), at(0)).await;
    assert_eq!(
        rig.list(Listing::DeadInOrder(all_dead(name))).await.len(),
        8
    );
    for dead in rig.list(Listing::Dead(all_dead(name))).await {
        assert!(dead.error.as_ref().unwrap().message == message);
        assert_eq!(dead.error_id, Some(kind(name, &message)));
        assert_eq!(rig.change(requeue(&dead, at(1)), at(1)).await, 1);
    }
    assert_eq!(rig.list(Listing::Unfinished(handler(name))).await.len(), 8);
    for (id, text) in &pairs {
        let listed = rig.list(Listing::Key(handler(name), key(text))).await;
        assert!(listed == [rig.seen(name, id).await], "of `{id}`");
        assert!(listed[0].key == Some(key(text)), "of `{id}`");
        assert_eq!(
            rig.change(Change::Pause(pause(name, Some(text))), at(2))
                .await,
            1
        );
    }
    let mut worker = rig.worker(&[name], at(3)).await;
    for (second, (id, text)) in (3..).zip(&pairs) {
        let paused = rig.admin().pauses().await.unwrap();
        assert!(paused.contains(&pause(name, Some(text))), "of `{id}`");
        assert_eq!(
            rig.change(Change::Resume(target(name, Some(text))), at(second))
                .await,
            1
        );
        assert_eq!(ids(&worker.claim(10, at(second)).await), [*id]);
    }
    rig.close().await;
}
