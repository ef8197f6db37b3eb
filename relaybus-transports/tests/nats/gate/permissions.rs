//! The permissions that the manual lists are enough, and an error names a missing one.

use relaybus_servers::nats::{Nats, Version};
use relaybus_transports::nats::{NatsOptions, NatsTransport};

use crate::kit::{GROUP, Hang, SUBJECT, Site, assert_error, numbered, send_error, send_numbers};

const USERS: &str = r#"
no_auth_user: admin
authorization {
  timeout: 60
  users: [
    { user: admin, password: admin }
    { user: sender, password: s3cret, permissions: { subscribe: "_INBOX.>", publish: "orders.placed" } }
    { user: receiver, password: s3cret, permissions: { subscribe: "_INBOX.>", publish: [
      "relaybus.dead.billing", "$JS.ACK.ORDERS.>", "$JS.API.STREAM.NAMES", "$JS.API.STREAM.INFO.ORDERS",
      "$JS.API.STREAM.MSG.GET.ORDERS", "$JS.API.CONSUMER.INFO.ORDERS.*", "$JS.API.CONSUMER.CREATE.ORDERS.>",
      "$JS.API.CONSUMER.MSG.NEXT.ORDERS.*"
    ] } }
  ]
}"#;

fn login(site: &Site, user: &str) -> NatsOptions {
    NatsTransport::builder(format!("nats://{user}:s3cret@{}", site.nats.address(0))).group(GROUP)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_listed_permissions_are_enough_and_a_missing_one_is_named() {
    use relaybus::transport::Transport;

    let site = Site::new(Nats::start(Version::Current, 1, USERS).unwrap(), "");
    let sender = login(&site, "sender").build().unwrap();
    sender.connect().await.unwrap();
    let event = numbered(0);
    let denied = tokio::join!(
        send_error(&sender, "orders.secret", &event),
        site.refusal(login(&site, "sender"), &[SUBJECT])
    );
    for error in <[_; 2]>::from(denied) {
        assert_error(&error, "NATS_UNAVAILABLE", "Permissions Violation");
        assert!(!format!("{error:?}").contains("s3cret"));
    }
    // The malformed header makes the member catch up.
    site.put(b"no colon\r\n", b"no event");
    send_numbers(&sender, 0..10).await;
    let _member = site.join(login(&site, "receiver"), Hang::Never).await;
    site.expect(0..10).await;
    assert_eq!(site.messages("DEAD").len(), 1);
}

/// The user may acknowledge only in the second format, which the member learns from a redelivery.
#[tokio::test(flavor = "multi_thread")]
async fn catching_up_acknowledges_in_the_format_of_the_deliveries() {
    let users = USERS.replace("$JS.ACK.ORDERS.>", "$JS.ACK.*.*.ORDERS.>");
    let settings = format!("{users}\nfeature_flags {{ js_ack_fc_v2: true }}");
    let site = Site::new(Nats::start(Version::Current, 1, &settings).unwrap(), "");
    site.add_consumer("ack_wait", serde_json::json!(1_000_000_000));
    send_numbers(&site.sender().await, 0..10).await;
    site.lose_a_delivery();
    let _member = site.join(login(&site, "receiver"), Hang::Never).await;
    site.expect(0..10).await;
}
