//! Two services exchange events through each broker, while faults are injected into the broker and the services.
#![cfg(unix)]

#[cfg(feature = "mongodb")]
#[path = "exchange/bus_per_shard.rs"]
mod bus_per_shard;

#[path = "exchange/receivers/mod.rs"]
mod receivers;

use relaybus_tests::exchange::{OnKafka, OnRabbitMq, run};

const MEMBER: &str = env!("CARGO_BIN_EXE_exchange-member");

#[tokio::test(flavor = "multi_thread")]
async fn through_kafka_each_event_is_handled_once_and_in_order() {
    println!("{}", run::<OnKafka>(MEMBER.as_ref()).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn through_rabbitmq_each_event_is_handled_once_and_in_order() {
    println!("{}", run::<OnRabbitMq>(MEMBER.as_ref()).await.unwrap());
}
