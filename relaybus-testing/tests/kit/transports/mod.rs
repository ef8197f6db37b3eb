//! The transport contract on the in-memory transport, and whether it bites: faults are planted in it,
//! one at a time, and a named case must fail for each, and pass without it.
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

/// Transports that write CloudEvents, as those to real brokers do.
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

/// Runs a case on one thread with a paused clock, which advances only when every task is idle. The
/// load of the machine can then neither hide a fault nor cause a timeout that passes for a catch.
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
    it_is_never_ready: NeverReady => connection::a_transport_that_only_sends_gets_ready;
    it_stays_ready: StaysReady => connection::a_closed_transport_takes_nothing;
    it_sends_when_closed: SendsWhenClosed => connection::a_closed_transport_takes_nothing;

    it_loses_events: LosesEvents => sending::an_event_arrives_whole;
    it_drops_headers: DropsHeaders => sending::an_event_arrives_whole;
    it_forgets_keys: ForgetsKeys => sending::an_event_arrives_whole;
    it_reformats_payloads: ReformatsPayloads => sending::a_payload_arrives_byte_for_byte;
    it_reverses_runs: ReversesRuns => sending::events_of_a_key_arrive_in_order;
    it_tries_for_ever: TriesForEver => sending::what_can_never_be_sent_is_refused_for_good;
    it_goes_on_behind_a_failure: GoesOnBehindAFailure => sending::nothing_overtakes_an_event_that_failed;
    it_confirms_too_much: ConfirmsTooMuch => sending::nothing_overtakes_an_event_that_failed;
    it_blames_neighbours: BlamesNeighbours => sending::a_refused_event_takes_no_neighbour_along;
    it_confirms_without_a_broker: ConfirmsWithoutABroker => sending::a_broker_that_is_away_loses_nothing;
    it_gives_up_without_a_broker: GivesUpWithoutABroker => sending::a_broker_that_is_away_loses_nothing;

    it_reverses_batches: ReversesBatches => receiving::messages_come_in_order;
    it_acknowledges_too_early: AcknowledgesTooEarly => receiving::a_batch_that_cannot_be_stored_comes_again;
    it_buries_what_failed: BuriesWhatFailed => receiving::a_batch_that_cannot_be_stored_comes_again;
    it_skips_what_waits: AcknowledgesTooEarly => receiving::nothing_overtakes_a_batch_that_waits;
    it_loses_what_it_held: AcknowledgesTooEarly => receiving::what_was_not_stored_comes_to_the_next_of_its_group;
    it_stops_at_a_refusal: StopsAtARefusal => receiving::what_can_never_be_stored_is_a_dead_letter;
    it_drops_the_dead: DropsTheDead => receiving::what_can_never_be_stored_is_a_dead_letter;
    it_hides_invalid_messages: HidesInvalidMessages => receiving::a_message_that_is_no_event_is_a_dead_letter;
    it_has_no_groups: HasNoGroups => receiving::a_group_shares_its_messages;
    it_has_one_group: HasOneGroup => receiving::each_group_gets_every_message;
    it_names_another_destination: NamesAnotherDestination =>
        receiving::a_subscription_may_have_several_destinations;
}
