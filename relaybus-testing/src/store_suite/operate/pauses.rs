//! Contract tests for pausing a handler or an ordering key, which stops workers from claiming its deliveries.

use relaybus::store::operate::{Change, Pause};
use relaybus::store::{ClaimRequest, Completed, HandlerSlots, RunPart, Settled, TurnRequest};

use super::desk::{give_up, keyed, pause, requeue, sorted, target};
use crate::store_suite::StoreFactory;
use crate::store_suite::kit::{Rig, at, dead_lettered, event, handler, ids, sorted_ids};

/// Checks that the deliveries of a paused handler are neither claimed nor modified. Deliveries that are already running
/// can finish.
pub async fn a_paused_handler_starts_nothing<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let begin = async |pause, now| rig.change(Change::Pause(pause), now).await;
    let end = async |target, now| rig.change(Change::Resume(target), now).await;
    assert_eq!(begin(pause("new", None), at(0)).await, 1);
    let other = Pause {
        reason: "again".to_owned(),
        since: at(1),
        ..pause("new", None)
    };
    assert_eq!(begin(other, at(1)).await, 0);
    assert_eq!(rig.admin().pauses().await.unwrap(), [pause("new", None)]);
    rig.append([event("n1").to(&["new"])], at(1)).await;
    rig.append(keyed(["k1", "k2"]), at(1)).await;
    let mut worker = rig.worker(&["h", "i", "new"], at(2)).await;
    let slots = [HandlerSlots::new(handler("new"), 5)];
    let mut without_sweep = TurnRequest::new(at(2));
    without_sweep.claim = Some(ClaimRequest::new(&slots, 5, 1));
    assert!(worker.send(&without_sweep).await.unwrap().runs.is_empty());

    let held = worker.claim_event("k1", at(2)).await;
    rig.append([event("plain")], at(3)).await;
    let before = rig.seen("h", "plain").await;
    assert_eq!(begin(pause("h", None), at(3)).await, 1);
    let done = [Completed::new(held.lease, RunPart::Last)];
    let turn = worker.turn(&done, 5, 5, at(4)).await.unwrap();
    assert!(
        turn.completed == [Settled::Applied] && turn.runs.is_empty(),
        "{turn:?}"
    );
    assert_eq!(
        sorted(turn.paused.unwrap()),
        [target("h", None), target("new", None)]
    );
    assert_eq!(end(target("h", Some("k")), at(5)).await, 0);
    assert_eq!(end(target("unknown", None), at(5)).await, 0);
    rig.append([event("other").to(&["i"])], at(5)).await;
    assert_eq!(ids(&worker.drain(at(5)).await), ["other"]);
    assert!(
        !worker.turn(&[], 5, 5, at(5)).await.unwrap().more,
        "a worker would spin"
    );
    assert_eq!(rig.seen("h", "plain").await, before);

    assert_eq!(end(target("h", None), at(6)).await, 1);
    assert_eq!(sorted_ids(&worker.drain(at(6)).await), ["k2", "plain"]);
    assert_eq!(end(target("new", None), at(7)).await, 1);
    assert_eq!(ids(&worker.drain(at(7)).await), ["n1"]);
    assert_eq!(
        worker.turn(&[], 5, 5, at(8)).await.unwrap().paused,
        Some(Vec::new())
    );
    rig.close().await;
}

/// Checks that workers claim no deliveries of an ordering key that an operator has paused. The key must stay paused
/// even if a different delivery moves to the front of its queue. Deliveries with other keys must still be claimed.
pub async fn a_paused_key_holds_up_nothing_else<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.settled("h", keyed(["k0"]), dead_lettered(), at(0))
        .await;
    rig.append(keyed(["k1", "k2", "k3"]), at(1)).await;
    let mut worker = rig.worker(&["h", "i"], at(1)).await;
    let held = worker.claim_event("k1", at(1)).await;
    let keys = ["a", "b", "c", "k"];
    for text in keys {
        rig.change(Change::Pause(pause("h", Some(text))), at(2))
            .await;
    }
    rig.append(
        (0..150).map(|n| event(&format!("p{n}")).key(keys[n % 3])),
        at(2),
    )
    .await;
    let before = rig.seen("h", "p0").await;
    let done = [Completed::new(held.lease, RunPart::Last)];
    let turn = worker.turn(&done, 5, 5, at(3)).await.unwrap();
    assert!(
        turn.completed == [Settled::Applied] && turn.runs.is_empty(),
        "{turn:?}"
    );
    assert_eq!(
        sorted(turn.paused.unwrap()),
        keys.map(|text| target("h", Some(text)))
    );
    assert_eq!(
        rig.change(give_up(&rig.seen("h", "k2").await), at(4)).await,
        1
    );
    assert_eq!(
        rig.change(requeue(&rig.seen("h", "k0").await, at(4)), at(4))
            .await,
        1
    );
    for draft in [
        event("j1").key("j"),
        event("free").key("k").unordered(),
        event("other").key("k").to(&["i"]),
    ] {
        rig.append([draft.clone()], at(5)).await;
        worker.claim_event(draft.envelope.id.as_str(), at(5)).await;
    }
    assert_eq!(rig.change(Change::Pause(pause("h", None)), at(6)).await, 1);
    assert_eq!(
        rig.change(Change::Resume(target("h", None)), at(6)).await,
        1
    );
    worker.expect_nothing(at(7)).await;
    assert_eq!(rig.seen("h", "p0").await, before);
    assert_eq!(
        rig.change(Change::Resume(target("h", Some("k"))), at(8))
            .await,
        1
    );
    assert_eq!(ids(&worker.drain(at(8)).await), ["k0", "k3"]);
    // An erasure ends only its own pause.
    let own = Pause {
        actor: Pause::ERASURE.to_owned(),
        ..pause("h", Some("k"))
    };
    rig.change(Change::Pause(own), at(9)).await;
    for (text, hits) in [("a", 0), ("k", 1)] {
        assert_eq!(
            rig.change(Change::EndPause(target("h", Some(text))), at(9))
                .await,
            hits
        );
    }
    rig.close().await;
}
