//! Contract tests for the store's lifecycle: setup, closing, multiple instances and commit notifications.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use relaybus::store::{DeliveryQuery, EventStore, Settled, StoreTransaction, WakeUp};
use tokio::sync::Notify;

use super::StoreFactory;
use super::kit::{Draft, Rig, append, append_in, at, begin, event, ids};

/// Checks that `setup`, which creates the store's schema, is idempotent, even when it runs concurrently or while
/// deliveries are in flight. The schema check, `verify`, must succeed afterwards.
pub async fn setup_is_idempotent<F: StoreFactory>(f: &F) {
    let mut rig = Rig::open(f).await;
    rig.append([event("e1").key("k")], at(0)).await;
    let mut worker = rig.worker(&["h"], at(1)).await;
    let held = worker.claim_event("e1", at(1)).await;
    let stores = [
        rig.store().clone(),
        rig.another().await,
        rig.another().await,
    ];
    let mut setups = Vec::new();
    for n in 0..9 {
        let store = stores[n % 3].clone();
        setups.push(tokio::spawn(async move { store.setup().await }));
    }
    for setup in setups {
        setup.await.expect("a setup").expect("setup");
    }
    for store in &stores {
        store.parts().backend.verify().await.expect("verify");
    }
    assert_eq!(worker.complete(&held, at(2)).await, Settled::Applied);
    rig.close().await;
}

/// Checks that a store can be closed twice, and force-closed after that.
pub async fn closing_twice_is_fine<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1")], at(0)).await;
    let store = Arc::clone(rig.store());
    store.parts().backend.close().await.expect("close");
    store.parts().backend.close().await.expect("close again");
    store.parts().backend.force_close();
    rig.close().await;
}

/// Checks that a store's name consists of lowercase letters, digits and hyphens, and that its capabilities are the same
/// on every call. The store must also declare at least one connection or transaction type that a handler can take as a
/// parameter.
pub async fn a_store_describes_itself<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let name = rig.store().parts().backend.name();
    assert!(
        !name.is_empty()
            && name
                .chars()
                .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-'),
        "{name}"
    );
    assert_eq!(
        rig.store().parts().backend.capabilities(),
        rig.store().parts().backend.capabilities()
    );
    assert!(
        !rig.store().parts().backend.handles().is_empty(),
        "a handler could take no handle"
    );
    rig.close().await;
}

/// Checks that a second store instance on the same database sees the data that the first one stored. If the store
/// supports only one instance, the factory must not provide a second.
pub async fn several_instances_share_their_data<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1")], at(0)).await;
    let peer = f.peer(rig.store()).await;
    assert_eq!(
        peer.is_some(),
        rig.store().parts().backend.capabilities().several_processes,
        "capability and factory disagree"
    );
    if let Some(peer) = peer {
        let peer = Arc::new(peer);
        let mut worker = super::kit::Worker::open(&peer, &["h"], at(1)).await;
        assert_eq!(ids(&worker.drain(at(1)).await), ["e1"]);
        f.destroy(peer).await;
    }
    rig.close().await;
}

/// Checks that a store that declares itself durable still has its data after it is closed and reopened. A non-durable
/// store must start empty.
pub async fn a_durable_store_survives_its_instance<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    rig.append([event("e1"), event("e2").key("k")], at(0)).await;
    let capabilities = rig.store().parts().backend.capabilities();
    rig.store().parts().backend.close().await.expect("close");
    if capabilities.durable && capabilities.several_processes {
        let reopened = Arc::new(
            f.peer(rig.store())
                .await
                .expect("a store that can be opened again"),
        );
        let mut worker = super::kit::Worker::open(&reopened, &["h"], at(1)).await;
        assert_eq!(worker.drain(at(1)).await.len(), 2);
        f.destroy(reopened).await;
    } else {
        // The weaker behaviour: what is opened next knows nothing of it.
        let next = Arc::new(f.create().await);
        assert!(
            next.parts()
                .admin
                .list_deliveries(&DeliveryQuery::all(), at(1))
                .await
                .unwrap()
                .deliveries
                .is_empty()
        );
        f.destroy(next).await;
    }
    rig.close().await;
}

/// Checks commit notifications. The store's `watch` method registers a callback and returns a guard. A store with the
/// `reports_commits` capability must call the callback whenever an event is committed, and must drop the callback when
/// the guard is dropped. With any store, polling must also find all events.
pub async fn a_watch_reports_commits<F: StoreFactory>(f: &F) {
    const WAIT_TIMEOUT: Duration = Duration::from_secs(20);
    let mut rig = Rig::open(f).await;
    let other = rig.another().await;
    let signal = Arc::new(Notify::new());
    let wake: WakeUp = Arc::new({
        let signal = Arc::clone(&signal);
        move || signal.notify_one()
    });
    let kept = Arc::downgrade(&wake);
    let guard = rig.store().parts().outbox.watch(wake).await.expect("watch");
    let reports = rig.store().parts().backend.capabilities().reports_commits;
    assert!(
        guard.is_some() || !reports,
        "a store that reports commits has a watch"
    );
    for way in 0..3 {
        let draft = event(&format!("e{way}"));
        match way {
            0 => drop(append(&**rig.store(), [draft], at(0)).await),
            1 => drop(append(&*other, [draft], at(0)).await),
            _ => {
                let mut tx = begin(&**rig.store()).await;
                append_in(&**rig.store(), &mut tx, [draft], at(0)).await;
                tx.commit().await.expect("commit");
            }
        }
        if reports {
            let woken = tokio::time::timeout(WAIT_TIMEOUT, signal.notified()).await;
            assert!(woken.is_ok(), "no wake-up for way {way}");
        }
    }
    drop(guard);
    let started = tokio::time::Instant::now();
    while kept.upgrade().is_some() {
        assert!(
            started.elapsed() < WAIT_TIMEOUT,
            "the watch goes on without its guard"
        );
        tokio::task::yield_now().await;
    }
    let mut worker = rig.worker(&["h"], at(1)).await;
    assert_eq!(worker.drain(at(1)).await.len(), 3);
    rig.close().await;
}

/// Checks that the store wakes workers exactly once for a commit that stores a due delivery, and not at all for other
/// commits. The store wakes them through the callback registered with `watch`. Extra wake-ups would cause unnecessary
/// queries.
pub async fn a_commit_wakes_once_or_not_at_all<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let store = &**rig.store();
    let count = Arc::new(AtomicUsize::new(0));
    let wake: WakeUp = Arc::new({
        let count = Arc::clone(&count);
        move || _ = count.fetch_add(1, Ordering::SeqCst)
    });
    let guard = store.parts().outbox.watch(wake).await.expect("watch");
    if !store.parts().backend.capabilities().reports_commits {
        return rig.close().await;
    }
    let transaction = async |draft: Option<Draft>| {
        let mut tx = begin(store).await;
        if let Some(draft) = draft {
            append_in(store, &mut tx, [draft], at(0)).await;
        }
        tx.commit().await.expect("commit");
    };
    for (way, expected) in [0, 1, 0, 1, 0, 0].into_iter().enumerate() {
        let draft = event(&format!("e{way}"));
        match way {
            0 => transaction(None).await,
            1 => transaction(Some(draft)).await,
            2 => transaction(Some(draft.due(at(60)))).await,
            3 => drop(append(store, [draft], at(0)).await),
            4 => drop(append(store, [draft.due(at(60))], at(0)).await),
            _ => drop(append(store, [draft.to(&[])], at(0)).await),
        }
        // Longer than the way of a notification, and than anything is put off.
        // One that is expected may take longer on a busy machine.
        for _ in 0..40 {
            tokio::time::sleep(Duration::from_millis(250)).await;
            if count.load(Ordering::SeqCst) >= expected {
                break;
            }
        }
        assert_eq!(
            count.swap(0, Ordering::SeqCst),
            expected,
            "wake-ups of way {way}"
        );
    }
    drop(guard);
    rig.close().await;
}
