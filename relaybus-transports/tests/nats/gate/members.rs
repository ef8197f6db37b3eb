//! Failures of a member, its connection and its database.

use relaybus::transport::Transport;
use relaybus_servers::Proxy;
use relaybus_transports::nats::NatsTransport;
use serde_json::json;

use crate::kit::{GROUP, Hang, Member, Setup, Site, send_numbers, until};

/// Returns a member that connects through a proxy, which records its requests.
pub(super) async fn behind_proxy(site: &Site, hang: Hang) -> (Member, Proxy) {
    let proxy = Proxy::start(&site.nats.address(0)).unwrap();
    proxy.record();
    let options = NatsTransport::builder(format!("nats://127.0.0.1:{}", proxy.port()));
    (site.join(options.group(GROUP), hang).await, proxy)
}

/// Catching up would hide defects in pulling.
pub(super) async fn a_healthy_member_never_catches_up(setup: Setup) {
    let site = setup.start("");
    let sender = site.sender().await;
    send_numbers(&sender, 0..1000).await;
    let (_member, proxy) = behind_proxy(&site, Hang::Never).await;
    send_numbers(&sender, 1000..1500).await;
    site.expect(0..1500).await;
    let count = |text: &str| {
        String::from_utf8_lossy(&proxy.recorded().concat())
            .matches(text)
            .count()
    };
    let polls = count("CONSUMER.INFO");
    until("an idle pull expires", || count("CONSUMER.INFO") > polls).await;
    send_numbers(&sender, 1500..1600).await;
    site.expect(0..1600).await;
    assert!(count("CONSUMER.MSG.NEXT") > 0);
    assert_eq!(count("STREAM.MSG.GET"), 0);
}

/// The frozen member keeps its connection, and stores its old batch after it has been replaced.
pub(super) async fn a_frozen_member_is_replaced(setup: Setup) {
    let site = setup.start("");
    let sender = site.sender().await;
    send_numbers(&sender, 0..1200).await;
    let (frozen, proxy) = behind_proxy(&site, Hang::BeforeStoring).await;
    until("the member holds a batch", || frozen.is_hanging()).await;
    proxy.stall();
    let _others = site.members(Hang::Never).await;
    site.expect(0..1200).await;
    proxy.resume();
    frozen.hang(Hang::Never);
    send_numbers(&sender, 1200..1500).await;
    site.expect(0..1500).await;
}

pub(super) async fn lost_acknowledgements_are_repeated(setup: Setup) {
    let site = setup.start("");
    send_numbers(&site.sender().await, 0..1200).await;
    let (member, proxy) = behind_proxy(&site, Hang::AfterStoring).await;
    until("the member has stored a batch", || member.is_hanging()).await;
    proxy.stall();
    member.hang(Hang::Never);
    until("the member acknowledges", || !member.is_hanging()).await;
    proxy.cut();
    proxy.resume();
    site.expect(0..1200).await;
}

pub(super) async fn a_database_outage_outlasts_the_ack_wait(setup: Setup) {
    let site = setup.start("");
    site.add_consumer("ack_wait", json!(1_000_000_000));
    site.heard.fail_always(true);
    let members = site.members(Hang::Never).await;
    send_numbers(&site.sender().await, 0..1200).await;
    // The delays before a seventh attempt add up to more than three seconds.
    let is_retrying = |member: &Member| member.batches() >= 7 && !member.transport.is_ready();
    until("every member retries and is not ready", || {
        members.iter().all(is_retrying)
    })
    .await;
    site.heard.fail_always(false);
    site.expect(0..1200).await;
    until("every member is ready", || {
        members.iter().all(|member| member.transport.is_ready())
    })
    .await;
    assert_eq!(site.messages("DEAD"), []);
}
