//! A cluster of three nodes, of which one is drained, frozen or killed. The scenarios share it, because it starts slowly.

use std::process::Command;

use futures_util::{StreamExt, stream};
use lapin::BasicProperties;
use lapin::options::QueueDeclareOptions;
use relaybus::transport::Transport;
use relaybus_servers::rabbitmq::RabbitMq;
use relaybus_servers::wait::Wait;
use relaybus_servers::{Folder, free_port, variable};
use relaybus_testing::transport_suite::kit::{Listener, send_all};
use relaybus_transports::rabbitmq::RabbitMqTransport;
use tokio::net::{TcpListener, TcpStream};

use crate::member_process::MemberProcess;
use crate::moving::{OldGroup, OldMode};
use crate::ordering::{assert_all_arrive_in_order, blocked_group};
use crate::rig::*;

#[tokio::test(flavor = "multi_thread")]
async fn the_failure_of_one_node_loses_and_reorders_nothing() {
    let mut nodes = RabbitMq::cluster().unwrap();
    maintenance_dead_letters_nothing(&nodes).await;
    an_old_queue_is_moved(&nodes).await;
    a_list_of_urls_skips_a_frozen_node(&mut nodes).await;
    a_standby_replaces_the_consumers_of_a_killed_node(&mut nodes).await;
    a_classic_queue_on_a_stopped_node_is_an_outage(&mut nodes).await;
}

async fn maintenance_dead_letters_nothing(nodes: &[RabbitMq; 3]) {
    let list: String = nodes.each_ref().map(RabbitMq::url).join(",");
    let rigs = [(); 3].map(|()| Rig::at(&nodes[1].url()));
    let mut groups = Vec::new();
    for rig in &rigs {
        groups.push(blocked_group(rig.options_at(&list), 15).await);
    }
    nodes[0].set_maintenance(true).unwrap();
    for (rig, (members, inbox)) in rigs.iter().zip(&groups) {
        until("all have failed over", async || {
            members.iter().all(Transport::is_ready)
        })
        .await;
        assert_all_arrive_in_order(inbox).await;
        assert!(rig.take(&rig.queue(".dead"), 0).await.is_empty());
    }
    nodes[0].set_maintenance(false).unwrap();
}

async fn an_old_queue_is_moved(nodes: &[RabbitMq; 3]) {
    let group = OldGroup::new(Rig::at(&nodes[0].url()), OldMode::Default).await;
    group.send(100).await;
    let mut members = Vec::new();
    for node in nodes {
        group
            .rig
            .proxy
            .redirect(&format!("127.0.0.1:{}", node.port()));
        members.push(group.member().await);
    }
    group.send_until_moved().await;
    group.assert_all_arrive_in_order().await;
}

async fn a_list_of_urls_skips_a_frozen_node(nodes: &mut [RabbitMq; 3]) {
    let rig = Rig::at(&nodes[1].url());
    let (_receiver, inbox) = listening(rig.options()).await;
    let list = format!("{}?heartbeat=2, {}", nodes[2].url(), nodes[1].url());
    let running = connected(rig.options_at(&list)).await;
    nodes[2].process().freeze().unwrap();
    let starting = connected(rig.options_at(&list)).await;
    deliver(&running, &events(10)[..5]).await;
    deliver(&starting, &events(10)[5..]).await;
    inbox.until(10).await;
    nodes[2].process().thaw().unwrap();
}

async fn a_standby_replaces_the_consumers_of_a_killed_node(nodes: &mut [RabbitMq; 3]) {
    let rig = Rig::at(&nodes[1].url());
    let _subscribed = blocked_group(rig.options_at(&nodes[2].url()), 3).await;
    let (_waiting, inbox) = listening(rig.options()).await;
    nodes[2].save_queue_names().unwrap();
    nodes[2].process().kill();
    assert_all_arrive_in_order(&inbox).await;
    nodes[2].restart().unwrap();
}

/// The stopped node hosts the main queue of `down`, and only the dead-letter queue of `healthy`.
async fn a_classic_queue_on_a_stopped_node_is_an_outage(nodes: &mut [RabbitMq; 3]) {
    let [down, healthy] = [(); 2].map(|()| Rig::at(&nodes[1].url()));
    let options = |rig: &Rig| rig.options().existing_queue(rig.queue(""));
    let on_third = Rig::at(&nodes[2].url()).plain().await;
    let durable = QueueDeclareOptions {
        durable: true,
        ..Default::default()
    };
    for queue in [down.queue(""), healthy.queue(".dead")] {
        on_third
            .queue_declare(queue.into(), durable, table([]))
            .await
            .unwrap();
    }
    for rig in [&down, &healthy] {
        let sender = connected(options(rig)).await;
        rig.plain_queue(table([])).await;
        listening(options(rig)).await.0.close().await.unwrap();
        send_all(&sender, THERE, &events(10)).await;
    }
    nodes[2].control(&["stop_app"]).unwrap();
    nodes[2].process().kill();

    let strict = connected(options(&down)).await;
    let error = subscribe(&strict, Listener::new(WAIT_TIMEOUT))
        .await
        .unwrap_err();
    assert_eq!(error.code(), UNAVAILABLE, "{error}");
    let (waiting, delayed) = listening(options(&down).fail_on_connect_error(false)).await;
    assert!(!waiting.is_ready());
    let (_other, inbox) = listening(options(&healthy)).await;
    inbox.until(10).await;
    healthy
        .put_plain(THERE, b"?", BasicProperties::default())
        .await;

    nodes[2].restart().unwrap();
    delayed.until(10).await;
    assert_eq!(healthy.take(&healthy.queue(".dead"), 1).await[0].data, b"?");
}

/// The proxy stops a member's connection after one of its requests, and the member's process then gets a `kill -9`. The
/// first marker is the name of the successor, and the second is that of the connection that empties the old queue.
/// That connection needs about 28 requests, so the last kills come after the move.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_survives_a_kill_after_each_request() {
    let steps = [(".ordered", 14), ("old queue", 32)]
        .into_iter()
        .flat_map(|(marker, requests)| (0..requests).map(move |request| (marker, request)));
    let kill_after = async |(marker, request)| {
        let group = OldGroup::new(Rig::new(), OldMode::Default).await;
        group.send(30).await;
        group.rig.proxy.go_silent(marker, request, true);
        let member = MemberProcess::start(&group.rig);
        Wait::at_most(WAIT_TIMEOUT)
            .every(SOON)
            .until("the request is made", async || {
                group.send(1).await;
                group.rig.proxy.silenced() > 0
            })
            .await;
        member.kill(&group.heard).await;
        let _next = group.member().await;
        group.send_until_moved().await;
        group.assert_all_arrive_in_order().await;
    };
    stream::iter(steps).for_each_concurrent(4, kill_after).await;
}

/// The test runs itself again in a mount namespace, where it has its own `/etc/hosts`.
#[tokio::test]
async fn connecting_skips_the_unresponsive_addresses_of_a_host() {
    const BROKER: &str = "RELAYBUS_TEST_BROKER_BEHIND_NAME";
    let Some(broker) = variable(BROKER) else {
        let folder = Folder::new("hosts").unwrap();
        let hosts = folder.path().join("hosts");
        let lines = [1, 2, 3].map(|last| format!("127.0.0.{last} nodes.test\n"));
        std::fs::write(&hosts, lines.concat() + "127.0.0.1 localhost\n").unwrap();
        let mut child = Command::new("unshare");
        child.args([
            "-rm",
            "sh",
            "-c",
            r#"mount --bind "$0" /etc/hosts && exec "$@""#,
        ]);
        child.arg(hosts).arg(std::env::current_exe().unwrap());
        child.arg(std::thread::current().name().unwrap());
        child
            .env(BROKER, &Rig::new().direct)
            .env("RESOLV_MULTI", "on");
        let output = child.output().unwrap();
        return assert!(
            String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"),
            "{output:?}"
        );
    };
    let (rig, name) = (
        Rig::at(&broker),
        format!("nodes.test:{}", free_port().unwrap()),
    );
    let mut silent = Vec::new();
    for address in tokio::net::lookup_host(&name).await.unwrap() {
        silent.push(TcpListener::bind(address).await.unwrap());
    }
    let (last, target) = (
        silent.pop().unwrap(),
        format!("127.0.0.1:{}", rig.proxy.port()),
    );
    assert_eq!(silent.len(), 2);
    let options = RabbitMqTransport::builder(rig.url.replace(&target, &name));
    tokio::spawn(async move {
        let (mut client, mut server) = (last.accept().await?.0, TcpStream::connect(target).await?);
        tokio::io::copy_bidirectional(&mut client, &mut server).await
    });
    assert!(connected(options.exchange(&rig.exchange)).await.is_ready());
}
