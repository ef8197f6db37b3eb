//! Mistakes in the names of handlers and events, and payloads that cannot be read back.

use std::collections::BTreeMap;

use relaybus::catalog::HandlerResult;
use relaybus::{Envelope, Event, Handler, HandlerContext, catalog, consumer, consumers, handlers};
use serde::{Deserialize, Serialize};

use crate::kit::{Logged, memory, refusal};

#[derive(Event, Serialize, Deserialize)]
#[event("names.charged.v1")]
struct Charged {}

/// Has the same event type as `Charged`, as after a copy-and-paste mistake.
#[derive(Event, Serialize, Deserialize)]
#[event("names.charged.v1")]
struct Refunded {}

mod view {
    #[derive(relaybus::Event, serde::Serialize, serde::Deserialize)]
    #[event("names.charged.v1")]
    pub(super) struct Charged {}
}

#[catalog]
enum Payments {
    Charged(Charged),
}

/// Everything that one macro call declares has the same source location.
macro_rules! declare {
    ($($function:ident)*; $($name:ident $(, $prefix:literal)?;)*) => {
        $(#[consumer(Charged, id = "names.notify")]
        async fn $function(_: Charged) {})*
        $(struct $name;
        #[consumers(Payments $(, prefix = $prefix)?)]
        impl PaymentsHandlers for $name {
            async fn on_charged(&self, _: &Envelope<Charged>, _: &HandlerContext) -> HandlerResult {
                Ok(())
            }
        })*
    };
}
declare! { by_mail by_text; Billing, "Billing"; Shipping, "Billing"; }

#[test]
fn duplicate_handler_ids_are_rejected_even_if_one_macro_call_declares_both() {
    let functions = memory().handlers(handlers![by_mail, by_text]);
    assert!(refusal(functions).contains("`names.notify` is used twice"));
    let types = memory().provide(Billing).provide(Shipping);
    let types = types.handlers(handlers![Billing, Shipping]);
    assert!(refusal(types).contains("`Billing.on_charged` is used twice"));

    let once = || handlers![by_mail, Billing];
    let bus = memory().provide(Billing).handlers(once()).handlers(once());
    assert_eq!(bus.build().unwrap().handlers().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn two_rust_types_that_share_an_event_type_cause_a_warning() {
    fn of<E: Event>() -> Handler {
        Handler::new("second", |_: Envelope<E>, _| async {})
    }
    for (second, warnings) in [(of::<Refunded>(), 1), (of::<view::Charged>(), 0)] {
        let log = Logged::capture();
        let bus = memory().handlers(handlers![by_mail]).handler(second);
        bus.build().unwrap().start().await.unwrap();
        assert_eq!(log.with("several Rust types").len(), warnings);
        let named = r#"event_type=names.charged.v1 rust_types={"Charged", "Refunded"}"#;
        assert_eq!(log.with(named).len(), warnings);
    }
}

#[tokio::test(start_paused = true)]
async fn two_event_types_with_one_former_name_are_reported() {
    #[derive(Event, Serialize, Deserialize)]
    #[event("order.placed.v2", formerly = "order.placed.v1")]
    struct Placed {}
    #[derive(Event, Serialize, Deserialize)]
    #[event("order.refunded.v2", formerly = "order.placed.v1")]
    struct Copied {}
    fn of<E: Event>(id: &'static str) -> Handler {
        Handler::new(id, |_: Envelope<E>, _| async {})
    }
    for (second, warnings) in [(of::<Copied>("b"), 1), (of::<Placed>("b"), 0)] {
        let log = Logged::capture();
        let bus = memory().handler(of::<Placed>("a")).handler(second);
        bus.build().unwrap().start().await.unwrap();
        let named =
            r#"former_name=order.placed.v1 event_types={"order.placed.v2", "order.refunded.v2"}"#;
        assert_eq!(log.with(named).len(), warnings);
    }
}

#[derive(Event, Serialize, Deserialize)]
#[event("names.awkward.v1")]
#[serde(tag = "kind")]
enum Awkward {
    List {
        #[serde(skip_serializing_if = "Vec::is_empty")]
        items: Vec<u32>,
    },
    Map {
        by_number: BTreeMap<u32, String>,
    },
    Wide {
        amount: u128,
    },
}

#[tokio::test(start_paused = true)]
async fn a_debug_build_reports_an_event_that_cannot_be_read_back() {
    let bus = memory().build().unwrap();
    let by_number = BTreeMap::from([(4_242, "secret".to_owned())]);
    for (event, is_readable) in [
        (Awkward::List { items: vec![1] }, true),
        (Awkward::List { items: vec![] }, false),
        (Awkward::Map { by_number }, false),
        (Awkward::Wide { amount: 1 }, false),
    ] {
        let log = Logged::capture();
        bus.publish_detached(event).await.unwrap();
        let warnings = log.with("cannot be decoded as its own type");
        assert_eq!(
            warnings.len(),
            usize::from(cfg!(debug_assertions) && !is_readable)
        );
        assert!(log.with("4242").is_empty() && log.with("secret").is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn an_event_that_its_own_handler_could_not_decode_is_rejected() {
    let handler = Handler::new("awkward", |_: Envelope<Awkward>, _| async {});
    let bus = memory().handler(handler).build().unwrap();
    let by_number = BTreeMap::from([(4_242, "secret".to_owned())]);
    let error = bus
        .publish_detached(Awkward::Map { by_number })
        .await
        .unwrap_err();
    assert_eq!(error.code(), "RELAYBUS_EVENT_VALIDATION");
    assert!(
        error.to_string().contains("could not read it back"),
        "{error}"
    );
    bus.publish_detached(Awkward::List { items: vec![1] })
        .await
        .unwrap();
    assert_eq!(bus.drain().await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_debug_build_reports_an_event_that_decodes_as_another_value() {
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Amount {
        Rough(f64),
        Cents(u64),
    }
    #[derive(Event, Serialize, Deserialize)]
    #[event("names.patched.v1")]
    struct Patched(
        Option<Option<u8>>,
        Amount,
        std::collections::HashMap<u8, serde_json::Value>,
    );

    let bus = memory().build().unwrap();
    for (note, amount, is_kept) in [
        (Some(Some(1)), Amount::Rough(1.0), true),
        (Some(None), Amount::Rough(1.0), false),
        (None, Amount::Cents(1), false),
    ] {
        let log = Logged::capture();
        let others = (0..20).map(|number| (number, serde_json::json!([number, -1, null, 0.5])));
        bus.publish_detached(Patched(note, amount, others.collect()))
            .await
            .unwrap();
        let warnings = log.with("decodes as a different value");
        assert_eq!(
            warnings.len(),
            usize::from(cfg!(debug_assertions) && !is_kept)
        );
    }
}
