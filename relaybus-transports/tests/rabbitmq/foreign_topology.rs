//! Exchanges and queues that were declared outside relaybus.

use lapin::options::{ExchangeDeclareOptions, QueueDeclareOptions};
use lapin::{BasicProperties, ExchangeKind};
use relaybus::transport::Transport;
use relaybus_testing::transport_suite::TransportFactory;
use relaybus_testing::transport_suite::kit::{Listener, send_all};

use crate::logs::Logs;
use crate::moving::{OldGroup, OldMode};
use crate::rig::*;

#[tokio::test]
async fn a_first_start_logs_no_error_except_for_the_missing_successor() {
    let (rig, logs) = (Rig::new(), Logs::capture());
    let (transport, heard) = listening(rig.options()).await;
    send_all(&transport, THERE, &events(1)).await;
    heard.until(1).await;
    assert_eq!(logs.errors_about(&rig), [""; 0]);
}

#[tokio::test]
async fn exchanges_with_the_names_of_the_successor_and_its_lock_are_left_alone() {
    let (fresh, old) = (
        Rig::new(),
        OldGroup::new(Rig::new(), OldMode::Default).await,
    );
    for rig in [&fresh, &old.rig] {
        let owner = rig.plain().await;
        let declare = async |options| {
            for suffix in [".ordered", ".ordered.lock"] {
                let declared = owner.exchange_declare(
                    rig.queue(suffix).into(),
                    ExchangeKind::Topic,
                    options,
                    table([]),
                );
                declared.await.unwrap();
            }
        };
        declare(ExchangeDeclareOptions::default()).await;
        let _member = listening(rig.options()).await;
        declare(ExchangeDeclareOptions {
            passive: true,
            ..Default::default()
        })
        .await;
    }
}

#[tokio::test]
async fn the_transport_never_creates_an_externally_managed_exchange() {
    let rig = Rig::new();
    let options = rig.options().existing_exchange(&rig.exchange);
    let error = options
        .clone()
        .build()
        .unwrap()
        .connect()
        .await
        .unwrap_err();
    assert!(
        error.to_string().contains("`fail_on_connect_error(false)`"),
        "{error}"
    );
    let (owner, name) = (rig.plain().await, || rig.exchange.as_str().into());
    let declare =
        || owner.exchange_declare(name(), ExchangeKind::Fanout, Default::default(), table([]));
    declare().await.unwrap();
    let (transport, heard) = listening(options.redeclare_interval(SOON)).await;
    owner
        .exchange_delete(name(), Default::default())
        .await
        .unwrap();
    fails_with(&transport, UNAVAILABLE).await;
    declare().await.unwrap();
    deliver(&transport, &events(1)).await;
    heard.until(1).await;
}

/// The transport is not ready while the exchange is missing.
#[tokio::test]
async fn a_consumer_rebinds_its_queue_after_the_exchange_is_recreated() {
    let rig = Rig::new();
    let options = rig.options().existing_exchange(&rig.exchange);
    let (owner, name) = (rig.plain().await, || rig.exchange.as_str().into());
    let declare =
        || owner.exchange_declare(name(), ExchangeKind::Fanout, Default::default(), table([]));
    let delete = || owner.exchange_delete(name(), Default::default());
    declare().await.unwrap();
    let sender = connected(rig.options_at(&rig.direct).existing_exchange(&rig.exchange)).await;
    let (receiver, heard) = listening(options.reconnect_backoff(NEVER, NEVER)).await;

    delete().await.unwrap();
    until("unready", async || !receiver.is_ready()).await;
    assert!(receiver.problem().unwrap().contains("no exchange"));
    assert!(receiver.is_consuming());
    declare().await.unwrap();
    until("ready", async || receiver.is_ready()).await;
    send_all(&sender, THERE, &events(1)).await;
    heard.until(1).await;

    // A broker restart ends the connections and removes a transient exchange.
    rig.stop_broker().await;
    until("disconnected", async || !receiver.is_consuming()).await;
    delete().await.unwrap();
    rig.start_broker().await;
    until("reconnected", async || receiver.is_consuming()).await;
    declare().await.unwrap();
    deliver(&sender, &events(2)[1..]).await;
    heard.until(2).await;
}

#[tokio::test]
async fn the_transport_accepts_fanout_exchanges_that_already_exist() {
    let (rig, logs) = (Rig::new(), Logs::capture());
    let options = ExchangeDeclareOptions {
        durable: true,
        ..Default::default()
    };
    for name in [rig.exchange.clone(), format!("{}.dead", rig.exchange)] {
        rig.plain()
            .await
            .exchange_declare(name.into(), ExchangeKind::Fanout, options, table([]))
            .await
            .unwrap();
    }
    let (transport, heard) = listening(rig.options()).await;
    send_all(&transport, THERE, &events(3)).await;
    heard.until(3).await;
    assert_eq!(
        logs.errors_about(&rig).len(),
        2,
        "each is declared only once"
    );
}

/// Also checks that an invalid message is not lost while the dead-letter queue is missing.
#[tokio::test]
async fn consuming_a_classic_queue_requires_the_existing_queue_option() {
    let rig = Rig::new();
    let options = rig
        .options()
        .existing_queue(rig.queue(""))
        .redeclare_interval(NEVER);
    let transport = connected(options.clone()).await;
    let fails_with = async |options, words: &str| {
        let error = subscribe(&connected(options).await, Listener::new(WAIT_TIMEOUT))
            .await
            .unwrap_err();
        assert!(
            error.code() == "RELAYBUS_CONFIGURATION" && error.to_string().contains(words),
            "{error}"
        );
    };
    fails_with(options.clone(), "does not exist").await;
    rig.plain_queue(table([])).await;
    fails_with(rig.options(), "`existing_queue`").await;

    let heard = Listener::new(WAIT_TIMEOUT);
    subscribe(&transport, heard.clone()).await.unwrap();
    heard.fail_next(5);
    send_all(&transport, THERE, &events(3)).await;
    heard.until(3).await;

    // This queue has no dead-letter exchange, so the broker would drop a rejected message.
    rig.delete_queue(".dead").await;
    rig.put_plain(THERE, b"?", BasicProperties::default()).await;
    // sleep: lets a few attempts to dead-letter the message fail. There is no signal to wait for.
    tokio::time::sleep(SOON * 6).await;
    let _declares_it_again = listening(options).await;
    assert_eq!(rig.take(&rig.queue(".dead"), 1).await[0].data, b"?");
}

#[tokio::test]
async fn the_transport_reads_an_external_queue_in_single_active_consumer_mode() {
    for kind in ["quorum", "classic"] {
        let rig = Rig::new();
        let sender = connected(rig.options()).await;
        let arguments = [
            ("x-queue-type", text(kind)),
            ("x-single-active-consumer", true.into()),
        ];
        rig.plain_queue(table(arguments)).await;
        send_all(&sender, THERE, &events(20)).await;
        let (_receiver, heard) = listening(rig.options().existing_queue(rig.queue(""))).await;
        heard.until(20).await;
        assert_eq!(rig.proxy.accepted(), 3, "the consumer does not reconnect");
    }
}

#[tokio::test]
async fn dead_lettering_works_while_the_externally_managed_exchange_is_missing() {
    let rig = Rig::new();
    let sender = connected(rig.options()).await;
    rig.plain_queue(table([])).await;
    rig.put_plain(THERE, b"?", BasicProperties::default()).await;
    send_all(&sender, THERE, &events(600)).await;
    let (owner, name) = (rig.plain().await, rig.exchange.as_str().into());
    owner
        .exchange_delete(name, Default::default())
        .await
        .unwrap();

    let options = rig
        .options()
        .existing_exchange(&rig.exchange)
        .existing_queue(rig.queue(""));
    let (receiver, heard) = listening(options.fail_on_connect_error(false)).await;
    heard.until(600).await;
    assert_eq!(rig.take(&rig.queue(".dead"), 1).await[0].data, b"?");
    assert!(!receiver.is_ready() && receiver.problem().unwrap().contains("does not exist"));
    fails_with(&receiver, UNAVAILABLE).await;
    let _declares_the_exchange = connected(rig.options()).await;
    until("ready", async || receiver.is_ready()).await;
}

/// Another client has replaced the dead-letter queue with one that only it may use.
#[tokio::test]
async fn a_failed_redeclaration_is_reported() {
    let rig = Rig::new();
    let (transport, _heard) = listening(rig.options().redeclare_interval(SOON)).await;
    // A consumer that is still starting would fail on the replaced queue too.
    until("the consumer has started", async || transport.is_ready()).await;
    let mut owner = None;
    until("the queue is replaced", async || {
        rig.delete_queue(".dead").await;
        let (channel, exclusive) = (rig.plain().await, QueueDeclareOptions::exclusive());
        let declared = channel.queue_declare(rig.queue(".dead").into(), exclusive, table([]));
        owner = declared.await.ok().map(|_| channel);
        owner.is_some()
    })
    .await;
    until("it is reported", async || {
        transport
            .problem()
            .is_some_and(|why| why.contains("RESOURCE_LOCKED"))
    })
    .await;
    assert!(transport.is_ready());
}
