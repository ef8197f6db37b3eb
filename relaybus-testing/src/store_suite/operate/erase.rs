//! Contract tests for erasing the payloads of finished events.
//!
//! A store without the `erases_payloads` capability is only checked for rejecting the request.

use relaybus::event::{EventId, Headers};
use relaybus::store::operate::Change;
use relaybus::store::{AppendOutcome, ERASED_HEADERS, ERASED_PAYLOAD, EraseRequest, EventStore};

use super::desk::{delivery, event_id, sorted};
use crate::store_suite::StoreFactory;
use crate::store_suite::kit::{Rig, Worker, at, buried, event};

/// Checks which states of its deliveries keep an event's payload, and that an erased event is still deduplicated.
pub async fn only_finished_events_are_erased<F: StoreFactory>(f: &F) {
    let Some(rig) = erasing(f).await else { return };
    let mut done = event("done").to(&["done"]);
    done.envelope.headers = Headers::new([("secret", "x")]).unwrap();
    let events = [
        done.clone(),
        event("unrouted").to(&[]),
        event("dead").to(&["dead"]),
        event("dead too").to(&["done", "dead"]),
        event("pending").to(&["done", "waits"]),
        event("follower").key("k").to(&["waits"]),
        event("follower too").key("k").to(&["waits"]),
        event("delayed").to(&["waits"]).due(at(99)),
        event("running").to(&["runs"]),
        event("parked").key("p").to(&["parks"]),
    ];
    let all: Vec<EventId> = events
        .iter()
        .map(|draft| draft.envelope.id.clone())
        .chain([event_id("unknown")])
        .collect();
    rig.append(events, at(0)).await;
    assert_eq!(
        rig.worker(&["done"], at(1)).await.drain(at(1)).await.len(),
        3
    );
    let mut worker = Worker::open_parking(rig.store(), &["dead", "parks", "runs"], at(1)).await;
    for claimed in worker.claim_all(4, at(1)).await {
        if claimed.lease.handler != *"runs" {
            worker.settle(&claimed.lease, buried(), at(1)).await;
        }
    }
    let mut request = EraseRequest::new(&all);
    assert_eq!(rig.store().erase_payloads(&request).await.unwrap(), 2);
    assert_eq!(rig.store().erase_payloads(&request).await.unwrap(), 0);
    let erased = rig.locate("done").await.unwrap().event.envelope;
    assert_eq!(
        (erased.payload.as_str(), erased.headers.as_json()),
        (ERASED_PAYLOAD, ERASED_HEADERS)
    );
    assert_eq!(
        rig.append([done], at(2)).await,
        [AppendOutcome::Known { added: 0 }]
    );

    request.keeps_dead = false;
    rig.store().erase_payloads(&request).await.unwrap();
    let mut needed = vec![
        "delayed",
        "follower",
        "follower too",
        "parked",
        "pending",
        "running",
    ];
    needed.retain(|id| *id != "parked" || rig.store().capabilities().parks_keys);
    assert_eq!(unerased(&rig).await, needed);
    rig.close().await;
}

/// Checks that the pages of unerased events cover a large store once.
pub async fn every_unerased_event_is_listed_once<F: StoreFactory>(f: &F) {
    let Some(rig) = erasing(f).await else { return };
    let names: Vec<String> = (0..2_100).map(|n| format!("e{n:04}")).collect();
    rig.append(names.iter().map(|name| event(name).to(&[]).fresh()), at(0))
        .await;
    let first: Vec<EventId> = names[..50].iter().map(|name| event_id(name)).collect();
    assert_eq!(
        rig.store()
            .erase_payloads(&EraseRequest::new(&first))
            .await
            .unwrap(),
        50
    );
    assert_eq!(unerased(&rig).await, names[50..]);
    rig.close().await;
}

/// Checks adding a delivery while its event is being erased. If the event still has its payload after the delivery was
/// added, it must keep it.
pub async fn erasing_races_with_a_new_delivery<F: StoreFactory>(f: &F) {
    let Some(mut rig) = erasing(f).await else {
        return;
    };
    let eraser = rig.another().await;
    for round in 0..15 {
        let name = format!("e{round}");
        rig.append([event(&name).to(&[])], at(0)).await;
        let ids = [event_id(&name)];
        let payload = async || rig.locate(&name).await.unwrap().event.envelope.payload;
        let adding = async {
            assert_eq!(
                rig.change(Change::Deliver(delivery("h", &name)), at(1))
                    .await,
                1
            );
            payload().await
        };
        let erasing = async {
            // The erase starts at another point of the delivery's transaction in each round.
            for _ in 0..round % 5 {
                payload().await;
            }
            eraser
                .erase_payloads(&EraseRequest::new(&ids))
                .await
                .unwrap()
        };
        let (seen, _) = tokio::join!(adding, erasing);
        assert_eq!(
            payload().await.as_str(),
            seen.as_str(),
            "a pending delivery lost its payload"
        );
    }
    rig.close().await;
}

/// A fresh store, if it can erase payloads.
async fn erasing<F: StoreFactory>(f: &F) -> Option<Rig<'_, F>> {
    let rig = Rig::operated(f).await?;
    if rig.store().capabilities().erases_payloads {
        return Some(rig);
    }
    assert!(
        rig.store()
            .erase_payloads(&EraseRequest::new(&[]))
            .await
            .is_err()
    );
    rig.close().await;
    None
}

async fn unerased<F: StoreFactory>(rig: &Rig<'_, F>) -> Vec<String> {
    let (mut all, mut after): (Vec<String>, Option<String>) = (Vec::new(), None);
    loop {
        let page = rig.store().unerased_events(after.as_deref()).await.unwrap();
        all.extend(page.items.iter().map(ToString::to_string));
        after = page.next;
        if after.is_none() {
            return sorted(all);
        }
    }
}
