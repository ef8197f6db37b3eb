//! The slow tests, which `cargo xtask release nats` runs. Each failure is tested on one and three nodes of both versions.

mod edits;
mod invalid;
mod members;
mod peer;
mod permissions;
mod recovery;
mod servers;
mod streams;

use relaybus_servers::nats::Version;

use crate::contract::Factory;
use crate::kit::Setup;
use crate::{order, positions};

macro_rules! on_every_setup {
    ($($module:ident::$case:ident)*) => {
        on_every_setup!(@ one_node, Setup(Version::Current, 1), $($module::$case)*);
        on_every_setup!(@ three_nodes, Setup(Version::Current, 3), $($module::$case)*);
        on_every_setup!(@ oldest_one_node, Setup(Version::Oldest, 1), $($module::$case)*);
        on_every_setup!(@ oldest_three_nodes, Setup(Version::Oldest, 3), $($module::$case)*);
    };
    (@ $name:ident, $setup:expr, $($module:ident::$case:ident)*) => {
        mod $name {
            use super::*;

            $(#[tokio::test(flavor = "multi_thread")]
            async fn $case() {
                $module::$case($setup).await;
            })*
        }
    };
}

on_every_setup! {
    order::killed_members
    order::lost_pull_response
    positions::new_consumer
    positions::recreated_stream
    positions::restored_database
    positions::removed_messages
    positions::resent_event
    positions::new_time_of_creation
    positions::moved_subject
    members::a_healthy_member_never_catches_up
    members::a_frozen_member_is_replaced
    members::lost_acknowledgements_are_repeated
    members::a_database_outage_outlasts_the_ack_wait
    servers::servers_are_killed_and_leaders_change
    servers::servers_freeze
    streams::a_deleted_consumer_is_recreated
    streams::a_deleted_stream_is_awaited
    streams::a_full_stream_rejects_events_until_it_has_room
    streams::receiving_continues_after_limits_discard_messages
    streams::interest_retention_is_rejected_and_a_work_queue_works
    invalid::an_oversized_event_is_rejected_permanently
    invalid::invalid_messages_are_dead_lettered_with_a_reason
    invalid::a_dead_letter_waits_for_its_stream_and_sheds_headers
    invalid::malformed_headers_do_not_stop_a_destination
}

relaybus_testing::transport_contract! {
    mod contract_on_three_nodes;
    factory = Factory::new(Setup(Version::Current, 3));
}

relaybus_testing::transport_contract! {
    mod contract_on_the_oldest_version;
    factory = Factory::new(Setup(Version::Oldest, 1));
}
