//! Control characters from events are escaped in the output of `tracing_subscriber::fmt`. `cargo xtask tidy` checks the
//! other log sites.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]
#![allow(clippy::disallowed_methods, reason = "the test sleeps in virtual time")]

use std::future::ready;
use std::io::{self, Write};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::event::{EventId, EventType, RawPayload};
use relaybus::registry::HandlerId;
use relaybus::store::{AppendBatch, DeliveryQuery, EventStore, NewEvent};
use relaybus::{Envelope, Error, Event, Handler, MemoryStore, RelayBus, clock::Timestamp};
use relaybus_testing::InMemoryTransport;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::util::SubscriberInitExt;

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("mail.requested.v1", tenant = tenant)]
struct Mail {
    tenant: String,
}

/// The subscriber's writes, one for each log event.
#[derive(Clone, Default)]
struct Output(Arc<Mutex<Vec<String>>>);

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0
            .lock()
            .unwrap()
            .push(String::from_utf8_lossy(bytes).into_owned());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn hostile(name: &str) -> String {
    format!("{name}é\r\nERROR forged \x1b[2J\u{9b}\u{2028}\u{202e}")
}

fn envelope(id: &str, event_type: &str, payload: &str) -> Envelope<RawPayload> {
    // `stored` skips the validation, as for a row that another program wrote.
    let event_type = EventType::stored(event_type.to_owned());
    let (id, payload) = (EventId::new(id).unwrap(), RawPayload::new(payload).unwrap());
    Envelope::new(id, event_type, hostile("source"), payload, Timestamp::EPOCH)
}

#[tokio::test(start_paused = true)]
async fn control_characters_from_events_are_escaped_in_logs() {
    let output = Output::default();
    let writer = output.clone();
    let _guard = tracing_subscriber::fmt()
        .with_max_level(LevelFilter::TRACE)
        .with_ansi(false)
        .with_writer(move || writer.clone())
        .finish()
        .set_default();
    let is_first = Mutex::new(true);
    let handler = Handler::new(
        "mail",
        move |mail: Envelope<Mail>, context: relaybus::HandlerContext| {
            ready(Err::<(), relaybus::BoxError>(
                if std::mem::take(&mut *is_first.lock().unwrap()) {
                    Error::tenant_rate_limited(Duration::from_secs(1)).into()
                } else if context.attempt() == 1 {
                    mail.payload.tenant.into()
                } else {
                    Error::non_retryable(hostile("error")).into()
                },
            ))
        },
    );
    let transport = Arc::new(InMemoryTransport::new("broker"));
    let bus = RelayBus::builder(MemoryStore::new())
        .clock(relaybus::clock::VirtualClock::starting_at(Timestamp::EPOCH))
        .transport(transport.clone())
        .receive_from("broker", ["mails"])
        .handler(handler)
        .build()
        .unwrap();
    bus.start().await.unwrap();

    let mail = Mail {
        tenant: hostile("tenant"),
    };
    let publish = bus
        .publish_detached(mail)
        .id(hostile("id"))
        .key(hostile("key"));
    publish
        .correlation_id(hostile("correlation"))
        .await
        .unwrap();
    let foreign = envelope("e-1", &hostile("type"), "{}");
    let foreign = NewEvent::new(
        foreign,
        [HandlerId::from_static("mail")].into(),
        Timestamp::EPOCH,
    );
    let batch = AppendBatch::new(vec![foreign], Timestamp::EPOCH);
    bus.store()
        .parts()
        .outbox
        .append_alone(&batch)
        .await
        .unwrap();
    for event in [
        envelope("e-2", "mail.requested.v1", r#"{"tenant":"a"}"#),
        envelope("e-2", "mail.requested.v1", r#"{"tenant":"b"}"#),
    ] {
        transport.deliver("mails", &event, 0).await.unwrap();
    }
    tokio::time::sleep(Duration::from_secs(60)).await; // sleep: virtual time
    let stored = bus.list_deliveries(&DeliveryQuery::all()).await.unwrap();
    assert!(
        format!("{stored:?}").contains(&format!("{:?}", hostile("id"))),
        "only the log is escaped"
    );
    bus.stop().await.unwrap();

    assert_escaped(&output.0.lock().unwrap());
}

fn assert_escaped(lines: &[String]) {
    for line in lines {
        let is_plain = |c: char| c == 'é' || (' '..='~').contains(&c);
        assert!(
            line.strip_suffix('\n').unwrap().chars().all(is_plain),
            "{line:?}"
        );
    }
    for name in [
        "key",
        "id",
        "correlation",
        "type",
        "source",
        "tenant",
        "error",
    ] {
        let escaped = format!(r"{name}é\r\nERROR forged \u{{1b}}[2J\u{{9b}}\u{{2028}}\u{{202e}}");
        assert!(
            lines.iter().any(|line| line.contains(&escaped)),
            "{name}: {lines:#?}"
        );
    }
}
