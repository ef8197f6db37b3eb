//! Runs the contract suite. Half of the cases use a completion history, and the release gate swaps the halves on the
//! newest server. Each peer is a store with its own connections.

use relaybus_servers::halves;

use crate::kit::{SchemaFactory, builder};

relaybus_testing::store_contract! {
    mod direct;
    factory = if halves::is_second() {
        SchemaFactory::new(|schema| builder(schema).completion_history(true).scheduling(true).timers(true))
    } else if halves::has_scheduling() {
        SchemaFactory::new(|schema| builder(schema).scheduling(true).timers(true))
    } else {
        SchemaFactory::new(|schema| builder(schema).timers(true))
    };
}
