//! A broker with a small size limit, permissions and TLS. The scenarios share it, because it starts slowly.

use futures_util::future::join_all;
use relaybus::event::RawPayload;
use relaybus::transport::Transport;
use relaybus_servers::rabbitmq::RabbitMq;
use relaybus_servers::{Certificates, free_port};
use relaybus_testing::transport_suite::kit::{Listener, event, send, send_all};

use crate::logs::Logs;
use crate::moving::{OldGroup, OldMode};
use crate::rig::*;

#[tokio::test(flavor = "multi_thread")]
async fn broker_limits_permissions_and_tls_produce_the_right_errors() {
    let (files, tls_port) = (Certificates::new().unwrap(), free_port().unwrap());
    let settings = format!(
        "max_message_size = 50000\nchannel_max = 16\nlisteners.ssl.1 = 127.0.0.1:{tls_port}\n\
         ssl_options.cacertfile = {}\nssl_options.certfile = {}\nssl_options.keyfile = {}\n\
         ssl_options.verify = verify_peer\nssl_options.fail_if_no_peer_cert = true",
        files.certificate("ca").display(),
        files.certificate("server").display(),
        files.key("server").display(),
    );
    let broker = RabbitMq::start(&settings).unwrap();
    too_large_among_small(&broker).await;
    unknown_users_and_hosts(&broker).await;
    permissions(&broker).await;
    without_the_configure_permission(&broker).await;
    rejected_declarations_are_not_repeated(&broker).await;
    a_move_needs_all_permissions_on_the_successor(&broker).await;
    more_routing_keys_than_channels(&broker).await;
    tls(&broker, &files, tls_port).await;
    consumer_timeout(&broker).await;
}

/// Sends a few oversized events among small ones. Only the broker knows the size limit.
async fn too_large_among_small(broker: &RabbitMq) {
    let rig = Rig::at(&broker.url());
    let (transport, heard) = listening(rig.options().publish_timeout(WAIT_TIMEOUT)).await;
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
    // This user may declare and bind, but may neither write to the exchange nor read the queue.
    let exchanges = format!("^{}(.dead)?$", rig.exchange);
    broker
        .control(&[
            "set_permissions",
            "clerk",
            ".*",
            "billing|dead|default",
            &exchanges,
        ])
        .unwrap();
    let clerk = connected(rig.options_at(&rig.url.replace("guest:", "clerk:"))).await;
    let error = subscribe(&clerk, Listener::new(WAIT_TIMEOUT))
        .await
        .unwrap_err();
    assert!(error.to_string().contains("permissions"), "{error}");
    let error = fails_with(&clerk, UNAVAILABLE).await;
    assert!(error.to_string().contains("ACCESS_REFUSED"), "{error}");
    // The minimum permissions that the manual requires for a sender.
    broker
        .control(&["set_permissions", "clerk", "^$", &rig.exchange, "^$"])
        .unwrap();
    send_all(&clerk, THERE, &events(3)).await;
    heard.until(3).await;
    let sender = rig.options_at(&rig.url.replace("guest:", "clerk:"));
    for options in [sender.clone(), sender.existing_exchange(&rig.exchange)] {
        send_all(&connected(options).await, THERE, &events(1)).await;
    }
}

async fn without_the_configure_permission(broker: &RabbitMq) {
    let rig = Rig::at(&broker.url());
    broker
        .control(&["set_permissions", "clerk", "^$", ".*", ".*"])
        .unwrap();
    let as_clerk = rig.options_at(&rig.url.replace("guest:", "clerk:"));
    let error = as_clerk
        .clone()
        .build()
        .unwrap()
        .connect()
        .await
        .unwrap_err();
    assert!(error.to_string().contains("permissions"), "{error}");
    listening(rig.options()).await.0.close().await.unwrap();
    let error = subscribe(
        &connected(as_clerk.clone()).await,
        Listener::new(WAIT_TIMEOUT),
    )
    .await;
    let error: String = error.unwrap_err().to_string();
    assert!(error.contains("`configure`"), "{error}");
    let (clerk, heard) = listening(as_clerk.existing_queue(rig.queue(""))).await;
    heard.fail_next(4);
    send_all(&clerk, THERE, &events(3)).await;
    heard.until(3).await;
}

/// The user may not declare anything.
async fn rejected_declarations_are_not_repeated(broker: &RabbitMq) {
    let (rig, logs) = (Rig::at(&broker.url()), Logs::capture());
    listening(rig.options()).await.0.close().await.unwrap();
    let as_clerk = rig.options_at(&rig.url.replace("guest:", "clerk:"));
    let as_clerk = as_clerk.existing_queue(rig.queue(""));
    let (clerk, heard) = listening(as_clerk.redeclare_interval(SOON)).await;
    let (at_start, mut round_trips) = (logs.errors_about(&rig), 0);
    rig.proxy.take_round_trips();
    until("several redeclarations have run", async || {
        round_trips += rig.proxy.take_round_trips();
        round_trips > 60
    })
    .await;
    assert_eq!(logs.errors_about(&rig), at_start);
    send_all(&clerk, THERE, &events(1)).await;
    heard.until(1).await;
}

async fn a_move_needs_all_permissions_on_the_successor(broker: &RabbitMq) {
    let group = OldGroup::new(Rig::at(&broker.url()), OldMode::Default).await;
    let (rig, old_names) = (&group.rig, "^[^.]*(.billing)?(.dead)?$");
    let no_lock = "^[^.]*(.billing)?(.dead|.ordered)?$";
    for [configure, read] in [[old_names, ".*"], [".*", old_names], [no_lock, ".*"]] {
        broker
            .control(&["set_permissions", "clerk", configure, ".*", read])
            .unwrap();
        let clerk = connected(rig.options_at(&rig.url.replace("guest:", "clerk:"))).await;
        let error = subscribe(&clerk, Listener::new(WAIT_TIMEOUT))
            .await
            .unwrap_err();
        let advice = format!("permissions on `{}`", rig.queue(".ordered"));
        assert!(error.to_string().contains(&advice), "{error}");
    }
    // The old queue is still bound.
    group.send(1).await;
    rig.take(&rig.queue(""), 1).await;
}

async fn more_routing_keys_than_channels(broker: &RabbitMq) {
    let rig = Rig::at(&broker.url());
    let (transport, heard) = listening(rig.options().publish_timeout(WAIT_TIMEOUT)).await;
    let send_to = async |key: usize, round: usize| {
        let sent = send(
            &transport,
            &format!("orders.{key}"),
            &[&event(&format!("{key}-{round}"), None)],
        )
        .await;
        sent.1.unwrap();
    };
    for key in 0..24 {
        send_to(key, 0).await;
    }
    join_all((0..120).map(async |key| {
        for round in 1..4 {
            send_to(key, round).await;
        }
    }))
    .await;
    heard.until(24 + 360).await;
}

async fn tls(broker: &RabbitMq, files: &Certificates, port: u16) {
    let rig = Rig::at(&broker.url());
    let bare = rig.options_at(&format!("amqps://localhost:{port}"));
    if !cfg!(feature = "rabbitmq-tls") {
        return assert!(
            bare.build()
                .unwrap_err()
                .to_string()
                .contains("`rabbitmq-tls`")
        );
    }
    let [authority, chain, key] = [
        files.certificate("ca"),
        files.certificate("client"),
        files.key("client"),
    ]
    .map(|file| std::fs::read_to_string(file).unwrap());
    let known = bare.clone().client_certificate(chain, key);
    let (transport, heard) = listening(known.clone().ca_certificates(&authority)).await;
    send_all(&transport, THERE, &events(100)).await;
    heard.until(100).await;
    transport.close().await.unwrap();

    let distrusted = known.build().unwrap().connect().await.unwrap_err();
    assert!(
        distrusted.to_string().contains("UnknownIssuer"),
        "{distrusted}"
    );
    let nameless = bare.ca_certificates(authority);
    for options in [nameless.clone(), nameless.client_certificate("no", "pem")] {
        options.build().unwrap().connect().await.unwrap_err();
    }
}

/// The broker's `consumer_timeout` must not requeue a held message, which would count toward its delivery limit.
async fn consumer_timeout(broker: &RabbitMq) {
    let impatient =
        "application:set_env([{rabbit, [{consumer_timeout, 200}, {channel_tick_interval, 50}]}]).";
    broker.control(&["eval", impatient]).unwrap();
    let rig = Rig::at(&broker.url());
    let (transport, heard) = listening(rig.options().store_backoff(SOON, SOON)).await;
    heard.fail_next(40);
    send_all(&transport, THERE, &events(1)).await;
    heard.until(1).await;
    assert_eq!(rig.proxy.accepted(), 2);
}
