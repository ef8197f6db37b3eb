//! `#[consumer]` on functions: what is registered, and what it decodes.

use std::time::Duration;

use relaybus::__private::{ConsumerOptions, SetTimeout};
use relaybus::registry::{Entry, Order};
use relaybus::{
    Envelope, Event, HandlerContext, State,
    clock::Timestamp,
    consumer,
    event::{EventId, RawPayload},
    registry::Needs,
    retry::{Attempts, RetryOverrides},
};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize, Debug, PartialEq)]
#[event("order.placed.v1", key = order_id)]
pub(crate) struct OrderPlaced {
    order_id: String,
}

struct Mailer;

const LINE_OF_PLAIN: u32 = line!() + 1;
#[consumer(OrderPlaced)]
async fn plain(event: OrderPlaced) {
    drop(event);
}

#[consumer(
    order = "replay",
    on_dead = "release",
    id = "shipping.ship",
    OrderPlaced,
    retry(
        max_delay = "5m",
        attempts = "infinite",
        factor = 3,
        initial_delay = "2s"
    ),
    concurrency = 4,
    timeout = "30s"
)]
async fn ship(
    mailer: State<Mailer>,
    context: &HandlerContext,
    event: &Envelope<OrderPlaced>,
) -> Result<(), std::fmt::Error> {
    let _ = (mailer, context, event);
    Ok(())
}

#[consumer(OrderPlaced, retry(attempts = 5), timeout = false, companion = Never)]
async fn r#never() {}

/// Declares a handler from inside a `macro_rules!` macro.
macro_rules! consumer_of {
    ($name:ident, $event:ty, $id:literal) => {
        #[consumer($event, id = $id)]
        async fn $name(event: $event) {
            drop(event);
        }
    };
}
consumer_of!(by_example, OrderPlaced, "by.example");

#[consumer(OrderPlaced, id = "off")]
#[cfg(any())]
async fn configured_away(event: OrderPlaced, missing: Missing) {}

fn entry(id: &str) -> Option<&'static Entry> {
    relaybus::__private::inventory::iter::<Entry>().find(|entry| entry.id == id)
}

#[test]
fn every_consumer_is_registered_under_its_id() {
    for id in [
        "macros::consumer::plain",
        "shipping.ship",
        "macros::consumer::never",
        "by.example",
        "macros::consumer::inner",
    ] {
        let entry = entry(id).unwrap();
        assert_eq!(entry.events[0].name, "order.placed.v1", "{id}");
        assert!(!entry.transactional);
    }
    assert!(entry("off").is_none());

    #[consumer(OrderPlaced)]
    async fn inner(_: OrderPlaced) {}
}

#[test]
fn handler_options_come_from_the_attribute() {
    let ship = entry("shipping.ship").unwrap();
    let retry = RetryOverrides {
        attempts: Some(Attempts::Unlimited),
        initial_delay: Some(Duration::from_secs(2)),
        factor: Some(3.0),
        max_delay: Some(Duration::from_secs(300)),
    };
    assert_eq!(ship.options.retry, retry);
    assert_eq!(
        ship.options.timeout,
        Some(SetTimeout::After(Duration::from_secs(30)))
    );
    assert_eq!(ship.options.concurrency, Some(4));
    assert_eq!(ship.options.order, Order::Replay);
    assert_eq!(ship.options.on_dead, Some(relaybus::OnDead::Release));

    let never = entry("macros::consumer::never").unwrap();
    assert_eq!(never.options.retry.attempts, Some(Attempts::Limited(5)));
    assert_eq!(never.options.retry.initial_delay, None);
    assert_eq!(never.options.timeout, Some(SetTimeout::Never));

    assert_eq!(entry("by.example").unwrap().options, ConsumerOptions::NONE);
}

#[test]
fn a_handlers_dependencies_are_derived_from_its_arguments() {
    let ship = entry("shipping.ship").unwrap();
    let [Needs::State(state), Needs::Context, Needs::Event] = ship.needs else {
        panic!("unexpected needs {:?}", ship.needs)
    };
    assert_eq!(state.id(), std::any::TypeId::of::<Mailer>());
    assert!(entry("macros::consumer::never").unwrap().needs.is_empty());
}

#[test]
fn the_registered_source_location_is_the_line_of_the_attribute() {
    let location = entry("macros::consumer::plain").unwrap().location;
    let (path, line) = location.rsplit_once(':').unwrap();
    assert!(
        std::path::Path::new(path).ends_with("tests/macros/consumer.rs"),
        "{path}"
    );
    assert_eq!(line, LINE_OF_PLAIN.to_string());
}

#[test]
fn a_consumer_function_can_still_be_called_directly() {
    let future = plain(OrderPlaced {
        order_id: "o-1".into(),
    });
    tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap()
        .block_on(future);
}

#[test]
fn handlers_of_one_event_type_share_a_decode_function() {
    let [plain, ship] = [
        entry("macros::consumer::plain").unwrap(),
        entry("shipping.ship").unwrap(),
    ];
    assert!(std::ptr::fn_addr_eq(plain.decode, ship.decode));

    let payload = RawPayload::new(r#"{"order_id":"o-1"}"#).unwrap();
    let envelope = Envelope::new(
        EventId::new("e-1").unwrap(),
        OrderPlaced::TYPE,
        "test",
        payload,
        Timestamp::from_micros(0),
    );
    let decoded = (plain.decode)(&envelope).unwrap();
    let decoded = decoded
        .downcast_ref::<Option<Envelope<OrderPlaced>>>()
        .unwrap()
        .as_ref()
        .unwrap();
    assert_eq!(
        decoded.payload,
        OrderPlaced {
            order_id: "o-1".into()
        }
    );

    let error = (plain.decode)(&envelope.with_payload(RawPayload::new("{}").unwrap())).unwrap_err();
    assert_eq!(error.code(), "RELAYBUS_EVENT_VALIDATION");
}
