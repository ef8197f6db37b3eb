//! Contract tests for the outcomes of deliveries, and for repeating handled ones.

use relaybus::DeliveryOutcome::{Dead, Done, Pending, Removed};
use relaybus::store::operate::Change;

use super::desk::{delivery, discard, event_id, give_up, hand_over, key};
use crate::store_suite::StoreFactory;
use crate::store_suite::kit::{Rig, at, event, handler, ids};

/// Checks the outcome of a delivery in each state, also if the sought key is wrong. Only a handled delivery may run again, at its
/// event's place in the key.
pub async fn only_a_handled_delivery_runs_again<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let names = [
        "first", "done", "dead", "removed", "moved", "pending", "never",
    ];
    let outcomes = [Done, Done, Dead, Removed, Removed, Pending, Pending];
    for (id, draft) in [("k1", event("k1").key("k")), ("plain", event("plain"))] {
        rig.append([draft.to(&names[..6])], at(0)).await;
        let mut worker = rig.worker(&names[..2], at(0)).await;
        worker.drain(at(0)).await;
        worker.close(at(0)).await;
        for name in ["dead", "removed"] {
            rig.change(give_up(&rig.seen(name, id).await), at(0)).await;
        }
        rig.change(discard(&rig.seen("removed", id).await), at(0))
            .await;
        rig.finish(hand_over("moved", "new", 10), at(0)).await;
        for guess in [Some(key("k")), Some(key("wrong")), None] {
            let sought = names.map(|name| (delivery(name, id), guess.clone()));
            let found = rig.admin().delivery_facts(&sought).await.unwrap();
            assert_eq!(
                Vec::from_iter(found.iter().map(|one| one.outcome())),
                outcomes,
                "{id}"
            );
        }
    }
    rig.append([event("k2").key("k").to(&["first"])], at(1))
        .await;
    for (name, outcome) in names.into_iter().zip(outcomes) {
        let again = Change::DeliverAgain(handler(name), ["k1", "unknown"].map(event_id).to_vec());
        assert_eq!(
            rig.change(again.clone(), at(2)).await,
            u64::from(outcome == Done),
            "{name}"
        );
        assert_eq!(rig.change(again, at(2)).await, 0, "{name}");
    }
    for (name, expected) in [("first", &["k1", "k2"][..]), ("done", &["k1"])] {
        assert_eq!(
            ids(&rig.worker(&[name], at(3)).await.drain(at(3)).await),
            expected
        );
    }
    rig.close().await;
}
