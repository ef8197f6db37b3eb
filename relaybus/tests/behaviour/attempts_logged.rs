//! Logging of attempts. Each attempt has its own span, and every log line about it has the same
//! fields.

use std::sync::Arc;

use relaybus::observe::{HandlerFinished, Observer};
use relaybus::{
    AnyTransaction, Envelope, Error, Handler, MemoryStore, RelayBus, Route, consumer, handlers,
};
use tracing::Level;

use crate::kit::{
    Broker, Fault, Logged, Note, Placed, Probe, builder, limited, memory, ms, note, pass, placed,
    soon, start_time,
};

/// The expected log fields of an attempt to handle an order with the key `a`.
fn fields(handler: &str, attempt: u32) -> String {
    format!(
        " handler={handler} event_type=order.placed.v1 event_id=e-1 key=a attempt={attempt} correlation_id=checkout-7"
    )
}

async fn publish(bus: &RelayBus<impl relaybus::store::EventStore>) {
    bus.publish_detached(placed("a", 1))
        .id("e-1")
        .correlation_id("checkout-7")
        .await
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_span_and_the_log_lines_of_an_attempt_have_the_same_fields() {
    let log = Logged::up_to(Level::DEBUG);
    let handler = Handler::new("mail", |_: Envelope<Placed>, _| async {
        tracing::info!("the handler's own line");
        pass(ms(1)).await;
        tracing::info!("another one, after a wait");
        Err::<(), _>("the mail server is down")
    });
    let bus = memory().retry(soon(2)).handler(handler).build().unwrap();
    publish(&bus).await;
    bus.drain().await.unwrap();
    pass(ms(2)).await;
    bus.drain().await.unwrap();

    let (first, second) = (fields("mail", 1), fields("mail", 2));
    assert_eq!(
        log.spans(),
        [format!("attempt{first}"), format!("attempt{second}")]
    );
    let within = |line: &str| {
        [
            format!("{line} in attempt{first}"),
            format!("{line} in attempt{second}"),
        ]
    };
    assert_eq!(log.with("own line"), within("the handler's own line"));
    assert_eq!(log.with("another one"), within("another one, after a wait"));
    let retry = log.with("retry scheduled");
    assert!(
        retry.len() == 1 && retry[0].starts_with(&format!("retry scheduled{first} delay=")),
        "{retry:?}"
    );
    assert_eq!(
        log.with("delivery dead-lettered"),
        [format!(
            "delivery dead-lettered{second} error=the mail server is down"
        )]
    );
    assert_eq!(log.with("the key's later events wait").len(), 1);
}

#[consumer(Placed, id = "sales.add", transactional)]
async fn add(_: &Placed, _: &mut AnyTransaction) {
    tracing::info!("within");
}

/// An observer that logs a line when a handler finishes.
struct Logging;

impl Observer for Logging {
    fn handler_finished(&self, report: &HandlerFinished<'_>) {
        tracing::info!(code = report.error.map(Error::code), "finished");
    }
}

#[tokio::test(start_paused = true)]
async fn transactions_routes_and_observers_run_inside_the_tracing_span_of_the_attempt() {
    let log = Logged::up_to(Level::INFO);
    let broker = Broker::new("kafka");
    let bus = memory()
        .observer(Arc::new(Logging))
        .handlers(handlers![add])
        .transport(broker.shared())
        .route(Route::to("kafka", "orders").event::<Placed>())
        .build()
        .unwrap();
    publish(&bus).await;
    assert_eq!(bus.drain().await.unwrap(), 2);
    let own = fields("sales.add", 1);
    assert_eq!(log.with("within"), [format!("within in attempt{own}")]);
    let mut finished = log.with("finished");
    finished.sort();
    let route = fields("relaybus.transport:kafka:orders", 1);
    assert_eq!(
        finished,
        [
            format!("finished in attempt{route}"),
            format!("finished in attempt{own}")
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn warnings_identify_the_attempt_even_if_tracing_spans_are_disabled() {
    let log = Logged::capture();
    let store = Probe::new(MemoryStore::new());
    let bus = builder(store.clone())
        .handlers(handlers![add])
        .build()
        .unwrap();
    publish(&bus).await;
    store.once("begin", Fault::Fail);
    assert!(bus.drain().await.is_err());
    let failure = log.with("relaybus failure");
    assert_eq!(failure.len(), 1);
    assert!(
        failure[0].starts_with(&format!(
            "relaybus failure{} stage=\"dispatch\"",
            fields("sales.add", 1)
        )),
        "{failure:?}"
    );
    assert_eq!(log.spans(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn an_event_without_a_key_is_logged_without_a_key_field() {
    let log = Logged::capture();
    let refused = Handler::new("notes", |_: Envelope<Note>, _| async { Err::<(), _>("no") })
        .retry(limited(1));
    let bus = memory().handler(refused).build().unwrap();
    bus.publish_detached(note("a"))
        .id("e-1")
        .occurred_at(start_time())
        .await
        .unwrap();
    bus.drain().await.unwrap();
    let expected = "delivery dead-lettered handler=notes event_type=note.v1 event_id=e-1 attempt=1 correlation_id=e-1 error=no";
    assert_eq!(log.with("delivery dead-lettered"), [expected]);
    assert_eq!(log.with("the key's later events wait"), [""; 0]);
}

#[consumer(Placed, id = "sales.reject", batch = 10)]
async fn reject_all(_: &[Placed]) -> Result<(), &'static str> {
    Err("no")
}

/// Returns the lines about the split batch, the retries and the dead letters of two events with this header.
async fn failure_lines(traceparent: &str) -> Vec<String> {
    let log = Logged::up_to(Level::DEBUG);
    let bus = memory()
        .retry(soon(2))
        .handlers(handlers![reject_all])
        .build()
        .unwrap();
    for number in 0..2 {
        let publish = bus.publish_detached(placed("a", number));
        publish.header("traceparent", traceparent).await.unwrap();
    }
    bus.start().await.unwrap();
    pass(ms(60_000)).await;
    bus.stop().await.unwrap();
    let lines = [
        "a batch failed",
        "retry scheduled",
        "delivery dead-lettered",
    ]
    .map(|text| log.with(text));
    assert!(lines.iter().all(|found| !found.is_empty()), "{lines:?}");
    lines.concat()
}

#[tokio::test(start_paused = true)]
async fn the_log_lines_of_a_failure_have_the_events_trace_id() {
    let id = "0af7651916cd43dd8448eb211c80319c";
    for line in failure_lines(&format!("00-{id}-b7ad6b7169203331-01")).await {
        assert!(line.contains(&format!(" trace_id={id} ")), "{line}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_invalid_traceparent_is_not_logged() {
    for line in failure_lines("00-\nforged-b7ad6b7169203331-01").await {
        assert!(
            !line.contains("trace_id") && !line.contains("forged"),
            "{line}"
        );
    }
}
