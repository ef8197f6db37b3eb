//! TLS, SASL and ACLs on one secured broker.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures_util::future::join_all;
use relaybus::transport::Transport;
use relaybus_servers::kafka::PASSWORD;
use relaybus_servers::{Certificates, Kafka};
use relaybus_transports::kafka::{KafkaOptions, Sasl};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::kit::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn authentication_and_acls_work_on_a_secured_broker() {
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
        at(kafka.sasl_brokers()).oidc(token_endpoint().await, "admin", PASSWORD),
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
    permissions_are_granted_and_revoked(
        &kafka,
        guest.set("topic.metadata.refresh.interval.ms", "300"),
    )
    .await;
}

/// Stands in for an identity provider, and gives everybody an unsigned token of `admin`. Returns its URL.
async fn token_endpoint() -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url: String = format!("http://{}/token", listener.local_addr().unwrap());
    let [header, claims] = [r#"{"alg":"none"}"#, r#"{"sub":"admin","exp":4000000000}"#]
        .map(|part| URL_SAFE_NO_PAD.encode(part));
    let body: String = format!(r#"{{"access_token":"{header}.{claims}."}}"#);
    let answer: String = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    );
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut request: Vec<u8> = Vec::new();
            while !request.ends_with(b"client_credentials")
                && client
                    .read_buf(&mut request)
                    .await
                    .is_ok_and(|read| read > 0)
            {}
            drop(client.write_all(answer.as_bytes()).await);
        }
    });
    url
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

async fn permissions_are_granted_and_revoked(kafka: &Kafka, options: KafkaOptions) {
    let cluster = Cluster(kafka.brokers());
    let topic = cluster.topic(1, &[("max.message.bytes", "300000")]).await;
    let (guest, heard) = (
        connected(options.clone()).await,
        Listener::new(WAIT_TIMEOUT),
    );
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

    // The user may not read the topic's size limit, so the transport learns it from rejections.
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

    // Change only the read permission. The write permission keeps the topic visible, so the consumer can still join its
    // group.
    let read = |change| {
        kafka
            .acl(&format!("{change} --operation Read --topic {topic}"))
            .unwrap()
    };
    read("--remove");
    until("it names the topic", || {
        guest
            .problem()
            .is_some_and(|problem| problem.contains(&topic))
    })
    .await;
    assert!(!guest.is_ready());
    let newcomer = connected(options.clone()).await;
    let error = subscribe(&newcomer, &[&topic], Listener::new(WAIT_TIMEOUT))
        .await
        .unwrap_err();
    assert_error(&error, "RELAYBUS_CONFIGURATION", &topic);
    read("--add");
    until("it is ready without a new record", || guest.is_ready()).await;
    tokio::try_join!(guest.close(), newcomer.close()).unwrap();
    a_forbidden_topic_does_not_block_the_others(kafka, options, &topic).await;
}

/// The user may read and write the topic `readable`. With `from_beginning(false)`, startup commits an offset for each
/// topic.
async fn a_forbidden_topic_does_not_block_the_others(
    kafka: &Kafka,
    options: KafkaOptions,
    readable: &str,
) {
    let forbidden: String = Cluster(kafka.brokers()).topic(1, &[]).await;
    kafka
        .acl(&format!("--add --operation Write --topic {forbidden}"))
        .unwrap();
    let (guest, heard) = (
        connected(options.from_beginning(false)).await,
        Listener::new(WAIT_TIMEOUT),
    );
    subscribe(&guest, &[readable, &forbidden], heard.clone())
        .await
        .unwrap();
    send_all(&guest, readable, &[event("last", None)]).await;
    until("it receives from the other topic", || {
        heard.ids().iter().any(|id| id == "last")
    })
    .await;
    guest.close().await.unwrap();
}
