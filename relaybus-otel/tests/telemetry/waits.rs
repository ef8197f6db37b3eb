//! Postponed and rate-limited attempts are not failures, even inside `anyhow::Error`.

use std::time::Duration;

use opentelemetry::trace::Status;
use relaybus::{AnyTransaction, Error, MemoryStore, RelayBus, State, consumer, handlers};
use relaybus_otel::{Telemetry, names};

use crate::bad_day::{Placed, clock, pass};
use crate::metrics::Meters;
use crate::spans::{attribute, traced};

/// A request to wait, with its error code and the name of its span event.
#[derive(Clone, Copy)]
struct Wait(fn(Duration) -> Error, &'static str, &'static str);

const WAITS: [Wait; 3] = [
    Wait(Error::postponed, "RELAYBUS_POSTPONED", "postponed"),
    Wait(Error::rate_limited, "RELAYBUS_RATE_LIMITED", "rate_limited"),
    Wait(
        Error::tenant_rate_limited,
        "RELAYBUS_RATE_LIMITED",
        "rate_limited",
    ),
];

impl Wait {
    fn error(&self) -> Error {
        (self.0)(Duration::from_secs(3_600))
    }
}

#[consumer(Placed, id = "plain")]
async fn plain(_: &Placed, wait: State<Wait>) -> relaybus::Result {
    Err(wait.error())
}

#[consumer(Placed, id = "bulk", batch = 10)]
async fn bulk(_: &[Placed], wait: State<Wait>) -> anyhow::Result<()> {
    Err(wait.error().into())
}

#[consumer(Placed, id = "atomic", transactional)]
async fn atomic(_: &Placed, _: &mut AnyTransaction, wait: State<Wait>) -> anyhow::Result<()> {
    Err(anyhow::Error::new(wait.error()).context("calling the bank"))
}

/// Runs one attempt of each of the three handlers.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn attempt_each(telemetry: &Telemetry, wait: Wait) {
    let bus = RelayBus::builder(MemoryStore::new())
        .clock(clock())
        .observer(telemetry.observer())
        .tracer(telemetry.tracer())
        .handlers(handlers![plain, bulk, atomic])
        .provide(wait)
        .build()
        .unwrap();
    bus.start().await.unwrap();
    bus.publish_detached(Placed {}).await.unwrap();
    pass(10).await;
    bus.stop().await.unwrap();
}

#[test]
fn the_span_of_a_waiting_attempt_has_no_error() {
    for wait @ Wait(_, _, event) in WAITS {
        let (telemetry, named) = traced();
        attempt_each(&telemetry, wait);
        let spans = named("process order.placed.v1");
        assert_eq!(spans.len(), 3);
        for span in &spans {
            assert_eq!(span.status, Status::Unset);
            assert_eq!(attribute(span, names::ERROR_TYPE), "-");
            assert_eq!(span.events.len(), 1);
            assert_eq!(span.events[0].name, event);
        }
    }
}

#[test]
fn the_metrics_of_a_waiting_attempt_have_the_code_that_the_alert_excludes() {
    for wait @ Wait(_, code, _) in WAITS {
        let meters = Meters::new();
        attempt_each(&meters.telemetry(), wait);
        for metric in [names::RETRIED, names::PROCESS_DURATION] {
            let series: Vec<String> = meters.series(metric);
            assert_eq!(series.len(), 3, "{series:?}");
            assert!(series.iter().all(|line| line.contains(code)), "{series:?}");
        }
    }
}
