//! Unusual stored data: strings that look like MongoDB operators, size limits, and documents that another program has
//! changed.

use mongodb::bson::doc;
use relaybus::event::{EventId, OrderingKey};
use relaybus::store::{
    DeliveryQuery, DeliveryStatus, EventQuery, EventStore, PurgeRequest, Requeued, StoreTransaction,
};
use relaybus_stores::mongodb::MAX_EVENT_BYTES;

use crate::kit::*;

#[tokio::test]
async fn no_string_is_interpreted_as_an_operator_or_a_field_path() {
    let place = Place::new();
    let store = place.store().await;
    let texts = ["$$NOW", "$k", "$ne", ".*", "a.b", r#"{"$gt":""}"#];
    let draft = |text: &str| {
        event(text)
            .key(text)
            .to(&["$h", "$$ROOT"])
            .payload(r#"{"$set":1.0,"a.b":{"$oid":2}}"#)
    };
    append(&*store, [draft(texts[0])], at(0)).await;
    append(&*store, texts.map(draft), at(0)).await;
    let mut worker = Worker::open(&store, &["$h", "$$ROOT"], at(1)).await;
    for claimed in worker.claim_all(12, at(1)).await {
        assert_eq!(*claimed.event, draft(claimed.event.id.as_str()).envelope);
        worker.settle(&claimed.lease, dead_lettered(), at(1)).await;
    }
    for (place, text) in texts.into_iter().enumerate() {
        let query = DeliveryQuery::all()
            .key(OrderingKey::new(text).unwrap())
            .handler(handler("$$ROOT"));
        let listed = store
            .parts()
            .admin
            .list_deliveries(&query, at(2))
            .await
            .unwrap()
            .deliveries;
        let ids: Vec<_> = listed.into_iter().map(|one| one.id).collect();
        assert_eq!(
            store.parts().requeue(&ids, at(2)).await.unwrap(),
            [Requeued::Requeued]
        );
        let behind = EventQuery::all().after(EventId::new(text).unwrap());
        assert_eq!(
            store
                .parts()
                .admin
                .list_events(&behind)
                .await
                .unwrap()
                .events
                .len(),
            5 - place
        );
    }
    assert_eq!(sorted_ids(&worker.drain(at(2)).await), texts);
}

/// The store rejects them before it sends any command.
#[tokio::test]
async fn only_events_above_the_size_limit_are_rejected() {
    let place = Place::new();
    let (store, proxy) = place.proxied().await;
    let sized = |id: &str, bytes: usize| {
        let mut draft = event(&id.repeat(1_024)).key(&id.repeat(65_536));
        // Leave four bytes of the size limit for the payload's two quotes and the empty headers, `{}`.
        draft.envelope.payload =
            relaybus::event::RawPayload::stored(format!("\"{}\"", "x".repeat(bytes - 4)));
        draft
    };
    let mut tx = begin(&*store).await;
    let refused = store
        .append(&mut tx, &batch([sized("a", MAX_EVENT_BYTES + 1)], at(0)))
        .await
        .unwrap_err();
    assert_eq!(
        (refused.code(), proxy.take().len()),
        ("RELAYBUS_EVENT_VALIDATION", 0)
    );
    // Together, the two events do not fit into one server response.
    append_in(
        &*store,
        &mut tx,
        [sized("a", MAX_EVENT_BYTES), sized("b", 1 << 20)],
        at(0),
    )
    .await;
    tx.commit().await.unwrap();
    let done = Worker::open(&store, &["h"], at(1)).await.drain(at(1)).await;
    assert_eq!(
        done.iter().map(|one| one.bytes()).collect::<Vec<_>>(),
        [MAX_EVENT_BYTES, 1 << 20]
    );
}

#[tokio::test]
async fn an_id_list_that_exceeds_the_command_size_limit_is_sent_in_parts() {
    let place = Place::new();
    let store = place.store().await;
    let ids: Vec<EventId> = (0..9_000)
        .map(|n| EventId::new(format!("{n:01000}")).unwrap())
        .collect();
    append(&*store, [event(ids[8_999].as_str())], at(0)).await;
    let search = relaybus::store::operate::EventSearch::Ids(&ids);
    let found = store.parts().admin.events(search, ids.len()).await;
    let found = found.unwrap().items;
    assert_eq!((found.len(), &found[0].envelope.id), (1, &ids[8_999]));
}

/// `RELAYBUS_MONGODB_CROWD` sets the number of keys.
#[tokio::test]
async fn one_transaction_can_publish_more_keys_than_a_session_can_claim() {
    let keys =
        std::env::var("RELAYBUS_MONGODB_CROWD").map_or(4_100, |count| count.parse().unwrap());
    let place = Place::new();
    let store = place.store().await;
    append(
        &*store,
        fresh(keys)
            .enumerate()
            .map(|(n, one)| one.key(&n.to_string())),
        at(0),
    )
    .await;
    let mut worker = Worker::open(&store, &["h"], at(1)).await;
    worker.claim_all(4_000, at(1)).await;
    let turn = worker.turn(&[], 10, 1, at(1)).await.unwrap();
    assert!(turn.full && !turn.more && turn.runs.is_empty());
}

#[tokio::test]
async fn an_unreadable_event_blocks_no_other_delivery() {
    let place = Place::new();
    let store = place.store().await;
    let events = [
        event("before"),
        event("changed"),
        event("deleted").to(&["i", "h"]),
        event("next"),
    ];
    append(&*store, events.map(|one| one.key("k")), at(0)).await;
    let outbox = collection(&store, "relaybus_outbox");
    outbox
        .update_one(doc! { "_id": "changed" }, doc! { "$set": { "p": 1 } })
        .await
        .unwrap();
    outbox.delete_one(doc! { "_id": "deleted" }).await.unwrap();
    assert_eq!(
        ids(&Worker::open(&store, &["h"], at(1)).await.drain(at(1)).await),
        ["before", "next"]
    );
    let dead = store
        .parts()
        .admin
        .list_deliveries(&DeliveryQuery::all().status(DeliveryStatus::Dead), at(2))
        .await
        .unwrap()
        .deliveries;
    assert_eq!(
        dead.iter()
            .filter(|one| one.last_error.as_ref().unwrap().contains("cannot be read"))
            .count(),
        2
    );
}

#[tokio::test]
async fn a_purge_advances_past_retained_events_one_batch_at_a_time() {
    let place = Place::new();
    let store = place
        .options()
        .purge_batch_size(10)
        .connect(url())
        .await
        .unwrap();
    store.setup().await.unwrap();
    append(
        &store,
        fresh(25).chain(fresh(10).map(|one| one.to(&[]))),
        at(0),
    )
    .await;
    let mut request = PurgeRequest::new(1_000);
    request.completed_before = Some(at(86_400));
    for step in [(0, true), (0, true), (5, true), (5, false)] {
        let purged = store.parts().retention.purge(&request).await.unwrap();
        assert_eq!((purged.events, purged.more), step);
    }
}

#[tokio::test]
async fn events_are_timestamped_by_the_servers_clock_and_not_the_publishers() {
    let place = Place::new();
    let store = place.store().await;
    let mut batch = batch(
        [event("now"), event("later").due(at(-99_996_400))],
        at(-100_000_000),
    );
    batch.by_store_clock = true;
    store.parts().outbox.append_alone(&batch).await.unwrap();
    let now = store.parts().outbox.server_time().await.unwrap().unwrap();
    let listed = store
        .parts()
        .admin
        .list_deliveries(&DeliveryQuery::all(), now)
        .await
        .unwrap()
        .deliveries;
    assert!(listed[0].due_at <= now && now.since(listed[0].due_at) < WAIT_TIMEOUT);
    assert_eq!(listed[1].due_at.since(listed[0].due_at).as_secs(), 3_600);
}
