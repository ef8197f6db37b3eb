//! Periodic binds to an exchange that is being deleted or is missing.

use std::time::Duration;

use lapin::ExchangeKind;
use relaybus::transport::Transport;
use relaybus_servers::wait::Wait;

use crate::logs::Logs;
use crate::rig::*;

/// At this interval, a bind is in progress during many of the deletions.
const CONSTANTLY: Duration = Duration::from_millis(1);
const DELETIONS: usize = 40;

#[tokio::test]
async fn a_queue_receives_messages_after_each_recreation_of_an_existing_exchange() {
    for kind in [ExchangeKind::Fanout, ExchangeKind::Topic] {
        let rig = Rig::new();
        let (owner, name) = (rig.plain().await, || rig.exchange.as_str().into());
        let declare =
            || owner.exchange_declare(name(), kind.clone(), Default::default(), table([]));
        declare().await.unwrap();
        let options = rig.options().existing_exchange(&rig.exchange);
        let (transport, heard) = listening(options.redeclare_interval(CONSTANTLY)).await;
        for event in events(DELETIONS) {
            owner
                .exchange_delete(name(), Default::default())
                .await
                .unwrap();
            until("unready", async || !transport.is_ready()).await;
            declare().await.unwrap();
            deliver(&transport, &[event]).await;
            until("ready", async || transport.is_ready()).await;
        }
        heard.until(DELETIONS).await;
    }
}

#[tokio::test]
async fn a_queue_receives_messages_after_each_deletion_of_its_own_exchange() {
    let rig = Rig::new();
    let (owner, name) = (rig.plain().await, || rig.exchange.as_str().into());
    let (_receiver, heard) = listening(rig.options().redeclare_interval(CONSTANTLY)).await;
    let sender = connected(
        rig.options()
            .existing_exchange(&rig.exchange)
            .redeclare_interval(CONSTANTLY),
    )
    .await;
    for event in events(DELETIONS) {
        owner
            .exchange_delete(name(), Default::default())
            .await
            .unwrap();
        deliver(&sender, &[event]).await;
    }
    heard.until(DELETIONS).await;
}

#[tokio::test]
async fn a_consumer_that_starts_before_the_owner_leaves_one_plain_binding() {
    let rig = Rig::new();
    let options = rig
        .options()
        .existing_exchange(&rig.exchange)
        .redeclare_interval(SOON);
    let (receiver, _heard) = listening(options.fail_on_connect_error(false)).await;
    let owner = connected(rig.options()).await;
    deliver(&owner, &events(1)).await;
    receiver.close().await.unwrap();

    let (queue, exchange) = (rig.queue("").into(), rig.exchange.as_str().into());
    let operator = rig.plain().await;
    operator
        .queue_unbind(queue, exchange, "orders.*".into(), table([]))
        .await
        .unwrap();
    fails_with(&owner, "RELAYBUS_RABBITMQ_UNROUTABLE_MESSAGE").await;
}

/// Each failed send or bind closes a channel, so a long absence uses every channel id of both connections.
#[tokio::test]
async fn the_transport_recovers_after_more_failures_than_it_has_channel_ids() {
    let (rig, logs) = (Rig::new(), Logs::capture());
    drop(connected(rig.options()).await);
    let options = rig
        .options_at(&format!("{}?channel_max=8", rig.url))
        .existing_exchange(&rig.exchange);
    let (transport, heard) = listening(options.redeclare_interval(SOON)).await;
    let (owner, name) = (rig.plain().await, rig.exchange.as_str().into());
    owner
        .exchange_delete(name, Default::default())
        .await
        .unwrap();
    until("16 binds have failed", async || {
        logs.errors_about(&rig).len() >= 16
    })
    .await;
    for _ in 0..16 {
        fails_with(&transport, UNAVAILABLE).await;
    }
    let _declares_the_exchange = connected(rig.options()).await;
    deliver(&transport, &events(1)).await;
    heard.until(1).await;
}

/// The AMQP client keeps every bind in memory for as long as its channel exists.
#[tokio::test]
async fn periodic_binds_replace_their_channel_to_free_its_memory() {
    const MAX_BINDS: usize = 600;
    let rig = Rig::new();
    drop(connected(rig.options()).await);
    rig.proxy.record();
    let options = rig.options().existing_exchange(&rig.exchange);
    let _receiver = listening(options.redeclare_interval(CONSTANTLY)).await;
    let binds = || rig.frames_with(b"orders.*");
    for count in (0..=MAX_BINDS + 20).step_by(20) {
        let wait = Wait::at_most(WAIT_TIMEOUT).every(SOON * 5);
        wait.until("more binds", async || binds().len() >= count)
            .await;
    }
    let most = binds().chunk_by(u16::eq).map(<[u16]>::len).max();
    assert!(most <= Some(MAX_BINDS), "{most:?} binds on one channel");
}
