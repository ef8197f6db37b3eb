//! The list of all transport contract tests, and the macros that use it.

/// Invokes `$callback!` with the list of all transport contract tests, in the form
/// `{ $argument.. } module { case case .. } ..`.
///
/// This macro holds the only list of the transport contract tests. [`transport_contract!`](crate::transport_contract)
/// generates tests from it, and other tools can use it too.
#[macro_export]
macro_rules! transport_cases {
    ($callback:path, { $($argument:tt)* }) => {
        $callback! {
            { $($argument)* }
            connection {
                a_transport_that_only_sends_gets_ready
                connecting_twice_changes_nothing
                a_closed_transport_takes_nothing
                closing_twice_is_fine
            }
            sending {
                an_event_arrives_whole
                a_payload_arrives_byte_for_byte
                events_of_a_key_arrive_in_order
                what_can_never_be_sent_is_refused_for_good
                nothing_overtakes_an_event_that_failed
                a_refused_event_takes_no_neighbour_along
                a_broker_that_is_away_loses_nothing
            }
            receiving {
                messages_come_in_order
                a_batch_that_cannot_be_stored_comes_again
                nothing_overtakes_a_batch_that_waits
                what_can_never_be_stored_is_a_dead_letter
                a_message_that_is_no_event_is_a_dead_letter
                what_was_not_stored_comes_to_the_next_of_its_group
                a_group_shares_its_messages
                each_group_gets_every_message
                a_subscription_may_have_several_destinations
            }
        }
    };
}

/// Generates the contract test suite for a transport: one test per case, in a module with the name that you give.
///
/// ```text
/// relaybus_testing::transport_contract! {
///     mod kafka;
///     factory = KafkaFactory::default();
/// }
/// ```
///
/// The factory expression is evaluated once for each test. The tests are named `<module>::<subject>::<case>`.
#[macro_export]
macro_rules! transport_contract {
    (mod $name:ident; factory = $factory:expr $(;)?) => {
        mod $name {
            #[allow(
                unused_imports,
                reason = "the factory expression may need nothing of its surroundings"
            )]
            use super::*;

            fn factory() -> impl $crate::transport_suite::TransportFactory {
                $factory
            }

            $crate::transport_cases!($crate::__transport_tests, {});
        }
    };
}

/// Not public API. Used by [`transport_contract!`](crate::transport_contract).
#[doc(hidden)]
#[macro_export]
macro_rules! __transport_tests {
    ({} $($module:ident { $($case:ident)* })*) => {
        $(mod $module {
            $(#[test]
            fn $case() {
                $crate::transport_suite::run(
                    concat!(stringify!($module), "::", stringify!($case)),
                    super::factory(),
                    $crate::transport_suite::$module::$case,
                );
            })*
        })*
    };
}
