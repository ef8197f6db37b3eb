//! Runs the tests that every store must pass. Half of them enable the completion history. Before a release, the other
//! half does too, on the newest server. Stores that share a schema have separate connections.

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
