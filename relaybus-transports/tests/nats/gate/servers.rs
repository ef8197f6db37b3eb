//! Failures of the servers, while events are sent and received.

use relaybus::transport::Transport;
use relaybus_transports::nats::NatsTransport;
use tokio::task::JoinHandle;

use crate::kit::{
    CONSUMER, Hang, STREAM, SUBJECT, Setup, Site, assert_error, numbered, send_error, send_numbers,
    until,
};

/// Starts to send the 200 events of a round, and returns when the first ones have arrived.
async fn begin(site: &Site, sender: &NatsTransport, round: usize) -> JoinHandle<()> {
    let (sender, first) = (sender.clone(), round * 200);
    let sending = tokio::spawn(async move { send_numbers(&sender, first..first + 200).await });
    site.heard.until(first + 10).await;
    sending
}

fn leader(site: &Site) -> usize {
    let info = site.call(&format!("STREAM.INFO.{STREAM}"), "");
    let name = info["cluster"]["leader"].as_str().unwrap_or("n0");
    name.trim_start_matches('n').parse().unwrap()
}

pub(super) async fn servers_are_killed_and_leaders_change(setup: Setup) {
    let mut site = setup.start("");
    let (sender, _members) = (site.sender().await, site.members(Hang::Never).await);
    let nodes = site.nats.nodes();

    let sending = begin(&site, &sender, 0).await;
    if nodes > 1 {
        site.call(&format!("STREAM.LEADER.STEPDOWN.{STREAM}"), "");
        site.call(&format!("CONSUMER.LEADER.STEPDOWN.{STREAM}.{CONSUMER}"), "");
    }
    sending.await.unwrap();

    let (node, sending) = (leader(&site), begin(&site, &sender, 1).await);
    site.nats.restart(node).unwrap();
    sending.await.unwrap();

    let sending = begin(&site, &sender, 2).await;
    (0..nodes).for_each(|node| site.nats.process(node).kill());
    until("the sender is not ready", || !sender.is_ready()).await;
    let error = send_error(&sender, SUBJECT, &numbered(9999)).await;
    assert_error(&error, "NATS_UNAVAILABLE", "not connected");
    (0..nodes).for_each(|node| site.nats.restart(node).unwrap());
    sending.await.unwrap();

    send_numbers(&sender, 600..700).await;
    site.expect(0..700).await;
}

/// A cluster works on without its frozen leader. The clients of a single server must notice that it is silent.
pub(super) async fn servers_freeze(setup: Setup) {
    let mut site = setup.start("");
    let (sender, members) = (site.sender().await, site.members(Hang::Never).await);
    let (node, sending) = (leader(&site), begin(&site, &sender, 0).await);
    site.nats.process(node).freeze().unwrap();
    if site.nats.nodes() > 1 {
        send_numbers(&sender, 0..250).await;
        site.heard.until(250).await;
    } else {
        until("the sender is not ready", || !sender.is_ready()).await;
    }
    site.nats.process(node).thaw().unwrap();
    sending.await.unwrap();
    send_numbers(&sender, 200..300).await;
    site.expect(0..300).await;
    until("every member is ready", || {
        members.iter().all(|member| member.transport.is_ready())
    })
    .await;
}
