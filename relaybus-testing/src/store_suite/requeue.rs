//! Contract tests for requeueing: dead letters become pending again, and other deliveries are not changed.

use relaybus::event::EventId;
use relaybus::store::{Claimed, DeliveryId, DeliveryStatus, EventStore, Requeued, Settled};

use super::StoreFactory;
use super::kit::{Rig, again, at, dead_lettered, event, handler, ids};

fn delivery(handler_name: &str, event_id: &str) -> DeliveryId {
    DeliveryId::new(handler(handler_name), EventId::new(event_id).unwrap())
}

/// Checks that a requeue changes only dead letters, and returns a result for each requested delivery.
pub async fn only_dead_deliveries_are_requeued<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append(["dead", "done", "held"].map(event), at(0)).await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let mut claimed = worker.claim_all(3, at(1)).await;
    claimed.sort_by(|a, b| a.event.id.cmp(&b.event.id));
    worker
        .settle(&claimed[0].lease, dead_lettered(), at(2))
        .await;
    worker.complete(&claimed[1], at(2)).await;
    rig.append([event("waits").due(at(900))], at(2)).await;
    let wanted = [
        delivery("h", "waits"),
        delivery("h", "held"),
        delivery("h", "dead"),
        delivery("h", "done"),
        delivery("h", "never"),
        delivery("i", "dead"),
    ];
    let answers = rig.store().parts().requeue(&wanted, at(3)).await.unwrap();
    assert_eq!(
        answers,
        [
            Requeued::NotDead,
            Requeued::NotDead,
            Requeued::Requeued,
            Requeued::Unknown,
            Requeued::Unknown,
            Requeued::Unknown,
        ]
    );
    assert_eq!(rig.store().parts().requeue(&[], at(3)).await.unwrap(), []);
    let waits = rig
        .delivery("h", "waits", at(3))
        .await
        .expect("it is listed");
    assert_eq!(
        (waits.status, waits.due_at),
        (DeliveryStatus::Pending, at(900))
    );
    assert_eq!(
        worker.complete(&claimed[2], at(4)).await,
        Settled::Applied,
        "the running one was not touched"
    );
    assert_eq!(ids(&worker.drain(at(5)).await), ["dead"]);
    rig.close().await;
}

/// Checks that a requeued dead letter is due immediately, and that its attempt count is reset to zero.
pub async fn a_requeued_delivery_starts_over<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1")], at(0)).await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    for second in 1..4 {
        let claimed = worker.claim_event("e1", at(second)).await;
        worker
            .settle(&claimed.lease, again(at(second)), at(second))
            .await;
    }
    let dead = worker.claim_event("e1", at(5)).await;
    worker.settle(&dead.lease, dead_lettered(), at(6)).await;
    assert_eq!(
        rig.delivery("h", "e1", at(6)).await.expect("dead").attempts,
        4
    );
    assert_eq!(
        rig.store()
            .parts()
            .requeue(&[delivery("h", "e1")], at(50))
            .await
            .unwrap(),
        [Requeued::Requeued]
    );
    let record = rig.delivery("h", "e1", at(50)).await.expect("pending");
    assert_eq!(
        (record.status, record.attempts, record.ended_at),
        (DeliveryStatus::Pending, 0, None)
    );
    assert_eq!(record.due_at, at(50));
    let fresh = worker.claim_event("e1", at(50)).await;
    assert_eq!(
        (fresh.attempts, fresh.redelivered()),
        (0, true),
        "it ran before, on a budget that is forgiven"
    );
    assert!(fresh.lease.token.claims > dead.lease.token.claims);
    assert_eq!(worker.complete(&dead, at(51)).await, Settled::Lost);
    assert_eq!(worker.complete(&fresh, at(51)).await, Settled::Applied);
    rig.close().await;
}

/// Checks that a dead letter that is listed twice in one call is requeued once.
pub async fn a_repeated_id_is_requeued_once<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1")], at(0)).await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let dead: Claimed = worker.claim_event("e1", at(1)).await;
    worker.settle(&dead.lease, dead_lettered(), at(2)).await;
    let twice: [DeliveryId; 2] = [delivery("h", "e1"), delivery("h", "e1")];
    assert_eq!(
        rig.store().parts().requeue(&twice, at(3)).await.unwrap(),
        [Requeued::Requeued, Requeued::NotDead]
    );
    assert_eq!(ids(&worker.drain(at(4)).await), ["e1"]);
    rig.close().await;
}

/// Checks that requeueing a delivery a second time has no effect.
pub async fn requeueing_twice_changes_nothing<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1")], at(0)).await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let dead = worker.claim_event("e1", at(1)).await;
    worker.settle(&dead.lease, dead_lettered(), at(2)).await;
    assert_eq!(
        rig.store()
            .parts()
            .requeue(&[delivery("h", "e1")], at(3))
            .await
            .unwrap(),
        [Requeued::Requeued]
    );
    assert_eq!(
        rig.store()
            .parts()
            .requeue(&[delivery("h", "e1")], at(4))
            .await
            .unwrap(),
        [Requeued::NotDead]
    );
    let running = worker.claim_event("e1", at(5)).await;
    assert_eq!(
        rig.store()
            .parts()
            .requeue(&[delivery("h", "e1")], at(6))
            .await
            .unwrap(),
        [Requeued::NotDead]
    );
    assert_eq!(worker.complete(&running, at(7)).await, Settled::Applied);
    assert_eq!(
        rig.store()
            .parts()
            .requeue(&[delivery("h", "e1")], at(8))
            .await
            .unwrap(),
        [Requeued::Unknown]
    );
    worker.expect_nothing(at(9)).await;
    rig.close().await;
}
