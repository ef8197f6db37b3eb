//! Two buses with Kafka between them.

use std::sync::Arc;

use rdkafka::Message as _;
use relaybus::codec::{JsonEnvelope, body};
use relaybus::transport::Transport;
use relaybus::{
    Envelope, Event, EventBatch, Handler, MemoryStore, RelayBus, Route, catalog, produce,
};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use crate::kit::*;

#[derive(Event, Serialize, Deserialize)]
#[event("order.changed.v1", key = order)]
struct Changed {
    order: String,
    version: usize,
}

#[catalog]
enum Orders {
    Changed(Changed),
}

fn change(number: usize) -> Changed {
    Changed {
        order: (number % 5).to_string(),
        version: number / 5,
    }
}

#[tokio::test]
async fn one_bus_handles_the_events_of_another_in_key_order() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(3, &[]).await;
    let (handled, mut ids) = mpsc::unbounded_channel();
    let handler = Handler::new("billing", move |event: Envelope<Changed>, _| {
        handled
            .send(format!("{}-{}", event.payload.order, event.payload.version))
            .unwrap();
        std::future::ready(())
    });
    let bus = || {
        RelayBus::builder(MemoryStore::new())
            .transport(Arc::new(cluster.member(&topic).build().unwrap()))
    };
    let orders = bus()
        .source("shop")
        .route(Route::to("kafka", &topic).event::<Changed>())
        .build()
        .unwrap();
    let billing = bus()
        .receive_from("kafka", [&topic])
        .handler(handler)
        .build()
        .unwrap();
    tokio::try_join!(orders.start(), billing.start()).unwrap();
    orders
        .publish_all_detached((0..1000).map(change).collect::<EventBatch>())
        .await
        .unwrap();
    until("all are handled", || ids.len() >= 1000).await;
    tokio::try_join!(orders.stop(), billing.stop()).unwrap();
    let mut all = Vec::new();
    assert_eq!(ids.recv_many(&mut all, 2000).await, 1000);
    assert_in_order(&all, 1000);
}

/// Building the bus fails if the transport cannot apply the name.
#[tokio::test]
async fn a_route_can_send_an_event_under_another_type_name() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(1, &[]).await;
    let bus = |transport| {
        let route = Route::catalog(produce::<Orders>(), "kafka").destination(&topic);
        let builder = RelayBus::builder(MemoryStore::new()).transport(Arc::new(transport));
        builder
            .source("shop")
            .route(route.wire_type::<Changed>("OrderChanged"))
            .build()
    };
    let codec = JsonEnvelope::typed_by(body("name"))
        .broker_id()
        .payload("data")
        .build()
        .unwrap();
    let mapping = cluster.options().codec(codec);
    for unfit in [
        cluster.options().build().unwrap(),
        connected(mapping.clone()).await,
    ] {
        assert_eq!(
            bus(unfit.clone()).unwrap_err().code(),
            "RELAYBUS_WIRE_TYPES_UNSUPPORTED"
        );
        unfit.close().await.unwrap();
    }
    let orders = bus(mapping.build().unwrap()).unwrap();
    orders.publish_detached(change(6)).await.unwrap();
    orders.drain().await.unwrap();
    orders.stop().await.unwrap();
    let records = cluster.records(&topic).await;
    assert_eq!(
        records[0].payload().unwrap(),
        br#"{"name":"OrderChanged","data":{"order":"1","version":1}}"#
    );
}

#[tokio::test]
async fn an_event_is_received_under_either_its_external_name_or_its_event_type() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(1, &[]).await;
    crate::wire_names::are_received("kafka", &topic, |codec| {
        Arc::new(cluster.member(&topic).codec(codec).build().unwrap())
    })
    .await;
}

#[tokio::test]
async fn a_stopped_bus_is_freed() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(1, &[]).await;
    crate::stopped_bus::is_freed(cluster.member(&topic).build().unwrap(), &topic).await;
}
