//! Options, URLs, startup, lost connections and shutdown.

use std::sync::atomic::{AtomicUsize, Ordering};

use relaybus::transport::Transport;
use relaybus_servers::malformed_urls::{self, SECRET};
use relaybus_testing::transport_suite::kit::{Listener, send_all};
use relaybus_transports::rabbitmq::RabbitMqTransport;
use tokio::io::AsyncReadExt;

use crate::logs::Logs;
use crate::rig::*;

#[test]
fn invalid_options_are_rejected_without_revealing_the_password() {
    let options = || RabbitMqTransport::builder("amqp://user:secret@host").group("g");
    for (options, words) in [
        (
            RabbitMqTransport::builder("amqp://user:secret@host:port"),
            "is not valid",
        ),
        (options().ca_certificates("pem"), "amqps://"),
        (options().prefetch(0), "`prefetch`"),
        (options().store_factor(0.5), "factor of `store_backoff`"),
        (
            options().reconnect_factor(f64::NAN),
            "factor of `reconnect_backoff`",
        ),
        (options().exchange(""), "is not a valid AMQP name"),
        (
            options().queue("q".repeat(248)),
            ".ordered` is not a valid AMQP name",
        ),
        (options().dead_letter_queue("relaybus.g"), "routed back"),
        (options().dead_letter_exchange("relaybus"), "routed back"),
        (
            options().reconnect(false).fail_on_connect_error(false),
            "never connect",
        ),
    ] {
        let error = options.build().unwrap_err();
        assert_eq!(error.code(), "RELAYBUS_CONFIGURATION");
        assert!(error.to_string().contains(words), "{error}");
        assert!(!format!("{error:?}").contains("secret"));
    }
    assert!(!format!("{:?}", options().build().unwrap()).contains("secret"));
}

#[tokio::test]
async fn invalid_subscriptions_are_rejected() {
    let rig = Rig::new();
    for (transport, words) in [
        (
            listening(rig.options()).await.0,
            "already has a subscription",
        ),
        (
            connected(rig.options().dead_letter_exchange("amq.direct")).await,
            "x-dead-letter-exchange",
        ),
        (
            connected(rig.options().existing_exchange("amq.topic")).await,
            "set `dead_letter_exchange`",
        ),
        (
            RabbitMqTransport::builder(&rig.url).build().unwrap(),
            "set `group` or `queue`",
        ),
    ] {
        let error = subscribe(&transport, Listener::new(WAIT_TIMEOUT))
            .await
            .unwrap_err();
        assert_eq!(error.code(), "RELAYBUS_CONFIGURATION");
        assert!(error.to_string().contains(words), "{error}");
    }
}

/// With `fail_on_connect_error(false)`, the transport starts and connects later.
#[tokio::test]
async fn an_unreachable_broker_fails_startup_by_default() {
    let rig = Rig::new();
    rig.proxy.refuse();
    let strict = rig.options().build().unwrap();
    assert_eq!(strict.connect().await.unwrap_err().code(), UNAVAILABLE);
    let (patient, heard) = listening(rig.options().fail_on_connect_error(false)).await;
    assert!(!patient.is_ready() && !patient.is_connected() && !patient.is_consuming());
    fails_with(&patient, UNAVAILABLE).await;
    rig.proxy.resume();
    until("ready", async || patient.is_ready()).await;
    send_all(&strict, THERE, &events(1)).await;
    heard.until(1).await;
}

#[tokio::test]
async fn a_transport_that_only_sends_starts_while_the_broker_is_unreachable() {
    let rig = Rig::new();
    rig.proxy.refuse();
    let options = RabbitMqTransport::builder(&rig.url).exchange(&rig.exchange);
    let sender = connected(options.reconnect_backoff(SOON, SOON)).await;
    assert!(!sender.is_ready());
    let (_receiver, heard) = listening(rig.options_at(&rig.direct)).await;
    rig.proxy.resume();
    deliver(&sender, &events(1)).await;
    heard.until(1).await;
}

/// Also checks that the transport closes the socket.
#[tokio::test]
async fn startup_times_out_if_the_broker_never_responds() {
    let peer = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let options = RabbitMqTransport::builder(format!("amqp://{}", peer.local_addr().unwrap()));
    let transport = options
        .group("g")
        .startup_timeout(SOON * 4)
        .build()
        .unwrap();
    assert_eq!(transport.connect().await.unwrap_err().code(), UNAVAILABLE);
    let (mut socket, _) = peer.accept().await.unwrap();
    assert!(
        tokio::time::timeout(WAIT_TIMEOUT, socket.read_to_end(&mut Vec::new()))
            .await
            .is_ok()
    );
}

#[tokio::test]
async fn the_url_function_is_called_for_every_connection_attempt() {
    let rig = Rig::new();
    let (url, calls) = (rig.url.clone(), AtomicUsize::new(0));
    let options = RabbitMqTransport::builder_with(move || {
        std::future::ready(match calls.fetch_add(1, Ordering::SeqCst) {
            0 => Err("the vault is sealed".into()),
            1 => Ok("amqp://127.0.0.1:1".to_owned()),
            2 => panic!("the vault is on fire"),
            _ => Ok(url.clone()),
        })
    });
    let options = options
        .exchange(&rig.exchange)
        .reconnect_backoff(SOON, SOON);
    let transport = connected(options.fail_on_connect_error(false)).await;
    until("ready", async || transport.is_ready()).await;
}

#[tokio::test]
async fn startup_skips_nodes_that_are_down() {
    let (rig, down) = (Rig::new(), Rig::new());
    down.proxy.refuse();
    let (urls, calls) = (
        [down.url.clone(), down.url.clone(), rig.url.clone()],
        AtomicUsize::new(0),
    );
    let options = RabbitMqTransport::builder_with(move || {
        std::future::ready(Ok(urls[calls.fetch_add(1, Ordering::SeqCst) % 3].clone()))
    });
    let options = options
        .exchange(&rig.exchange)
        .queue(rig.queue(""))
        .reconnect_backoff(SOON, SOON);
    assert!(listening(options.clone()).await.0.is_ready());
    rig.proxy.refuse();
    let error = options
        .startup_timeout(SOON * 10)
        .build()
        .unwrap()
        .connect()
        .await
        .unwrap_err();
    assert_eq!(error.code(), UNAVAILABLE);
}

#[tokio::test]
async fn dropped_connections_cause_no_lost_or_reordered_events() {
    let rig = Rig::new();
    let (transport, heard) = listening(rig.options()).await;
    let unrestored = connected(rig.options().reconnect(false)).await;
    let events = events(200);
    tokio::join!(deliver(&transport, &events), async {
        for count in (20..200).step_by(25) {
            heard.until(count).await;
            rig.proxy.cut();
        }
    });
    heard.until(200).await;
    assert_eq!(heard.ids(), ids(200));
    fails_with(&unrestored, UNAVAILABLE).await;
}

#[tokio::test]
async fn only_a_graceful_close_waits_for_a_pending_send() {
    let rig = Rig::new();
    let options = rig.options().allow_unroutable(true).publish_timeout(NEVER);
    let (gentle, forced) = (connected(options.clone()).await, connected(options).await);
    let events = events(5);
    rig.proxy.stall();
    tokio::join!(biased; fails_with(&forced, UNAVAILABLE), async { forced.force_close() });
    let closing = async { gentle.close().await.unwrap() };
    tokio::join!(biased; send_all(&gentle, THERE, &events), closing, async { rig.proxy.resume() });
}

#[tokio::test]
async fn the_transport_fails_over_to_the_next_url_in_the_list() {
    let [down, first, second] = [(); 3].map(|()| Rig::new());
    down.proxy.refuse();
    let list = format!("{},{}, {}", down.url, first.url, second.url);
    let (transport, heard) = listening(first.options_at(&list)).await;
    first.proxy.refuse();
    deliver(&transport, &events(3)).await;
    heard.until(3).await;
    assert!(second.proxy.accepted() >= 2);
}

#[test]
fn a_password_or_virtual_host_may_contain_commas_and_at_signs() {
    for url in [
        "amqp://user:a,b@host/c,d",
        "amqp://user:a@b@host/team@eu",
        "amqp://user:a@host/team@eu:prod",
    ] {
        RabbitMqTransport::builder(url).build().unwrap();
    }
}

#[tokio::test]
async fn the_error_for_a_malformed_url_hides_the_password() {
    let (rig, logs) = (Rig::new(), Logs::capture());
    let (login, address) = rig.url.split('/').nth(2).unwrap().rsplit_once('@').unwrap();
    let urls = malformed_urls::all("amqp", login, address);
    let options = urls.into_iter().flat_map(|url| {
        let fixed = RabbitMqTransport::builder(&url);
        [
            fixed,
            RabbitMqTransport::builder_with(move || std::future::ready(Ok(url.clone()))),
        ]
    });
    let starts = options.map(async |options| {
        let options = options.exchange(&rig.exchange).fail_on_connect_error(true);
        // `Debug` includes the source chain.
        let error = async { options.clone().build()?.connect().await }
            .await
            .err();
        format!(
            "{options:?} {error:?} {:?}",
            error.as_ref().map(ToString::to_string)
        )
    });
    let mut leaks: Vec<String> = futures_util::future::join_all(starts).await;
    leaks.retain(|output| output.contains(SECRET));
    assert_eq!([leaks, logs.with(&[SECRET])].concat(), [""; 0]);
}

#[tokio::test]
async fn a_stopped_bus_is_freed() {
    let rig = Rig::new();
    crate::stopped_bus::is_freed(rig.options().build().unwrap(), THERE).await;
}

#[tokio::test]
async fn a_consumer_that_may_not_reconnect_still_reports_why_it_ended() {
    let rig = Rig::new();
    let (transport, _heard) = listening(rig.options().reconnect(false)).await;
    rig.delete_queue("").await;
    until("only the publisher is connected", async || {
        rig.proxy.open() == 1
    })
    .await;
    assert!(!transport.is_consuming() && !transport.is_ready());
    assert!(transport.problem().unwrap().contains("has ended"));
}
