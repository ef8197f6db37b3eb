//! The transport contract on the in-memory transport, and mutation tests of that contract. A named
//! contract case must fail with each planted fault and pass without it.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "a case is run on a thread of its own, where its panic is its answer"
)]

mod codec_contract;
mod mutant;
mod table;

use std::time::Duration;

use relaybus::codec::{CloudEvents, Message};
use relaybus_testing::{
    InMemoryBroker, InMemoryTransport, TransportFactory, transport_contract, transport_suite,
};

use mutant::{Fault, Mutants};

/// Creates in-memory transports that encode events as CloudEvents, like the real transports.
#[derive(Default)]
struct Memory {
    broker: InMemoryBroker,
    takes_runs: bool,
}

impl Memory {
    fn in_runs() -> Self {
        Self {
            takes_runs: true,
            ..Self::default()
        }
    }
}

impl TransportFactory for Memory {
    type Transport = InMemoryTransport;

    async fn create(&self, group: &str) -> InMemoryTransport {
        let transport = self.broker.transport("memory", group);
        let transport = transport.with_codec(CloudEvents::Binary);
        if self.takes_runs {
            transport.with_runs()
        } else {
            transport
        }
    }

    async fn destination(&self, name: &str) -> String {
        name.to_owned()
    }

    async fn put(&self, destination: &str, message: Message<'_>) {
        self.broker.put(destination, message);
    }

    async fn dead_letters(&self, destination: &str, _group: &str) -> Vec<Vec<u8>> {
        let dead = self.broker.dead_letters(destination).into_iter();
        dead.map(|message| message.body.unwrap_or_default().into_owned())
            .collect()
    }

    async fn stop_broker(&self) {
        self.broker.set_away(true);
    }

    async fn start_broker(&self) {
        self.broker.set_away(false);
    }

    fn patience(&self) -> Duration {
        Duration::from_secs(20)
    }
}

transport_contract! {
    mod one_by_one;
    factory = Memory::default();
}

transport_contract! {
    mod in_runs;
    factory = Memory::in_runs();
}

/// Runs a case on one thread with a paused clock, which advances only when every task is idle. Machine load
/// can then neither hide a fault nor cause a timeout that is mistaken for detecting it.
fn run_in_virtual_time(fault: Fault, case: impl AsyncFnOnce(&Mutants)) {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let factory = Mutants::new(fault);
        let limited = tokio::time::timeout(transport_suite::CASE_LIMIT, case(&factory));
        limited.await.unwrap();
    });
}

/// One test for each planted fault: `name: Fault => the case that catches it`.
macro_rules! planted_faults {
    ($($name:ident: $fault:ident => $module:ident::$case:ident;)*) => {
        $(#[test]
        fn $name() {
            const CASE: &str = concat!(stringify!($module), "::", stringify!($case));
            let case = transport_suite::$module::$case::<Mutants>;
            run_in_virtual_time(Fault::None, case);
            let caught = std::thread::spawn(move || run_in_virtual_time(Fault::$fault, case)).join();
            assert!(caught.is_err(), "`{CASE}` passes with {:?} planted", Fault::$fault);
        })*
    };
}

planted_faults! {
    catches_a_transport_that_is_never_ready:
        NeverReady => connection::a_transport_that_only_sends_gets_ready;
    catches_a_transport_that_stays_ready_after_closing:
        StaysReady => connection::a_closed_transport_takes_nothing;
    catches_a_transport_that_sends_when_closed:
        SendsWhenClosed => connection::a_closed_transport_takes_nothing;

    catches_a_transport_that_loses_events:
        LosesEvents => sending::an_event_arrives_whole;
    catches_a_transport_that_drops_headers:
        DropsHeaders => sending::an_event_arrives_whole;
    catches_a_transport_that_forgets_keys:
        ForgetsKeys => sending::an_event_arrives_whole;
    catches_a_transport_that_reformats_payloads:
        ReformatsPayloads => sending::a_payload_arrives_byte_for_byte;
    catches_a_transport_that_reverses_runs:
        ReversesRuns => sending::events_of_a_key_arrive_in_order;
    catches_a_transport_that_retries_permanent_errors:
        TriesForEver => sending::what_can_never_be_sent_is_refused_for_good;
    catches_a_transport_that_keeps_sending_after_a_failed_event:
        GoesOnBehindAFailure => sending::nothing_overtakes_an_event_that_failed;
    catches_a_transport_that_confirms_unsent_events:
        ConfirmsTooMuch => sending::nothing_overtakes_an_event_that_failed;
    catches_a_transport_that_fails_other_events_with_a_rejected_one:
        BlamesNeighbours => sending::a_refused_event_takes_no_neighbour_along;
    catches_a_transport_that_confirms_without_a_broker:
        ConfirmsWithoutABroker => sending::a_broker_that_is_away_loses_nothing;
    catches_a_transport_that_gives_up_without_a_broker:
        GivesUpWithoutABroker => sending::a_broker_that_is_away_loses_nothing;

    catches_a_transport_that_reverses_batches:
        ReversesBatches => receiving::messages_come_in_order;
    catches_a_transport_that_acknowledges_too_early:
        AcknowledgesTooEarly => receiving::a_batch_that_cannot_be_stored_comes_again;
    catches_a_transport_that_dead_letters_on_a_store_failure:
        DeadLettersWhatFailed => receiving::a_batch_that_cannot_be_stored_comes_again;
    catches_a_transport_that_skips_a_waiting_batch:
        AcknowledgesTooEarly => receiving::nothing_overtakes_a_batch_that_waits;
    catches_a_transport_that_loses_unstored_messages:
        AcknowledgesTooEarly => receiving::what_was_not_stored_comes_to_the_next_of_its_group;
    catches_a_transport_that_stops_at_a_rejected_message:
        StopsAtARefusal => receiving::what_can_never_be_stored_is_a_dead_letter;
    catches_a_transport_that_drops_dead_letters:
        DropsTheDead => receiving::what_can_never_be_stored_is_a_dead_letter;
    catches_a_transport_that_hides_invalid_messages:
        HidesInvalidMessages => receiving::a_message_that_is_no_event_is_a_dead_letter;
    catches_a_transport_that_ignores_consumer_groups:
        HasNoGroups => receiving::a_group_shares_its_messages;
    catches_a_transport_that_merges_consumer_groups:
        HasOneGroup => receiving::each_group_gets_every_message;
    catches_a_transport_that_reports_the_wrong_destination:
        NamesAnotherDestination => receiving::a_subscription_may_have_several_destinations;
}
