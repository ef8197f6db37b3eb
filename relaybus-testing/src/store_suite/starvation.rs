//! Contract tests for starvation: deliveries that cannot be claimed must never prevent other deliveries from being
//! claimed.

use relaybus::store::Settled;

use super::StoreFactory;
use super::kit::{LOOKS, Rig, again, at, event, ids, sorted_ids};

/// Deliveries that wait before the one that is looked for: more than a claim can
/// look at in one turn.
const CROWD: usize = 400;

/// Turns in which a store must have looked past the crowd: it may do so in pieces of
/// the claim's limit.
const MAX_TURNS: usize = CROWD / 5 + 2 * LOOKS;

/// Checks that a long queue behind a delivery that is waiting for a retry does not starve deliveries with other
/// ordering keys.
pub async fn followers_of_a_blocked_head_hide_nothing<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        (0..CROWD).map(|n| event(&format!("e{n:03}")).key("k")),
        at(0),
    )
    .await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let head = worker.claim_event("e000", at(1)).await;
    assert_eq!(
        worker.settle(&head.lease, again(at(900)), at(1)).await,
        Settled::Applied
    );
    rig.append([event("x"), event("y").key("l")], at(2)).await;
    let mut found = Vec::new();
    for _ in 0..MAX_TURNS {
        let turn = worker.turn(&[], 5, 1, at(3)).await.expect("a turn");
        found.extend(turn.runs.into_iter().flat_map(|run| run.deliveries));
    }
    assert_eq!(sorted_ids(&found), ["x", "y"]);
    rig.close().await;
}

/// Checks that a long queue behind a running delivery does not starve deliveries with other ordering keys.
pub async fn followers_of_a_running_head_hide_nothing<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        (0..CROWD).map(|n| event(&format!("e{n:03}")).key("k")),
        at(0),
    )
    .await;
    rig.append([event("x"), event("y").key("l")], at(0)).await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let mut found = Vec::new();
    for _ in 0..MAX_TURNS {
        let turn = worker.turn(&[], 5, 1, at(3)).await.expect("a turn");
        found.extend(turn.runs.into_iter().flat_map(|run| run.deliveries));
    }
    assert_eq!(sorted_ids(&found), ["e000", "x", "y"]);
    rig.close().await;
}

/// Checks that the backlog of a handler that has no capacity for more work does not starve other handlers.
pub async fn a_handler_without_slots_hides_nothing<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        (0..CROWD).map(|n| event(&format!("e{n:03}")).to(&["full"])),
        at(0),
    )
    .await;
    rig.append([event("x").to(&["free"])], at(1)).await;
    let mut worker = rig.worker(&["full", "free"], at(2)).await.slots("full", 0);
    let mut found = Vec::new();
    for _ in 0..MAX_TURNS {
        let turn = worker.turn(&[], 5, 1, at(3)).await.expect("a turn");
        found.extend(turn.runs.into_iter().flat_map(|run| run.deliveries));
    }
    assert_eq!(ids(&found), ["x"]);
    rig.close().await;
}

/// Checks that a large backlog for one handler does not delay the claiming of another handler's deliveries.
pub async fn a_busy_handler_leaves_room_for_others<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        (0..CROWD).map(|n| event(&format!("e{n:03}")).to(&["busy"])),
        at(0),
    )
    .await;
    rig.append([event("x").to(&["quiet"])], at(1)).await;
    let mut worker = rig
        .worker(&["busy", "quiet"], at(2))
        .await
        .slots("busy", 2)
        .slots("quiet", 2);
    let mut turns = 0;
    loop {
        let turn = worker.turn(&[], 10, 1, at(3)).await.expect("a turn");
        if turn
            .runs
            .iter()
            .any(|run| run.deliveries[0].event.id == *"x")
        {
            break;
        }
        turns += 1;
        assert!(
            turns < 2 * LOOKS,
            "the handler with one delivery waits behind the one with {CROWD}"
        );
    }
    rig.close().await;
}

/// Checks that deliveries for handlers that no running process has registered do not starve other deliveries.
pub async fn unknown_handlers_hide_nothing<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        (0..CROWD).map(|n| event(&format!("e{n:03}")).to(&["gone"])),
        at(0),
    )
    .await;
    rig.append([event("x")], at(1)).await;
    let mut worker = rig.worker(&["h"], at(2)).await;
    assert_eq!(ids(&worker.claim(1, at(2)).await), ["x"]);
    rig.close().await;
}

/// Checks that deliveries that are not due yet do not starve deliveries that are due.
pub async fn delayed_deliveries_hide_nothing<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(
        (0..CROWD).map(|n| event(&format!("e{n:03}")).due(at(5_000))),
        at(0),
    )
    .await;
    rig.append([event("x")], at(1)).await;
    let mut worker = rig.worker(&["h"], at(2)).await;
    assert_eq!(ids(&worker.claim(1, at(2)).await), ["x"]);
    rig.close().await;
}

/// Checks that a retry that is due is claimed even while new deliveries keep arriving.
pub async fn a_retry_is_not_forgotten_under_load<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("old")], at(0)).await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let old = worker.claim_event("old", at(1)).await;
    worker.settle(&old.lease, again(at(10)), at(1)).await;
    for round in 0..CROWD {
        let now = at(11 + i64::try_from(round).unwrap());
        rig.append((0..5).map(|n| event(&format!("n{round}-{n}"))), now)
            .await;
        let turn = worker.turn(&[], 5, 1, now).await.expect("a turn");
        if turn
            .runs
            .iter()
            .any(|run| run.deliveries[0].event.id == *"old")
        {
            rig.close().await;
            return;
        }
    }
    panic!("a retry that was due at second 10 was never handed out under load");
}

/// Checks that a delivery is claimed even if it appears with a due time far in the past, as happens when a transaction
/// commits late.
pub async fn a_delivery_that_turns_up_late_is_found<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append((0..50).map(|n| event(&format!("e{n:02}"))), at(5_000))
        .await;
    let mut worker = rig.worker(&["h"], at(5_000)).await;
    for round in 0..20_i64 {
        let name = format!("late{round:02}");
        rig.append([event(&name).due(at(100 - round))], at(5_000))
            .await;
        let mut found = false;
        for _ in 0..LOOKS * 4 {
            let turn = worker.turn(&[], 3, 1, at(5_000)).await.expect("a turn");
            found |= turn
                .runs
                .iter()
                .any(|run| run.deliveries[0].event.id == name.as_str());
        }
        assert!(found, "{name} was passed over");
    }
    rig.close().await;
}
