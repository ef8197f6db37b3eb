//! The contract suite, half of it with a completion history; its peers are stores with connections of
//! their own. The release gate swaps the halves on the newest server.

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
