//! TLS, SASL and rights, on one broker that asks for them.

use futures_util::future::join_all;
use relaybus::transport::Transport;
use relaybus_servers::kafka::PASSWORD;
use relaybus_servers::{Certificates, Kafka};
use relaybus_transports::kafka::{KafkaOptions, Sasl};

use crate::kit::*;

#[tokio::test]
async fn a_broker_that_asks_who_is_there() {
    let certificates = Certificates::new().unwrap();
    let kafka = Kafka::secured(&certificates).unwrap();
    let at = |brokers| {
        Cluster(brokers)
            .member(&unique("g"))
            .tls_ca_file(certificates.certificate("ca"))
    };
    let login =
        |mechanism, user, password| at(kafka.sasl_brokers()).sasl(mechanism, user, password);

    let welcome = [
        login(Sasl::Plain, "admin", PASSWORD),
        login(Sasl::ScramSha256, "admin", PASSWORD),
        login(Sasl::ScramSha512, "admin", PASSWORD),
        at(kafka.mutual_brokers()).tls_identity(
            certificates.certificate("client"),
            certificates.key("client"),
        ),
    ];
    join_all(welcome.map(|options| sends_and_receives(&kafka, options))).await;

    let strangers = Certificates::new().unwrap();
    let admin = || login(Sasl::Plain, "admin", PASSWORD);
    let unwelcome = [
        (
            login(Sasl::Plain, "admin", "hunter2"),
            "Authentication failed",
        ),
        (
            login(Sasl::ScramSha512, "admin", "hunter2"),
            "Authentication failed",
        ),
        (
            admin().tls_ca_file(strangers.certificate("ca")),
            "certificate verify failed",
        ),
        (admin().tls_ca_file("no-such-file"), "ssl.ca.location"),
    ];
    join_all(unwelcome.map(|(options, words)| fails_to_start(options, words))).await;

    let guest = login(Sasl::Plain, "guest", PASSWORD).group("guests");
    rights_come_and_go(
        &kafka,
        guest.set("topic.metadata.refresh.interval.ms", "300"),
    )
    .await;
}

async fn sends_and_receives(kafka: &Kafka, options: KafkaOptions) {
    let topic = Cluster(kafka.brokers()).topic(1, &[]).await;
    let (both, heard) = listening(options, &topic).await;
    send_all(&both, &topic, &[event("e1", None)]).await;
    heard.until(1).await;
    both.close().await.unwrap();
}

async fn fails_to_start(options: KafkaOptions, words: &str) {
    let transport = options.build().unwrap();
    let error = transport.connect().await.unwrap_err();
    assert_error(&error, "RELAYBUS_CONFIGURATION", words);
    assert!(!transport.is_ready() && !format!("{error:?}").contains("hunter2"));
    transport.close().await.unwrap();
}

async fn rights_come_and_go(kafka: &Kafka, guest: KafkaOptions) {
    let cluster = Cluster(kafka.brokers());
    let topic = cluster.topic(1, &[("max.message.bytes", "300000")]).await;
    let (guest, heard) = (connected(guest).await, Listener::new(PATIENCE));
    let error = subscribe(&guest, &[&topic], heard.clone())
        .await
        .unwrap_err();
    assert_error(&error, "RELAYBUS_CONFIGURATION", "read access");
    let is_forbidden = async || {
        let (_, answer) = send(&guest, &topic, &[&event("0-0", Some("key-0"))]).await;
        answer
            .is_err_and(|error| error.is_retryable() && error.to_string().contains("write access"))
    };
    assert!(is_forbidden().await);

    kafka
        .acl(&format!(
            "--add --operation Read --topic {topic} --group guests"
        ))
        .unwrap();
    eventually("it may read", async || {
        subscribe(&guest, &[&topic], heard.clone()).await.is_ok()
    })
    .await;
    assert!(is_forbidden().await);
    until("reading needs no right to write", || guest.is_ready()).await;

    // It may not ask for the topic's limit, and finds out by the refusals.
    let write = |change| {
        kafka
            .acl(&format!("{change} --operation Write --topic {topic}"))
            .unwrap()
    };
    write("--add");
    let mut large = runs(10, 0..20);
    large
        .iter_mut()
        .flatten()
        .for_each(|event| event.payload = payload_of(40_000));
    assert!(route(&guest, &topic, &large).await.is_empty());

    write("--remove");
    eventually("the right is gone", is_forbidden).await;
    write("--add");
    assert!(route(&guest, &topic, &runs(10, 20..40)).await.is_empty());
    heard.until(400).await;
    assert_in_order(&heard.ids(), 400);
    guest.close().await.unwrap();
}
