//! A group whose queue was declared by release 0.11.0 moves to `<queue>.ordered`.
//!
//! A plain client declares the queues as that release did. Its members are emulated by a bind and an `existing_queue`.

use std::cell::Cell;

use futures_util::future::join_all;
use lapin::BasicProperties;
use lapin::options::QueueDeclareOptions;
use lapin::types::{AMQPValue, FieldTable};
use relaybus::transport::Transport;
use relaybus_servers::wait::Wait;
use relaybus_testing::transport_suite::kit::{Listener, event, send_all};
use relaybus_transports::rabbitmq::{RabbitMqOptions, RabbitMqTransport};

use crate::logs::Logs;
use crate::rig::*;

#[derive(Clone, Copy, Debug)]
pub(crate) enum OldMode {
    Default,
    Ordered,
    Batches { delivery_limit: i64 },
}

/// A group of release 0.11.0 that has no member, with a sender and the inbox that all members share.
pub(crate) struct OldGroup {
    pub(crate) rig: Rig,
    sender: RabbitMqTransport,
    sent: Cell<usize>,
    pub(crate) heard: Listener,
}

impl OldGroup {
    pub(crate) async fn new(rig: Rig, mode: OldMode) -> Self {
        let sender = connected(rig.options_at(&rig.direct)).await;
        let mut arguments = passing_on(&rig, &format!("{}.dead", rig.exchange));
        let mut limit: i64 = 10;
        if !matches!(mode, OldMode::Default) {
            arguments.insert("x-single-active-consumer".into(), true.into());
        }
        if let OldMode::Batches { delivery_limit } = mode {
            arguments.insert("x-max-length-bytes".into(), ((1_i64 << 53) - 1).into());
            limit = delivery_limit;
        }
        arguments.insert("x-delivery-limit".into(), limit.into());
        let (channel, queue) = (rig.plain().await, rig.queue("").into());
        let declared = channel.queue_declare(queue, QueueDeclareOptions::durable(), arguments);
        declared.await.unwrap();
        let (sent, heard) = (Cell::new(0), Listener::new(WAIT_TIMEOUT));
        let group = Self {
            rig,
            sender,
            sent,
            heard,
        };
        group.bind_old_queue("orders.*").await;
        group
    }

    async fn bind_old_queue(&self, pattern: &str) {
        let (channel, exchange) = (self.rig.plain().await, self.rig.exchange.as_str().into());
        let queue = self.rig.queue("").into();
        let bound = channel.queue_bind(
            queue,
            exchange,
            pattern.into(),
            Default::default(),
            table([]),
        );
        bound.await.unwrap();
    }

    pub(crate) async fn old_member(&self) -> RabbitMqTransport {
        self.bind_old_queue("orders.*").await;
        self.join(self.rig.options().existing_queue(self.rig.queue("")))
            .await
    }

    /// Its small batches would interleave if two members read a queue at once.
    pub(crate) async fn member(&self) -> RabbitMqTransport {
        self.join(self.rig.options().prefetch(10).batch_size(3))
            .await
    }

    async fn join(&self, options: RabbitMqOptions) -> RabbitMqTransport {
        let member = connected(options).await;
        subscribe(&member, self.heard.clone()).await.unwrap();
        member
    }

    pub(crate) async fn send(&self, count: usize) {
        let first: usize = self.sent.replace(self.sent.get() + count);
        send_all(&self.sender, THERE, &events(first + count)[first..]).await;
    }

    /// Keeps sending until a member has subscribed to the successor, which must exist.
    pub(crate) async fn send_until_moved(&self) {
        let channel = self.rig.plain().await;
        Wait::at_most(WAIT_TIMEOUT)
            .every(SOON)
            .until("the successor has a consumer", async || {
                self.send(1).await;
                self.rig.counts(&channel, ".ordered").await.1 > 0
            })
            .await;
        self.send(5).await;
    }

    pub(crate) async fn assert_all_arrive_in_order(&self) {
        self.heard.until(self.sent.get()).await;
        assert_eq!(self.heard.ids(), ids(self.sent.get()));
    }

    /// The numbers of messages in the old queue and in its successor.
    async fn lengths(&self) -> [u32; 2] {
        let channel = self.rig.plain().await;
        let old = self.rig.counts(&channel, "").await;
        [old.0, self.rig.counts(&channel, ".ordered").await.0]
    }
}

fn passing_on(rig: &Rig, exchange: &str) -> FieldTable {
    table([
        ("x-queue-type", text("quorum")),
        ("x-dead-letter-exchange", text(exchange)),
        ("x-dead-letter-routing-key", text(&rig.queue(""))),
        ("x-dead-letter-strategy", text("at-least-once")),
        ("x-overflow", text("reject-publish")),
    ])
}

#[tokio::test]
async fn several_members_move_a_backlog_in_order_beside_a_sender() {
    let modes = [
        OldMode::Default,
        OldMode::Ordered,
        OldMode::Batches { delivery_limit: 7 },
    ];
    join_all(modes.map(async |mode| {
        let group = OldGroup::new(Rig::new(), mode).await;
        group.send(100).await;
        group.heard.fail_next(10);
        let members = join_all([(); 3].map(|()| group.member())).await;
        group.send_until_moved().await;
        group.assert_all_arrive_in_order().await;
        join_all(members.iter().map(Transport::close)).await;
        let [old, new] = group.lengths().await;
        group.send(1).await;
        until("only the successor is bound", async || {
            let [old_now, new_now] = group.lengths().await;
            old_now == old && new_now > new
        })
        .await;
    }))
    .await;
}

#[tokio::test]
async fn a_queue_of_ordered_batches_stays_in_use() {
    let group = OldGroup::new(
        Rig::new(),
        OldMode::Batches {
            delivery_limit: 100,
        },
    )
    .await;
    group.send(5).await;
    let _member = group.member().await;
    group.assert_all_arrive_in_order().await;
    assert_eq!(group.rig.counts(&group.rig.plain().await, "").await, (0, 1));
    assert_eq!(group.rig.proxy.accepted(), 2);
}

/// The successor stays unbound meanwhile, so a canary that is rolled back leaves no queue that fills.
#[tokio::test]
async fn a_member_stands_by_until_the_old_members_have_stopped() {
    join_all([OldMode::Default, OldMode::Ordered].map(async |mode| {
        let group = OldGroup::new(Rig::new(), mode).await;
        let (old, new) = (group.old_member().await, group.member().await);
        until("it reports that it waits", async || {
            new.problem().is_some_and(|why| why.contains("standby"))
        })
        .await;
        assert!(new.is_ready());
        group.send(20).await;
        group.assert_all_arrive_in_order().await;
        assert_eq!(group.lengths().await, [0, 0]);

        group.heard.fail_always(true);
        group.send(5).await;
        group.heard.until_failed().await;
        old.close().await.unwrap();
        group.heard.fail_always(false);
        group.send_until_moved().await;
        group.assert_all_arrive_in_order().await;
        until("it has no problem", async || new.problem().is_none()).await;
    }))
    .await;
}

#[tokio::test]
async fn a_pattern_that_only_a_waiting_member_has_loses_no_message() {
    let group = OldGroup::new(Rig::new(), OldMode::Default).await;
    let old = group.old_member().await;
    let (channel, rig) = (group.rig.plain().await, &group.rig);
    let (queue, exchange) = (rig.queue("").into(), rig.exchange.as_str().into());
    let unbound = channel.queue_unbind(queue, exchange, "orders.*".into(), table([]));
    unbound.await.unwrap();
    let _new = group.member().await;
    group.send(20).await;
    old.close().await.unwrap();
    group.send_until_moved().await;
    group.assert_all_arrive_in_order().await;
}

#[tokio::test]
async fn retry_queues_and_other_bindings_still_deliver_after_the_move() {
    let group = OldGroup::new(Rig::new(), OldMode::Default).await;
    let (rig, channel) = (&group.rig, group.rig.plain().await);
    group.bind_old_queue("refunds.*").await;
    send_all(&group.sender, "refunds.made", &events(5)).await;
    let (retry, mut arguments) = (rig.queue(".retry.2000"), passing_on(rig, ""));
    arguments.insert("x-message-ttl".into(), AMQPValue::LongLongInt(2000));
    let declared = channel.queue_declare(
        retry.as_str().into(),
        QueueDeclareOptions::durable(),
        arguments,
    );
    declared.await.unwrap();
    for failed in rig.take(&rig.queue(""), 5).await {
        let mut headers = failed.properties.headers().clone().unwrap();
        headers.insert("x-relaybus-routing-key".into(), text("refunds.made"));
        let (key, copy) = (
            retry.as_str().into(),
            failed.properties.with_headers(headers),
        );
        let sent = channel.basic_publish("".into(), key, Default::default(), &failed.data, copy);
        sent.await.unwrap().await.unwrap();
    }
    let _member = group.member().await;
    group.heard.until(5).await;
    assert_eq!(&*group.heard.stored()[0].destination, "refunds.made");

    until("moved", async || {
        rig.counts(&channel, ".ordered").await.1 > 0
    })
    .await;
    send_all(&group.sender, "refunds.made", &[event("late", None)]).await;
    group.heard.until(6).await;
    for key in ["refunds.made", THERE] {
        rig.put_plain(key, b"?", BasicProperties::default()).await;
    }
    rig.take(&rig.queue(".dead"), 2).await;
}

/// Follows the upgrade guide's steps for a rollback, with and without the deletion of the successor.
#[tokio::test]
async fn a_second_upgrade_works_after_a_rollback() {
    join_all([true, false].map(async |deletes_successor| {
        let group = OldGroup::new(Rig::new(), OldMode::Default).await;
        let first = group.member().await;
        group.send_until_moved().await;
        group.assert_all_arrive_in_order().await;

        let old = group.old_member().await;
        // An old member binds its queue every 30 s, which repairs an unbind during its start.
        group.bind_old_queue("orders.*").await;
        group.send(10).await;
        group.assert_all_arrive_in_order().await;
        first.close().await.unwrap();
        if deletes_successor {
            group.rig.delete_queue(".ordered").await;
        }
        group.send(10).await;
        group.assert_all_arrive_in_order().await;

        old.close().await.unwrap();
        group.send(10).await;
        let _second = group.member().await;
        group.send_until_moved().await;
        group.assert_all_arrive_in_order().await;
    }))
    .await;
}

#[tokio::test]
async fn the_successor_stays_in_use_after_the_old_queue_is_deleted() {
    let group = OldGroup::new(Rig::new(), OldMode::Default).await;
    let first = group.member().await;
    group.send_until_moved().await;
    group.assert_all_arrive_in_order().await;
    group.rig.delete_queue("").await;
    until("the old queue's connection has ended", async || {
        group.rig.proxy.open() == 2
    })
    .await;
    first.close().await.unwrap();
    group.send(5).await;
    let _second = group.member().await;
    group.assert_all_arrive_in_order().await;
}

/// The holder acts as a waiting member whose bind arrives late. Had the old queue been unbound meanwhile, it would lack
/// some messages, and its later ones would overtake them.
#[tokio::test]
async fn only_the_holder_of_the_lock_unbinds_and_reads_the_old_queue() {
    let (group, logs) = (
        OldGroup::new(Rig::new(), OldMode::Default).await,
        Logs::capture(),
    );
    group.send(5).await;
    let (holder, lock) = (group.rig.plain().await, group.rig.queue(".ordered.lock"));
    let locked = holder.queue_declare(
        lock.as_str().into(),
        QueueDeclareOptions::exclusive(),
        table([]),
    );
    locked.await.unwrap();
    let _member = group.member().await;
    until("it has tried twice", async || {
        logs.with(&["ERROR", "RESOURCE_LOCKED", &lock]).len() > 2 || !group.heard.ids().is_empty()
    })
    .await;
    assert_eq!(group.heard.ids(), [""; 0]);
    group.send(5).await;
    group.bind_old_queue("orders.*").await;
    group.send(5).await;
    holder
        .queue_delete(lock.into(), Default::default())
        .await
        .unwrap();
    group.assert_all_arrive_in_order().await;
}

#[tokio::test]
async fn a_member_that_is_killed_while_it_empties_the_old_queue_is_replaced() {
    let group = OldGroup::new(Rig::new(), OldMode::Default).await;
    group.send(30).await;
    group.heard.fail_always(true);
    let killed = group.member().await;
    group.heard.until_failed().await;
    group.send(5).await;
    let _other = group.member().await;
    killed.force_close();
    group.heard.fail_always(false);
    group.send_until_moved().await;
    group.assert_all_arrive_in_order().await;
}

/// A heartbeat task of lapin ends at its next tick, so the URL shortens the interval.
#[tokio::test]
async fn a_closed_transport_leaves_no_task_or_connection() {
    let tasks = || {
        tokio::runtime::Handle::current()
            .metrics()
            .num_alive_tasks()
    };
    let (fresh, moved) = (
        Rig::new(),
        OldGroup::new(Rig::new(), OldMode::Ordered).await,
    );
    moved.send(1).await;
    let OldGroup {
        rig: moved, sender, ..
    } = moved;
    sender.close().await.unwrap();
    // This runtime has only the transport's tasks.
    let check = || {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(join_all([&fresh, &moved].map(async |rig| {
            let options = rig.options_at(&format!("{}?heartbeat=6", rig.url));
            let (member, heard) = listening(options).await;
            deliver(&member, &events(2)).await;
            heard.until(2).await;
            member.close().await.unwrap();
            until("nothing is left", async || {
                (tasks(), rig.proxy.open()) == (0, 0)
            })
            .await;
        })));
    };
    std::thread::scope(|threads| threads.spawn(check).join().unwrap());
}
