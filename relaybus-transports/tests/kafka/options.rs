//! Invalid options and subscriptions.

use std::time::Duration;

use rdkafka::producer::FutureProducer;
use relaybus::transport::Transport;
use relaybus_servers::malformed_urls::{self, SECRET};
use relaybus_transports::kafka::{KafkaTransport, Sasl};

use crate::kit::*;

#[test]
fn errors_name_the_invalid_option_without_revealing_secrets() {
    let options = || KafkaTransport::builder("localhost:1").sasl(Sasl::Plain, "me", "hunter2");
    let producer: FutureProducer = rdkafka::ClientConfig::new().create().unwrap();
    for (options, words) in [
        (KafkaTransport::builder(" "), "no brokers"),
        (KafkaTransport::builder("kafka://me:hunter2@host"), "a URL"),
        (
            KafkaTransport::with_producer(producer.clone()).group("g"),
            "no brokers",
        ),
        (
            options().producer(producer).max_in_flight(1),
            "`max_in_flight`",
        ),
        (options().max_in_flight(6), "between 1 and 5"),
        (options().batch_size(0), "`batch_size`"),
        (options().group(""), "`group`"),
        (
            options().publish_timeout(Duration::ZERO),
            "`publish_timeout`",
        ),
        (
            options().store_backoff(WAIT_TIMEOUT, MOMENT),
            "`store_backoff`",
        ),
        (options().set("sasl.pasword", "hunter2"), "`sasl.pasword`"),
        (options().set("sasl.password", "hunter2\0"), "settings"),
        (
            options()
                .group("g")
                .consumer_set("session.timeout.ms", "soon"),
            "`session.timeout.ms`",
        ),
    ] {
        let error = options.clone().build().unwrap_err();
        assert_error(&error, "RELAYBUS_CONFIGURATION", words);
        assert!(!format!("{options:?} {error:?}").contains("hunter2"));
    }
}

#[test]
fn the_error_for_a_url_in_the_broker_list_hides_the_password() {
    let mut urls = malformed_urls::all("kafka", "app", "localhost:1");
    urls.push(format!("localhost?password={SECRET}"));
    for options in urls.into_iter().map(KafkaTransport::builder) {
        let error = options.clone().build().unwrap_err();
        assert!(!format!("{options:?} {error} {error:?}").contains(SECRET));
    }
}

#[tokio::test]
async fn invalid_subscriptions_are_rejected() {
    let cluster = Cluster::shared();
    let refused = async |transport, topics: &[&str], words| {
        let error = subscribe(transport, topics, Listener::new(WAIT_TIMEOUT))
            .await
            .unwrap_err();
        assert_error(&error, "RELAYBUS_CONFIGURATION", words);
    };
    let topic = cluster.topic(1, &[]).await;
    let (sender, member) = (
        cluster.options().build().unwrap(),
        cluster.member(&topic).build().unwrap(),
    );
    refused(&sender, &["orders"], "`.group(..)`").await;
    refused(&member, &["orders", "orders.dead"], "would loop").await;
    for name in ["^orders.*", "", "a\0b"] {
        refused(&member, &[name], "not a valid Kafka topic name").await;
        assert!(
            refusal(&sender, name, &event("e1", None))
                .await
                .is_retryable()
        );
    }
    subscribe(&member, &[&topic], Listener::new(WAIT_TIMEOUT))
        .await
        .unwrap();
    refused(&member, &["orders"], "one `receive_from`").await;
    tokio::try_join!(sender.close(), member.close()).unwrap();
}

#[tokio::test]
async fn a_failed_subscription_can_be_retried_once_the_topic_exists() {
    let (cluster, topic) = (Cluster::shared(), unique("late"));
    let member = connected(
        cluster
            .member(&unique("g"))
            .startup_timeout(Duration::from_secs(2)),
    )
    .await;
    let (failed, heard) = (Listener::new(WAIT_TIMEOUT), Listener::new(WAIT_TIMEOUT));
    eventually("the error names the topic", async || {
        subscribe(&member, &[&topic], failed.clone())
            .await
            .unwrap_err()
            .to_string()
            .contains(&topic)
    })
    .await;
    cluster.create(&[new_topic(&topic, 4)]).await;
    eventually("it starts", async || {
        subscribe(&member, &[&topic], heard.clone()).await.is_ok()
    })
    .await;
    route(&member, &topic, &runs(20, 0..1)).await;
    heard.until(20).await;
    member.close().await.unwrap();
}

#[tokio::test]
async fn a_consumer_starts_with_a_small_fetch_size() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(1, &[]).await;
    let options = cluster
        .member(&topic)
        .consumer_set("fetch.max.bytes", "262144");
    let (both, heard) = listening(options, &topic).await;
    route(&both, &topic, &runs(1, 0..1)).await;
    heard.until(1).await;
    both.close().await.unwrap();
}
