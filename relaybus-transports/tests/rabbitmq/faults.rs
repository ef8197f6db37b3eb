//! A broker that is killed, frozen and low on memory. The scenarios share it, because it starts slowly.

use std::time::Duration;

use lapin::BasicProperties;
use relaybus::transport::Transport;
use relaybus_servers::rabbitmq::RabbitMq;
use relaybus_testing::transport_suite::kit::{event, send, send_all};

use crate::rig::*;

#[tokio::test(flavor = "multi_thread")]
async fn broker_failures_lose_no_event_and_do_not_block_shutdown() {
    let mut broker = RabbitMq::start("").unwrap();
    killed_under_load(&mut broker).await;
    frozen(&mut broker).await;
    short_of_memory(&broker).await;
    killed_after_the_first_start(Rig::at(&broker.url()), &mut broker).await;
}

/// If RabbitMQ crashes within a second of creating queues, it loses the newest one. That must not lose events. On a
/// slow machine, the kill may come too late to reproduce this.
async fn killed_after_the_first_start(rig: Rig, broker: &mut RabbitMq) {
    let (transport, heard) = listening(rig.options()).await;
    heard.fail_always(true);
    send_all(&transport, THERE, &events(10)).await;
    heard.until_failed().await;
    broker.process().kill();
    until("down", async || !transport.is_consuming()).await;
    heard.fail_always(false);
    broker.restart().unwrap();
    heard.until(10).await;
    // The crash may have lost this queue. As the manual says, it works again once it is deleted and redeclared.
    rig.delete_queue(".dead").await;
    let _restarted = listening(rig.options()).await;
    rig.put_plain(THERE, b"no event", BasicProperties::default())
        .await;
    assert_eq!(rig.take(&rig.queue(".dead"), 1).await[0].data, b"no event");
}

async fn killed_under_load(broker: &mut RabbitMq) {
    let rig = Rig::at(&broker.url());
    let (transport, heard) = listening(rig.options()).await;
    // Make sure that the dead-letter queue survives the kill, because the test reads it at the end.
    broker.save_queue_names().unwrap();
    let events = events(900);
    // These confirmed events are in the queue when the broker is killed.
    heard.fail_always(true);
    send_all(&transport, THERE, &events[..600]).await;
    let rest = Vec::from_iter(&events[600..]);
    let kill = async { broker.process().kill() };
    let ((confirmed, _), ()) = tokio::join!(biased; send(&transport, THERE, &rest), kill);
    until("down", async || {
        !transport.is_connected() && !transport.is_consuming()
    })
    .await;
    fails_with(&transport, UNAVAILABLE).await;
    heard.fail_always(false);
    broker.restart().unwrap();
    deliver(&transport, &events[600 + confirmed..]).await;
    heard.until(900).await;
    assert_eq!(heard.ids(), ids(900));
    assert!(rig.take(&rig.queue(".dead"), 0).await.is_empty());
}

async fn frozen(broker: &mut RabbitMq) {
    let rig = Rig::at(&broker.url());
    let watchful = rig.options_at(&format!("{}?heartbeat=2", rig.url));
    let (transport, heard) = listening(watchful.publish_timeout(NEVER)).await;
    let deaf = rig.options_at(&format!("{}?heartbeat=600", rig.url));
    let (leaving, _) = listening(deaf.clone().close_timeout(SOON)).await;
    let idle = connected(deaf.close_timeout(NEVER)).await;
    broker.process().freeze().unwrap();
    until("closed", async || leaving.close().await.is_ok()).await;
    let closing = until("closed", async || idle.close().await.is_ok());
    tokio::join!(closing, fails_with(&transport, UNAVAILABLE));
    until("down", async || {
        !transport.is_connected() && !transport.is_consuming()
    })
    .await;
    broker.process().thaw().unwrap();
    deliver(&transport, &events(10)).await;
    heard.until(10).await;
}

async fn short_of_memory(broker: &RabbitMq) {
    let rig = Rig::at(&broker.url());
    let options = rig.options().publish_timeout(Duration::from_secs(1));
    let (transport, heard) = listening(options.clone()).await;
    let leaving = connected(options.close_timeout(NEVER)).await;
    let events = events(10);
    heard.fail_always(true);
    deliver(&transport, &events[..3]).await;
    rig.put_plain(THERE, b"no event", BasicProperties::default())
        .await;
    deliver(&transport, &events[3..5]).await;
    broker.raise_alarm().unwrap();
    for blocked in [&transport, &leaving] {
        until("blocked", async || {
            let (_, answer) = send(blocked, THERE, &[&event("e0", None)]).await;
            answer.is_err_and(|error| error.to_string().contains("low on memory"))
                && !blocked.is_ready()
        })
        .await;
        assert!(blocked.is_connected());
    }
    until("closed", async || leaving.close().await.is_ok()).await;
    // The consumer must continue during the memory alarm, although it cannot publish a dead letter.
    heard.fail_always(false);
    heard.until(5).await;
    broker.clear_alarm().unwrap();
    deliver(&transport, &events[5..]).await;
    heard.until(10).await;
    assert_eq!(heard.ids(), ids(10));
    assert_eq!(rig.take(&rig.queue(".dead"), 1).await[0].data, b"no event");
    assert!(transport.is_ready());
}
