//! `#[consumers]` accepts raw identifiers as names.

use relaybus::__private::Consumers;
use relaybus::{Event, consumers};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {}

struct r#Struct;

#[consumers]
impl r#Struct {
    #[consumer(OrderPlaced)]
    async fn r#match(&self, r#use: r#OrderPlaced) {
        let _ = r#use;
    }
}

#[test]
fn handler_ids_omit_the_raw_identifier_prefix() {
    assert!(Struct::ENTRIES[0].id.ends_with("::Struct::match"), "{}", Struct::ENTRIES[0].id);
}
