//! Contract tests for the marks of announced dead letters.

use relaybus::store::operate::{Delivery, Listing};
use relaybus::store::{EventStore, HandleOf, StoreTransaction, TransactionOptions};

use super::desk::{dies_of, discard, give_up, hand_over, keyed, names, requeue};
use crate::store_suite::StoreFactory;
use crate::store_suite::kit::{Rig, at};

/// Checks that a mark takes a dead letter out of `Listing::Unannounced` until it dies again, even at the same time and
/// after a hand-over, and that only an unchanged dead letter gets one.
pub async fn a_mark_lasts_until_the_next_death<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    for (id, second) in [("a", 1), ("b", 3), ("c", 2), ("d", 3)] {
        rig.settled("h", keyed([id]), dies_of("no"), at(second))
            .await;
    }
    let waiting = async || rig.list(Listing::Unannounced(at(2))).await;
    let listed: Vec<Delivery> = waiting().await;
    assert_eq!(names(&listed), ["c", "b", "d"]);
    let (c, b, d) = (&listed[0], &listed[1], &listed[2]);
    assert!(mark::<F::Store>(rig.store(), &[c]).await);
    assert!(!mark::<F::Store>(rig.store(), &[b, c]).await);
    assert_eq!(rig.change(discard(d), at(4)).await, 1);
    assert!(!mark::<F::Store>(rig.store(), &[d]).await);

    rig.finish(hand_over("h", "new", 10), at(4)).await;
    assert!(!mark::<F::Store>(rig.store(), &[b]).await);
    assert_eq!(names(&waiting().await), ["b"]);
    rig.change(requeue(&rig.seen("new", "c").await, at(2)), at(2))
        .await;
    rig.change(give_up(&rig.seen("new", "c").await), at(2))
        .await;
    assert_eq!(names(&waiting().await), ["c", "b"]);
    rig.close().await;
}

async fn mark<S: EventStore>(store: &S, letters: &[&Delivery]) -> bool {
    let mut transaction = store.begin(&TransactionOptions::default()).await.unwrap();
    let is_marked: bool = store
        .mark_announced(transaction.handle(), letters)
        .await
        .unwrap();
    if is_marked {
        transaction.commit().await.unwrap();
    } else {
        transaction.rollback().await.unwrap();
    }
    is_marked
}
