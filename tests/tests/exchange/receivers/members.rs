//! Kafka's positions beside members that are killed or frozen, or that record none.

use std::process::Command;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use relaybus::Result;
use relaybus::transport::{Inbox, Receive, ReceiveOutcome, Received, SendRequest, Transport};
use relaybus_servers::ChildProcess;
use relaybus_stores::PostgresStore;
use rustix::process::{Pid, Signal, kill_process};

use super::site::{Broker, KEYS, Site, receiver, start, transport};

const SITE: &str = "RELAYBUS_TEST_SITE";

/// Not a test: the entry point of a member's process.
#[tokio::test]
async fn a_member() {
    if let Ok(site) = std::env::var(SITE) {
        let [url, address, name] = Vec::from_iter(site.split(' ')).try_into().unwrap();
        let store: PostgresStore = PostgresStore::builder(url).build().unwrap();
        let _bus = start(receiver(
            store,
            transport(Broker::Kafka, address, name),
            name,
        ))
        .await;
        let input = tokio::task::spawn_blocking(|| std::io::read_to_string(std::io::stdin()));
        input.await.unwrap().unwrap();
    }
}

fn member_process(site: &Site) -> ChildProcess {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", "receivers::members::a_member"]);
    command.env(
        SITE,
        format!("{} {} {}", site.url(), site.address, site.name),
    );
    ChildProcess::spawn(&mut command).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_successor_reads_what_a_killed_member_has_stored_before_a_failover() {
    let mut site: Site = Site::new(Broker::Kafka).await;
    let killed: ChildProcess = member_process(&site);
    site.deliver(20).await;
    let standby = site.back_up();
    site.deliver(30).await;
    let successor = site.member().await;
    site.deliver(30).await;
    drop(killed);
    site.switch_to(standby);
    site.send(KEYS).await;
    site.assert_whole().await;
    successor.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_was_frozen_during_a_failover_covers_no_lost_event() {
    let mut site: Site = Site::new(Broker::Kafka).await;
    let frozen: ChildProcess = member_process(&site);
    site.deliver(20).await;
    let standby = site.back_up();
    site.deliver(30).await;
    kill_process(Pid::from_child(&frozen), Signal::STOP).unwrap();
    site.switch_to(standby);
    let other = site.member().await;
    site.send(30).await;
    site.assert_whole().await;
    kill_process(Pid::from_child(&frozen), Signal::CONT).unwrap();
    site.deliver(30).await;
    other.stop().await.unwrap();
    site.deliver(30).await;
    site.assert_whole().await;
}

/// Hides the store's positions from a transport. It then commits as release 0.13.0 does.
#[derive(Debug)]
struct WithoutPositions<T>(T);

impl Receive for WithoutPositions<Inbox> {
    fn receive_all<'a>(
        &'a self,
        _: &'a str,
        batch: Vec<Received>,
    ) -> BoxFuture<'a, Result<Vec<Result<ReceiveOutcome>>>> {
        Box::pin(self.0.receive_all(batch))
    }

    fn invalid(&self, _: &str, _: &str, _: &str) {}
}

impl Transport for WithoutPositions<Arc<dyn Transport>> {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn connect(&self) -> BoxFuture<'_, Result> {
        self.0.connect()
    }

    fn publish<'a>(&'a self, request: SendRequest<'a>) -> BoxFuture<'a, Result> {
        self.0.publish(request)
    }

    fn subscribe<'a>(&'a self, topics: &'a [String], inbox: Inbox) -> BoxFuture<'a, Result> {
        let inbox = Inbox::new(Arc::new(WithoutPositions(inbox)), "wire");
        self.0.subscribe(topics, inbox)
    }

    fn is_ready(&self) -> bool {
        self.0.is_ready()
    }

    fn close(&self) -> BoxFuture<'_, Result> {
        self.0.close()
    }

    fn force_close(&self) {
        self.0.force_close();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgrade_and_a_rollback_repeat_nothing() {
    let site: Site = Site::new(Broker::Kafka).await;
    let old = async || {
        site.member_with(Arc::new(WithoutPositions(site.transport())))
            .await
    };
    let mut running = old().await;
    for is_upgrade in [true, false, true] {
        // Retention deletes all events but those of the last two batches, so that the inbox would not drop a repeat.
        let recent: usize = site.effects().await.len();
        site.deliver(KEYS).await;
        site.deliver(KEYS).await;
        site.run(format!(
            "DELETE FROM relaybus_events WHERE (payload->>'number')::int < {recent}"
        ))
        .await;
        let next = match is_upgrade {
            true => site.member().await,
            false => old().await,
        };
        site.deliver(30).await;
        std::mem::replace(&mut running, next).stop().await.unwrap();
    }
    site.deliver(30).await;
    site.assert_whole().await;
    running.stop().await.unwrap();
}
