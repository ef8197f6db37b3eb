//! Members that keep running through a failover, and the senders' cure where the broker has deleted the messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use relaybus::admin::{Action, Actor};
use relaybus::clock::Timestamp;
use relaybus::store::{Intercepted, Interceptor, Part};
use relaybus::transport::Transport;

use super::site::{Broker, KEYS, Site, receiver, start, until};

/// The failover comes just after the lost events, so their position is not recorded yet.
async fn reads_the_lost_events_before_later_ones(broker: Broker) {
    let mut site: Site = Site::new(broker).await;
    let members = [site.member().await, site.member().await];
    for _ in 0..2 {
        site.deliver(20).await;
        let standby = site.back_up();
        site.deliver(30).await;
        site.switch_to(standby);
        for _ in 0..5 {
            site.send(12).await;
        }
        site.assert_whole().await;
    }
    for member in members {
        member.stop().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_reads_the_lost_events_before_later_ones() {
    reads_the_lost_events_before_later_ones(Broker::Kafka).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nats_reads_the_lost_events_before_later_ones() {
    reads_the_lost_events_before_later_ones(Broker::Nats).await;
}

/// No later message reveals the loss.
async fn an_idle_member_reads_the_lost_events(broker: Broker) {
    let mut site: Site = Site::new(broker).await;
    let member = site.member().await;
    site.deliver(20).await;
    let standby = site.back_up();
    site.deliver(30).await;
    site.switch_to(standby);
    site.assert_whole().await;
    member.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_kafka_member_reads_the_lost_events() {
    an_idle_member_reads_the_lost_events(Broker::Kafka).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_nats_member_reads_the_lost_events() {
    an_idle_member_reads_the_lost_events(Broker::Nats).await;
}

/// Does what `relaybus backfill ROUTE --again --since` does.
async fn send_again(site: &Site, since: Timestamp) {
    let (admin, handler) = (site.sender.admin(), site.sender.handlers().remove(0).id);
    let again: Action = Action::BackfillAgain {
        handler,
        since: Some(since),
    };
    let plan = admin.plan(again).await.unwrap();
    admin.act(plan, &Actor::new("maria"), "").await.unwrap();
}

/// With `is_idle`, no later message reveals the loss.
async fn the_loss_is_reported_with_its_cure(mut site: Site, is_idle: bool) {
    let transport: Arc<dyn Transport> = site.transport();
    let member = site.member_with(Arc::clone(&transport)).await;
    site.deliver(20).await;
    let standby = site.back_up();
    site.deliver(30).await;
    assert_eq!(transport.problem(), None);
    site.switch_to(standby);
    if !is_idle {
        site.deliver(10).await;
    }
    let loss = || transport.problem().filter(|text| text.contains("--since"));
    until("the loss is reported", async || loss().is_some()).await;
    assert!(transport.is_ready());
    let loss: String = loss().unwrap();
    let (_, since) = loss.split_once("backfill ROUTE --again --since ").unwrap();
    send_again(&site, since.split('`').next().unwrap().parse().unwrap()).await;
    if is_idle {
        site.assert_whole().await;
    } else {
        site.until_handled(0..60).await;
        assert_eq!(site.effects().await.len(), 60);
    }
    member.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rabbitmq_reports_the_loss_with_its_cure() {
    for is_idle in [false, true] {
        the_loss_is_reported_with_its_cure(Site::new(Broker::RabbitMq).await, is_idle).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_nats_work_queue_reports_the_loss_with_its_cure() {
    let site: Site = Site::with_stream(Broker::Nats, "workqueue").await;
    the_loss_is_reported_with_its_cure(site, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_senders_cure_a_restore_on_rabbitmq() {
    let mut site: Site = Site::new(Broker::RabbitMq).await;
    let member = site.member().await;
    site.deliver(20).await;
    let backup = site.back_up();
    site.deliver(30).await;
    member.stop().await.unwrap();
    site.switch_to(backup);
    send_again(&site, Timestamp::EPOCH).await;
    let member = site.member().await;
    site.assert_whole().await;
    member.stop().await.unwrap();
}

/// Acts like a role without access to `relaybus_reports`.
struct WithoutState;

impl Interceptor for WithoutState {
    async fn call<'a, T: Send + 'a>(
        &'a self,
        part: Part,
        _: &'static str,
        work: impl Future<Output = relaybus::Result<T>> + Send + 'a,
    ) -> relaybus::Result<T> {
        match part {
            Part::State => Err(relaybus::Error::store("permission denied", None)),
            _ => work.await,
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_receiver_without_access_to_the_state_reports_the_loss_and_continues() {
    let mut site: Site = Site::new(Broker::RabbitMq).await;
    let (store, transport) = (
        Intercepted::new(site.store(), WithoutState),
        site.transport(),
    );
    let member = start(receiver(store, Arc::clone(&transport), &site.name)).await;
    let standby = site.back_up();
    site.deliver(10).await;
    site.switch_to(standby);
    let is_reported = async || {
        transport
            .problem()
            .is_some_and(|text| text.contains("--since"))
    };
    until("the loss is reported", is_reported).await;
    site.deliver(10).await;
    member.stop().await.unwrap();
}

/// Counts the stored batches, the lookups of events and the writes of state.
#[derive(Default)]
struct Calls([AtomicUsize; 3]);

impl Interceptor for Calls {
    async fn call<'a, T: Send + 'a>(
        &'a self,
        _: Part,
        operation: &'static str,
        work: impl Future<Output = relaybus::Result<T>> + Send + 'a,
    ) -> relaybus::Result<T> {
        let counted = ["append_alone", "events", "write_state"]
            .iter()
            .zip(&self.0);
        for (name, count) in counted {
            count.fetch_add(usize::from(*name == operation), SeqCst);
        }
        work.await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_or_a_position_costs_one_lookup() {
    let (site, calls) = (Site::new(Broker::Kafka).await, Arc::new(Calls::default()));
    let store = Intercepted::sharing(site.store().into(), Arc::clone(&calls));
    let member = start(receiver(store, site.transport(), &site.name)).await;
    site.deliver(1).await;
    calls.0.iter().for_each(|count| count.store(0, SeqCst));
    for _ in 0..20 {
        site.deliver(1).await;
    }
    member.stop().await.unwrap();
    let [batches, lookups, writes] = calls.0.each_ref().map(|count| count.load(SeqCst));
    assert!(
        batches == 20 && (20..=20 + writes).contains(&lookups),
        "{batches}, {lookups}, {writes}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_positions_of_all_partitions_share_a_write() {
    let (site, calls) = (Site::new(Broker::Kafka).await, Arc::new(Calls::default()));
    let store = Intercepted::sharing(site.store().into(), Arc::clone(&calls));
    let member = start(receiver(store, site.transport(), &site.name)).await;
    site.deliver(KEYS).await;
    let [_, _, writes] = &calls.0;
    writes.store(0, SeqCst);
    member.stop().await.unwrap();
    assert!(writes.load(SeqCst) <= 1, "{writes:?}");
}
