//! Compiles the fixes that error messages about events, catalogs and schedules suggest.

#![allow(dead_code, reason = "most forms only need to compile")]

use std::borrow::Cow;
use std::net::Ipv4Addr;

use relaybus::catalog::Catalog;
use relaybus::event::{KeyValue, Priority};
use relaybus::recurring::{Cron, cron};
use relaybus::{Event, catalog};
use serde::{Deserialize, Serialize};

/// A newtype lets another crate's type serve as an event and as its ordering key.
#[derive(Event, Serialize, Deserialize)]
#[event("host.seen.v1", key = |event| event.0.to_string())]
struct HostSeen(Ipv4Addr);

#[derive(Serialize, Deserialize)]
struct Sku(String);

impl KeyValue for Sku {
    fn key_text(&self) -> Option<Cow<'_, str>> {
        self.0.key_text()
    }
}

#[derive(Event, Serialize, Deserialize)]
#[event("item.sold.v1", key = 0)]
struct Sold(Sku);

#[derive(Event, Serialize, Deserialize)]
#[event("item.returned.v1", key = self::key_of_return)]
struct Returned(u8);

fn key_of_return(event: &Returned) -> u8 {
    event.0
}

#[derive(Event, Serialize, Deserialize)]
#[event("item.changed.v1", key = Self::key)]
enum Changed {
    Renamed(String),
}

impl Changed {
    fn key(&self) -> &str {
        let Self::Renamed(name) = self;
        name
    }
}

#[test]
fn every_key_form_that_errors_suggest_yields_a_key() {
    assert_eq!(HostSeen(Ipv4Addr::LOCALHOST).ordering_key().unwrap().unwrap(), "127.0.0.1");
    assert_eq!(Sold(Sku("a".into())).ordering_key().unwrap().unwrap(), "a");
    assert_eq!(Returned(7).ordering_key().unwrap().unwrap(), "7");
    assert_eq!(Changed::Renamed("b".into()).ordering_key().unwrap().unwrap(), "b");
}

#[derive(Event, Serialize, Deserialize)]
#[event("mail.fixed.v1", priority = "high", tenant = |event| event.0.to_string())]
struct Fixed(Ipv4Addr);

#[derive(Event, Serialize, Deserialize)]
#[event("mail.field.v1", priority = urgency, tenant = account)]
struct FromFields {
    urgency: Priority,
    account: String,
}

#[derive(Event, Serialize, Deserialize)]
#[event("mail.computed.v1", priority = Self::priority)]
struct Computed(Priority);

impl Computed {
    fn priority(&self) -> Priority {
        self.0
    }
}

#[derive(Event, Serialize, Deserialize, schemars::JsonSchema)]
#[event("mail.ranked.v1")]
struct Ranked {
    #[schemars(with = "String")]
    rank: Priority,
}

#[catalog(name = "mail", schema)]
enum Mail {
    #[cfg(test)]
    #[wire("Mail Ranked")]
    Ranked(Ranked),
    #[cfg(not(test))]
    #[wire("Ranked")]
    Ranked(Ranked),
}

#[test]
fn cfg_selects_the_wire_attribute_of_a_catalog_variant() {
    assert_eq!(Mail::EVENTS[0].wire, Some("Mail Ranked"));
}

#[test]
fn the_schedules_that_errors_suggest_are_valid() {
    let _ = (cron!("30 2 * * *", "UTC"), cron!("0 */2 * * *", "Europe/Berlin"));
    Cron::new("0 0,3,6 * * *", "UTC").unwrap();
}
