//! Servers with streams, members whose inbox can hang, and numbered events.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures_util::future::BoxFuture;
use relaybus::transport::{Inbox, Receive, ReceiveOutcome, Received, Transport};
use relaybus::{Envelope, Error, Result};
use relaybus_servers::nats::{Nats, Version, request};
use relaybus_servers::wait::Wait;
use relaybus_testing::transport_suite::kit::{Listener, event, send};
use relaybus_transports::nats::{NatsOptions, NatsTransport};
use serde_json::{Value, json};
use tokio::sync::watch;

pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(180);
pub(crate) const SUBJECT: &str = "orders.placed";
pub(crate) const STREAM: &str = "ORDERS";
pub(crate) const GROUP: &str = "billing";
pub(crate) const CONSUMER: &str = "billing~orders_placed";

/// The servers' version and number.
#[derive(Clone, Copy)]
pub(crate) struct Setup(pub(crate) Version, pub(crate) usize);

pub(crate) const ONE_NODE: Setup = Setup(Version::Current, 1);

impl Setup {
    /// Starts servers with a stream for dead letters and one for `orders.>`, which gets these settings.
    pub(crate) fn start(self, stream_settings: &str) -> Site {
        Site::new(Nats::start(self.0, self.1, "").unwrap(), stream_settings)
    }
}

/// The servers, and the inbox that all members share.
pub(crate) struct Site {
    pub(crate) nats: Nats,
    pub(crate) heard: Listener,
}

impl Site {
    pub(crate) fn new(nats: Nats, stream_settings: &str) -> Self {
        nats.add_stream("DEAD", "relaybus.dead.>", "").unwrap();
        nats.add_stream(STREAM, "orders.>", stream_settings)
            .unwrap();
        let heard = Listener::new(WAIT_TIMEOUT);
        Self { nats, heard }
    }

    pub(crate) fn options(&self) -> NatsOptions {
        NatsTransport::builder(self.nats.urls()).group(GROUP)
    }

    pub(crate) async fn sender(&self) -> NatsTransport {
        let transport = self.options().build().unwrap();
        transport.connect().await.unwrap();
        transport
    }

    pub(crate) async fn member(&self) -> Member {
        self.join(self.options(), Hang::Never).await
    }

    pub(crate) async fn members(&self, hang: Hang) -> Vec<Member> {
        let mut members = Vec::new();
        for _ in 0..3 {
            members.push(self.join(self.options(), hang).await);
        }
        members
    }

    pub(crate) async fn join(&self, options: NatsOptions, hang: Hang) -> Member {
        self.try_join(options, &[SUBJECT], hang).await.unwrap()
    }

    /// Returns the error with which a member fails to start.
    pub(crate) async fn refusal(&self, options: NatsOptions, destinations: &[&str]) -> Error {
        let joined = self.try_join(options, destinations, Hang::Never).await;
        joined.err().expect("the member has started")
    }

    pub(crate) async fn try_join(
        &self,
        options: NatsOptions,
        destinations: &[&str],
        hang: Hang,
    ) -> Result<Member> {
        let inbox = Arc::new(HangingInbox {
            shared: self.heard.clone(),
            hang: watch::Sender::new(hang),
            hanging: AtomicUsize::new(0),
            batches: AtomicUsize::new(0),
        });
        let transport = options.build()?;
        transport.connect().await?;
        let destinations: Vec<String> = destinations.iter().map(|&one| one.to_owned()).collect();
        transport
            .subscribe(&destinations, Inbox::new(inbox.clone(), "nats"))
            .await?;
        Ok(Member { transport, inbox })
    }

    /// Sends a message as another producer would.
    pub(crate) fn put(&self, headers: &[u8], body: &[u8]) {
        let response = request(&self.nats.address(0), SUBJECT, headers, body).unwrap();
        assert!(!response.contains("error"), "{response}");
    }

    /// Takes the next message from the consumer and never acknowledges it, as when the response to a pull is lost.
    pub(crate) fn lose_a_delivery(&self) {
        self.nats
            .call(&format!("CONSUMER.MSG.NEXT.{STREAM}.{CONSUMER}"), "1")
            .unwrap();
    }

    pub(crate) fn call(&self, operation: &str, body: &str) -> Value {
        serde_json::from_str(&self.nats.call(operation, body).unwrap()).unwrap()
    }

    pub(crate) fn consumer(&self) -> Value {
        self.call(&format!("CONSUMER.INFO.{STREAM}.{CONSUMER}"), "")
    }

    /// Creates the group's consumer with one more setting.
    pub(crate) fn add_consumer(&self, setting: &str, value: Value) {
        let mut config = json!({ "durable_name": CONSUMER, "filter_subject": SUBJECT, "ack_policy": "explicit" });
        config[setting] = value;
        let request = json!({ "stream_name": STREAM, "config": config }).to_string();
        self.call(&format!("CONSUMER.CREATE.{STREAM}.{CONSUMER}"), &request);
    }

    /// Creates the group's consumer so that an idle member checks it every second, instead of every five.
    pub(crate) fn add_quick_consumer(&self) {
        self.add_consumer("max_expires", json!(200_000_000));
    }

    /// Returns the header block and the body of each message in a stream.
    pub(crate) fn messages(&self, stream: &str) -> Vec<(String, Vec<u8>)> {
        let count = self.call(&format!("STREAM.INFO.{stream}"), "")["state"]["last_seq"].as_u64();
        let read = |sequence: u64| {
            let request = json!({ "seq": sequence }).to_string();
            let message = &self.call(&format!("STREAM.MSG.GET.{stream}"), &request)["message"];
            let bytes = |name: &str| {
                BASE64_STANDARD
                    .decode(message[name].as_str().unwrap_or_default())
                    .unwrap()
            };
            (String::from_utf8(bytes("hdrs")).unwrap(), bytes("data"))
        };
        (1..=count.unwrap()).map(read).collect()
    }

    /// Waits until the consumer has nothing left, and checks that exactly these events were stored, in order.
    pub(crate) async fn expect(&self, numbers: impl IntoIterator<Item = usize>) {
        let expected: Vec<String> = numbers
            .into_iter()
            .map(|number| format!("e{number}"))
            .collect();
        self.heard.until(expected.len()).await;
        self.until_acknowledged().await;
        let ids = self.heard.ids();
        let misplaced = ids
            .iter()
            .zip(&expected)
            .filter(|(is, due)| is != due)
            .count();
        assert_eq!(
            (ids.len(), misplaced),
            (expected.len(), 0),
            "the stored and the misplaced events"
        );
    }

    pub(crate) async fn until_acknowledged(&self) {
        let wait = Wait::at_most(WAIT_TIMEOUT).every(Duration::from_millis(50));
        let check = || {
            let consumer = self.consumer();
            let is_done = consumer["num_ack_pending"] == 0 && consumer["num_pending"] == 0;
            is_done.then_some(()).ok_or(consumer.to_string())
        };
        tokio::task::block_in_place(|| wait.blocking(check))
            .expect("every message is acknowledged");
    }
}

/// Where a member's inbox hangs.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Hang {
    Never,
    BeforeStoring,
    AfterStoring,
}

pub(crate) struct Member {
    pub(crate) transport: NatsTransport,
    inbox: Arc<HangingInbox>,
}

impl Member {
    pub(crate) fn hang(&self, hang: Hang) {
        self.inbox.hang.send_replace(hang);
    }

    pub(crate) fn is_hanging(&self) -> bool {
        self.inbox.hanging.load(SeqCst) > 0
    }

    /// How often the member has called its inbox.
    pub(crate) fn batches(&self) -> usize {
        self.inbox.batches.load(SeqCst)
    }

    pub(crate) async fn until_problem(&self, text: &str) {
        until(text, || {
            self.transport
                .problem()
                .is_some_and(|problem| problem.contains(text))
        })
        .await;
    }
}

/// Waits until one of the members hangs, and removes it from the list.
pub(crate) async fn take_hanging(members: &mut Vec<Member>) -> Member {
    until("a member holds a batch", || {
        members.iter().any(Member::is_hanging)
    })
    .await;
    members.remove(members.iter().position(Member::is_hanging).unwrap())
}

#[derive(Debug)]
struct HangingInbox {
    shared: Listener,
    hang: watch::Sender<Hang>,
    hanging: AtomicUsize,
    batches: AtomicUsize,
}

impl HangingInbox {
    async fn pass(&self, point: Hang) {
        if *self.hang.borrow() == point {
            self.hanging.fetch_add(1, SeqCst);
            self.hang
                .subscribe()
                .wait_for(|hang| *hang != point)
                .await
                .unwrap();
            self.hanging.fetch_sub(1, SeqCst);
        }
    }
}

impl Receive for HangingInbox {
    fn receive_all<'a>(
        &'a self,
        transport: &'a str,
        batch: Vec<Received>,
    ) -> BoxFuture<'a, Result<Vec<Result<ReceiveOutcome>>>> {
        Box::pin(async move {
            self.batches.fetch_add(1, SeqCst);
            self.pass(Hang::BeforeStoring).await;
            let outcomes = self.shared.receive_all(transport, batch).await;
            self.pass(Hang::AfterStoring).await;
            outcomes
        })
    }

    fn invalid(&self, transport: &str, destination: &str, reason: &str) {
        Receive::invalid(&self.shared, transport, destination, reason);
    }
}

pub(crate) fn numbered(number: usize) -> Envelope {
    event(&format!("e{number}"), Some("k"))
}

/// Sends the events of one key in order, and retries as the bus does.
pub(crate) async fn send_numbers(sender: &NatsTransport, numbers: Range<usize>) {
    for event in numbers.map(numbered) {
        send_patiently(sender, &event).await;
    }
}

pub(crate) async fn send_patiently(sender: &NatsTransport, event: &Envelope) {
    let sending = async {
        while let (_, Err(error)) = send(sender, SUBJECT, &[event]).await {
            assert!(error.is_retryable(), "{error}");
            // sleep: the servers recover in real time.
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, sending).await.unwrap();
}

/// Returns the error of one attempt to send the event.
pub(crate) async fn send_error(sender: &NatsTransport, subject: &str, event: &Envelope) -> Error {
    let (confirmed, sent) = send(sender, subject, &[event]).await;
    assert_eq!(confirmed, 0);
    sent.unwrap_err()
}

#[track_caller]
pub(crate) fn assert_error(error: &Error, code: &str, text: &str) {
    assert_eq!(error.code(), format!("RELAYBUS_{code}"), "{error}");
    assert!(error.to_string().contains(text), "{error}");
}

pub(crate) async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let wait = Wait::at_most(WAIT_TIMEOUT).every(Duration::from_millis(50));
    wait.until(what, async || condition()).await;
}
