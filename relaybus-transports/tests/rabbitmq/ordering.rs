//! The order of a key with default options: in a group, through failovers and outages, and past bad messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use futures_util::future::{BoxFuture, join_all};
use lapin::BasicProperties;
use relaybus::Result;
use relaybus::transport::{Receive, ReceiveOutcome, Received, Transport};
use relaybus_testing::transport_suite::kit::{Listener, send_all};
use relaybus_transports::rabbitmq::{RabbitMqOptions, RabbitMqTransport};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::receiving::backlog;
use crate::rig::*;

/// An inbox that stores a set number of batches in a shared inbox, and then hangs.
#[derive(Debug)]
struct Failing {
    inbox: Listener,
    batches_left: Arc<AtomicUsize>,
}

impl Receive for Failing {
    fn receive_all<'a>(
        &'a self,
        transport: &'a str,
        batch: Vec<Received>,
    ) -> BoxFuture<'a, Result<Vec<Result<ReceiveOutcome>>>> {
        Box::pin(async move {
            let answers = self.inbox.receive_all(transport, batch).await;
            if self.batches_left.fetch_sub(1, SeqCst) == 1 {
                std::future::pending::<()>().await;
            }
            answers
        })
    }

    fn invalid(&self, _: &str, _: &str, _: &str) {}
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prefetched_messages_keep_their_order_when_the_active_consumer_fails() {
    const EVENTS: usize = 1200;
    let (rig, heard) = (Rig::new(), Listener::new(WAIT_TIMEOUT));
    let options = rig.options_at(&rig.direct).batch_size(40);
    backlog(options.clone(), EVENTS).await;
    let member = async |batches: usize| -> (RabbitMqTransport, Arc<AtomicUsize>) {
        let (transport, batches_left) = (
            connected(options.clone()).await,
            Arc::new(AtomicUsize::new(batches)),
        );
        subscribe(
            &transport,
            Failing {
                inbox: heard.clone(),
                batches_left: batches_left.clone(),
            },
        )
        .await
        .unwrap();
        (transport, batches_left)
    };
    let (mut active, mut failovers) = (member(3).await, 0_usize);
    while heard.ids().len() < EVENTS {
        let standby = member(20 + failovers * 7 % 40).await;
        until("the active member fails", async || {
            active.1.load(SeqCst) == 0 || heard.ids().len() == EVENTS
        })
        .await;
        std::mem::replace(&mut active, standby).0.force_close();
        failovers += 1;
    }
    assert_eq!(heard.ids(), ids(EVENTS));
    assert!(failovers > 1, "{failovers}");
}

/// Starts members whose common inbox fails, so the active one holds ten events.
pub(crate) async fn blocked_group(
    options: RabbitMqOptions,
    size: usize,
) -> (Vec<RabbitMqTransport>, Listener) {
    let (mut members, inbox) = (Vec::new(), Listener::new(WAIT_TIMEOUT));
    inbox.fail_always(true);
    for _ in 0..size {
        let member = connected(options.clone()).await;
        subscribe(&member, inbox.clone()).await.unwrap();
        members.push(member);
    }
    send_all(&members[0], THERE, &events(10)).await;
    inbox.until_failed().await;
    (members, inbox)
}

pub(crate) async fn assert_all_arrive_in_order(inbox: &Listener) {
    inbox.fail_always(false);
    until("the last event arrives", async || {
        inbox.ids().contains(&"e9".to_owned())
    })
    .await;
    assert_eq!(inbox.ids(), ids(10));
}

#[tokio::test]
async fn only_one_member_of_a_group_receives() {
    let rig = Rig::new();
    let ((first, active), (second, standby)) = (
        listening(rig.options()).await,
        listening(rig.options()).await,
    );
    send_all(&first, THERE, &events(20)).await;
    until("all have arrived", async || {
        active.ids().len() + standby.ids().len() == 20
    })
    .await;
    assert_eq!(active.ids(), ids(20));
    assert!(second.is_ready());
}

/// The outage lasts for more attempts than the queue's delivery limit.
#[tokio::test]
async fn a_batch_is_held_for_as_long_as_the_database_is_down() {
    let rig = Rig::new();
    let (transport, heard) = listening(rig.options().store_backoff(SOON / 50, SOON / 50)).await;
    heard.fail_always(true);
    send_all(&transport, THERE, &events(10)).await;
    until("it is reported", async || {
        transport
            .problem()
            .is_some_and(|why| why.contains("the store is away"))
    })
    .await;
    assert!(transport.is_ready());
    heard.fail_next(150);
    assert_all_arrive_in_order(&heard).await;
    assert_eq!(rig.proxy.accepted(), 2);
    until("it has no problem", async || transport.problem().is_none()).await;
}

#[tokio::test]
async fn no_message_is_dead_lettered_when_all_members_disconnect() {
    let rig = Rig::new();
    let (members, inbox) = blocked_group(rig.options(), 12).await;
    rig.proxy.refuse();
    until("all are disconnected", async || {
        !members.iter().any(RabbitMqTransport::is_consuming)
    })
    .await;
    rig.proxy.resume();
    assert_all_arrive_in_order(&inbox).await;
    join_all(members.iter().map(Transport::close)).await;
}

#[tokio::test]
async fn a_message_that_the_client_cannot_parse_is_dead_lettered_alone() {
    let (rig, heard) = (Rig::new(), Listener::new(WAIT_TIMEOUT));
    let (options, sent) = (
        rig.options().reconnect_backoff(SOON / 50, SOON / 50),
        events(22),
    );
    backlog(options.clone(), 5).await;
    put_unparsable(&rig).await;
    let sender = connected(options.clone()).await;
    send_all(&sender, THERE, &sent[5..20]).await;
    let members = [connected(options.clone()).await, connected(options).await];
    for member in &members {
        subscribe(member, heard.clone()).await.unwrap();
    }
    let channel = rig.plain().await;
    until("it is dead-lettered", async || {
        rig.counts(&channel, ".dead").await.0 > 0
    })
    .await;
    assert_eq!(heard.ids(), ids(20));

    // Each member returns to its prefetch after its first new message.
    for count in [21, 22] {
        send_all(&sender, THERE, &sent[count - 1..count]).await;
        heard.until(count).await;
    }
    until("a whole backlog is prefetched", async || {
        heard.fail_always(true);
        send_all(&sender, THERE, &sent[..3]).await;
        let is_prefetched: bool = rig.counts(&channel, "").await.0 == 0;
        heard.fail_always(false);
        is_prefetched
    })
    .await;
    assert_eq!(rig.counts(&channel, ".dead").await.0, 1);
}

/// Sends a header name that is not UTF-8. lapin cannot write one, so a relay changes a byte.
async fn put_unparsable(rig: &Rig) {
    let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let broker = format!("127.0.0.1:{}", rig.proxy.port());
    let sender = Rig::at(
        &rig.url
            .replace(&broker, &relay.local_addr().unwrap().to_string()),
    );
    let relaying = async move {
        let (mut client, mut server) = (relay.accept().await?.0, TcpStream::connect(broker).await?);
        drop(relay);
        let ((mut from, mut back), (mut answers, mut to)) = (client.split(), server.split());
        let requests = async {
            let mut bytes = vec![0; 1 << 16];
            while let count @ 1.. = from.read(&mut bytes).await? {
                if let Some(at) = bytes[..count].windows(6).position(|part| part == b"broken") {
                    bytes[at] = 0xFF;
                }
                to.write_all(&bytes[..count]).await?;
            }
            Ok(0)
        };
        tokio::try_join!(requests, tokio::io::copy(&mut answers, &mut back))
    };
    tokio::spawn(relaying);
    let properties = BasicProperties::default().with_headers(table([("broken", text("name"))]));
    let (channel, exchange) = (sender.plain().await, rig.exchange.as_str().into());
    let sent = channel.basic_publish(exchange, THERE.into(), Default::default(), b"?", properties);
    assert!(sent.await.unwrap().await.unwrap().is_ack());
}
