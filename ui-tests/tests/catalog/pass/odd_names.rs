//! A catalog accepts unusual variant names (prelude and relaybus names, long, non-ASCII), and special characters in
//! docs.
#![deny(warnings, missing_docs, clippy::pedantic)]
#![allow(unreachable_pub, reason = "as in a library")]

mod events {
    use relaybus::Event;
    use serde::{Deserialize, Serialize};

    macro_rules! events {
        ($($name:ident $event_type:literal)+) => {
            $(
                #[doc = concat!("\"", stringify!($name), "\" {0} \\ */ <b>")]
                #[derive(Event, Serialize, Deserialize)]
                #[event($event_type)]
                pub struct $name {}
            )+
        };
    }
    events! {
        Event_ "a.1" Catalog "a.2" Envelope "a.3" HandlerContext "a.4" Option "a.5" Größe "a.6" A1B2c3 "a.7"
        TheCustomerOfThisOrderHasChangedTheirMindAboutTheAddressToWhichTheParcelIsToBeSentAndHasGivenUsAnotherOne "a.8"
        T "a.9" __T "a.10" H "a.11" E "a.12"
    }
}

/// "All" of {them}: `\n` */ <b>
#[relaybus::catalog(name = "odd.names-1")]
pub enum r#All {
    /// "Quoted" {} \ */
    Self_(events::Event_),
    /// A name that relaybus also uses.
    Catalog(events::Catalog),
    /// A name that relaybus also uses.
    Envelope(events::Envelope),
    /// A name that relaybus also uses.
    HandlerContext(events::HandlerContext),
    /// A name from the prelude.
    None(events::Option),
    /// A non-ASCII name.
    Größe(events::Größe),
    /// A name with digits.
    A1B2c3(events::A1B2c3),
    /// A very long name, with special characters in its wire name.
    #[wire("\"quoted\" {0} \\ ü")]
    TheCustomerOfThisOrderHasChangedTheirMindAboutTheAddressToWhichTheParcelIsToBeSentAndHasGivenUsAnotherOne(
        events::TheCustomerOfThisOrderHasChangedTheirMindAboutTheAddressToWhichTheParcelIsToBeSentAndHasGivenUsAnotherOne,
    ),
    /// A name that could clash with a generated type parameter.
    T(events::T),
    /// A name that could clash with a generated type parameter.
    __T(events::__T),
    /// A name that could clash with a generated type parameter.
    H(events::H),
    /// A name that could clash with a generated type parameter.
    E(events::E),
}

#[test]
fn unusual_catalog_and_variant_names_are_preserved() {
    use relaybus::catalog::Catalog;

    let names: Vec<&str> = All::EVENTS.iter().map(|event| event.name).collect();
    assert_eq!(names[..3], ["Self_", "Catalog", "Envelope"]);
    assert_eq!((All::NAME, names.len()), ("odd.names-1", 12));
}
