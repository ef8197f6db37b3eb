//! Contract tests for erasing the payloads of finished events.

use relaybus::event::{EventId, Headers};
use relaybus::store::operate::Change;
use relaybus::store::subscriptions::Scan;
use relaybus::store::{
    AppendBatch, AppendOutcome, ERASED_HEADERS, ERASED_PAYLOAD, EraseRequest, EventStore,
    StoreTransaction,
};

use super::desk::{delivery, event_id, sorted};
use crate::store_suite::StoreFactory;
use crate::store_suite::kit::{
    Rig, Worker, append_in, at, batch, begin, dead_lettered, event, handler,
};

/// Checks which states of its deliveries keep an event's payload, and that an erased event is still deduplicated.
pub async fn only_finished_events_are_erased<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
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
            worker.settle(&claimed.lease, dead_lettered(), at(1)).await;
        }
    }
    let (retention, mut request) = (&rig.store().parts().retention, EraseRequest::new(&all));
    assert_eq!(retention.erase_payloads(&request).await.unwrap(), 2);
    assert_eq!(retention.erase_payloads(&request).await.unwrap(), 0);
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
    retention.erase_payloads(&request).await.unwrap();
    let needed = vec![
        "delayed",
        "follower",
        "follower too",
        "parked",
        "pending",
        "running",
    ];
    assert_eq!(unerased(&rig).await, needed);
    rig.close().await;
}

/// Checks that neither a duplicate nor an admin action gives an erased event a delivery, and that a scan reports it.
pub async fn an_erased_event_gets_no_delivery<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let events = || [event("plain"), event("keyed").key("k"), event("intact")];
    rig.append(events().map(|draft| draft.to(&[])), at(0)).await;
    let all: [EventId; 3] = ["plain", "keyed", "intact"].map(event_id);
    let request = EraseRequest::new(&all[..2]);
    assert_eq!(
        rig.store()
            .parts()
            .retention
            .erase_payloads(&request)
            .await
            .unwrap(),
        2
    );

    let expected: [AppendOutcome; 3] = [0, 0, 1].map(|added| AppendOutcome::Known { added });
    for (mut draft, outcome) in events().into_iter().zip(expected) {
        assert_eq!(
            rig.append([draft.clone().to(&["single"])], at(1)).await,
            [outcome]
        );
        draft = draft.to(&["aliased"]);
        let mut aliased: AppendBatch = batch([draft], at(1));
        aliased.events[0].alias = Some(event_id("alias"));
        let appended = rig
            .store()
            .parts()
            .outbox
            .append_alone(&aliased)
            .await
            .unwrap();
        assert_eq!(appended.outcomes, [outcome]);
    }
    let mut transaction = begin(&**rig.store()).await;
    let drafts = events().map(|draft| draft.to(&["batched"]));
    let outcomes = append_in(&**rig.store(), &mut transaction, drafts, at(1));
    assert_eq!(outcomes.await, expected);
    transaction.commit().await.unwrap();
    for (id, hits) in [("plain", 0), ("keyed", 0), ("intact", 1)] {
        let deliver = Change::deliver(delivery("delivered", id));
        assert_eq!(rig.change(deliver, at(1)).await, hits, "{id}");
    }
    let store = &*rig.store().parts().subscriptions;
    let backfill = Change::Deliver(handler("backfilled"), all.to_vec());
    assert_eq!(rig.change(backfill, at(1)).await, 1);
    let scanned = store.scan_events(Scan::All, None, 10).await.unwrap().items;
    let erased = scanned.iter().filter(|event| event.is_erased);
    assert_eq!(
        sorted(erased.map(|event| event.id.as_str()).collect()),
        ["keyed", "plain"]
    );
    for id in ["plain", "keyed"] {
        let located = rig.locate(id).await.unwrap();
        assert!(
            located.deliveries.is_empty() && located.event.handlers.is_empty(),
            "{located:?}"
        );
    }
    rig.close().await;
}

/// Checks that the pages of unerased events cover a large store once, and spare an event that has had no delivery.
pub async fn every_unerased_event_is_listed_once<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let names: Vec<String> = (0..2_100).map(|n| format!("e{n:04}")).collect();
    let to = |number: usize| if number < 50 { &[][..] } else { &["h"] };
    let drafts = names
        .iter()
        .enumerate()
        .map(|(number, name)| event(name).to(to(number)).fresh());
    rig.append(drafts.chain([event("waiting").to(&[])]), at(0))
        .await;
    let first: Vec<EventId> = names[..50].iter().map(|name| event_id(name)).collect();
    assert_eq!(
        rig.store()
            .parts()
            .retention
            .erase_payloads(&EraseRequest::new(&first))
            .await
            .unwrap(),
        50
    );
    assert_eq!(unerased(&rig).await, names[50..]);
    rig.close().await;
}

/// Checks adding a delivery while its event is being erased. Either the event gets the delivery and keeps its payload,
/// or it is erased and gets none.
pub async fn erasing_races_with_a_new_delivery<F: StoreFactory>(f: &F) {
    let mut rig = Rig::open(f).await;
    let eraser = rig.another().await;
    for round in 0..15 {
        let name = format!("e{round}");
        let (ids, to) = ([event_id(&name)], format!("h{round}"));
        // Every second round repeats a handled delivery.
        let had: &[&str] = &[to.as_str()][..round % 2];
        rig.append([event(&name).to(had)], at(0)).await;
        rig.worker(&[&to], at(0)).await.drain(at(0)).await;
        let change = [Change::Deliver, Change::DeliverAgain][round % 2];
        let payload = async || rig.locate(&name).await.unwrap().event.envelope.payload;
        let adding = rig.change(change(handler(&to), ids.to_vec()), at(1));
        let erasing = async {
            // The erase starts at another point of the delivery's transaction in each round.
            for _ in 0..round % 5 {
                payload().await;
            }
            eraser
                .parts()
                .retention
                .erase_payloads(&EraseRequest::new(&ids))
                .await
                .unwrap()
        };
        let (added, erased): (u64, u64) = tokio::join!(adding, erasing);
        assert_eq!(added + erased, 1, "{added} added and {erased} erased");
        assert_eq!(payload().await.as_str() == ERASED_PAYLOAD, added == 0);
    }
    rig.close().await;
}

async fn unerased<F: StoreFactory>(rig: &Rig<'_, F>) -> Vec<String> {
    let (mut all, mut after): (Vec<String>, Option<String>) = (Vec::new(), None);
    loop {
        let page = rig
            .store()
            .parts()
            .retention
            .unerased_events(after.as_deref())
            .await
            .unwrap();
        all.extend(page.items.iter().map(ToString::to_string));
        after = page.next;
        if after.is_none() {
            return sorted(all);
        }
    }
}
