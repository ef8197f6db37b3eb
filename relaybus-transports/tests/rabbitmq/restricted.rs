//! A broker with a small size limit, permissions and TLS. One serves for all, because its start takes long.

use futures_util::future::join_all;
use relaybus::event::RawPayload;
use relaybus::transport::Transport;
use relaybus_servers::rabbitmq::RabbitMq;
use relaybus_testing::transport_suite::kit::{Listener, event, send, send_all};

use crate::rig::*;

#[tokio::test(flavor = "multi_thread")]
async fn what_a_broker_refuses_is_blamed_on_the_right_thing() {
    let broker = RabbitMq::start("max_message_size = 50000").unwrap();
    too_large_among_small(&broker).await;
    unknown_users_and_hosts(&broker).await;
    permissions(&broker).await;
}

/// The transport does not know the broker's limit.
async fn too_large_among_small(broker: &RabbitMq) {
    let rig = Rig::at(&broker.url());
    let (transport, heard) = listening(rig.options().publish_timeout(PATIENCE)).await;
    let large = RawPayload::new(format!("\"{}\"", "x".repeat(60_000))).unwrap();
    join_all((0..20).map(async |key| {
        let mut run = Vec::from_iter((0..10).map(|number| event(&format!("{key}-{number}"), None)));
        if key % 5 != 2 {
            return deliver(&transport, &run).await;
        }
        run[4].payload = large.clone();
        let mut left = Vec::from_iter(&run);
        until("refused for good", async || {
            let (confirmed, answer) = send(&transport, THERE, &left).await;
            left.drain(..confirmed);
            answer.unwrap_err().code() == LIMIT_EXCEEDED
        })
        .await;
        assert_eq!(left[0].id, run[4].id);
        deliver(&transport, &run[5..]).await;
    }))
    .await;
    heard.until(196).await;
}

async fn unknown_users_and_hosts(broker: &RabbitMq) {
    let rig = Rig::at(&broker.url());
    for url in [
        rig.url.replace(":guest", ":secret"),
        rig.url.replace("%2f", "nowhere"),
    ] {
        let transport = rig
            .options_at(&url)
            .fail_on_connect_error(false)
            .build()
            .unwrap();
        let error = transport.connect().await.unwrap_err();
        assert_eq!(error.code(), "RELAYBUS_CONFIGURATION", "{error}");
        assert!(!format!("{error:?}").contains("secret"));
    }
}

async fn permissions(broker: &RabbitMq) {
    let rig = Rig::at(&broker.url());
    let (_receiver, heard) = listening(rig.options()).await;
    broker.control(&["add_user", "clerk", "guest"]).unwrap();
    let may_write = |names| {
        broker
            .control(&["set_permissions", "clerk", "^$", names, ".*"])
            .unwrap()
    };
    may_write("^$");
    let clerk = connected(rig.options_at(&rig.url.replace("guest:", "clerk:"))).await;
    let error = subscribe(&clerk, Listener::new(PATIENCE))
        .await
        .unwrap_err();
    assert!(error.to_string().contains("permissions"), "{error}");
    let error = fails_with(&clerk, UNAVAILABLE).await;
    assert!(error.to_string().contains("ACCESS_REFUSED"), "{error}");
    may_write(".*");
    send_all(&clerk, THERE, &events(3)).await;
    heard.until(3).await;
}
