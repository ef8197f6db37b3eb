//! The old and the new code of each change, and its documented deployment and rollback.

use relaybus::admin::{Action, HandlerId, PauseTarget};
use relaybus::bus::RelayBusBuilder;
use relaybus::store::AnyStore;
use relaybus::{
    Backfill, Envelope, Event, EventBatch, Handler, Result, Route, State, catalog, consumer,
    handlers,
};
use serde::{Deserialize, Serialize};

use super::services::Part::{Publisher, Receiver, Route as Relay, Worker};
use super::services::Version::{New, Old};
use super::services::{CUT_OVER, Journal, Order, Part, Version};
use Step::{Act, Drain, Replace, Roll};

type Builder = RelayBusBuilder<AnyStore>;

pub(super) const LEDGER: &str = "ledger";
const MAIL: &str = "ledger.mail";
const RENAMED: &str = "shop.ledger";

pub(super) struct Row {
    /// Builds the event that the upgraded publisher publishes for an order. The old version publishes [`Placed`].
    pub(super) event: fn(Order) -> EventBatch,
    /// Adds the old and the new handlers, which are the same in the worker and in the receiver.
    pub(super) handlers: [fn(Builder, &Journal) -> Builder; 2],
    /// Adds the new route's events. The old route has [`Placed`].
    pub(super) route: fn(Route) -> Route,
    pub(super) steps: &'static [Step],
    /// The names of the tasks that the new handlers must record in the journal for each event.
    pub(super) duties: &'static [&'static str],
    /// Whether the change moves work to another handler id. An undocumented deployment order may then handle events twice.
    pub(super) may_repeat: bool,
}

#[derive(Clone, Copy)]
pub(super) enum Step {
    /// Starts a version beside the running one, and then stops the previous one.
    Roll(Part, Version),
    /// Stops the running version, and then starts this one.
    Replace(Part, Version),
    Act(fn() -> Action),
    /// Waits until the handlers have recorded these tasks for every event.
    Drain(&'static [&'static str]),
}

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1", key = order.key)]
pub(super) struct Placed {
    order: Order,
    euros: u64,
    payment: Payment,
}

#[derive(Serialize, Deserialize)]
enum Payment {
    Card,
}

impl From<Order> for Placed {
    fn from(order: Order) -> Self {
        let (euros, payment) = (order.euros(), Payment::Card);
        Self {
            order,
            euros,
            payment,
        }
    }
}

fn one(event: impl Event) -> EventBatch {
    EventBatch::from_iter([event])
}

/// A handler that records each order and its amount in cents in the journal, under the task name `duty`.
fn handler<E: Event>(
    id: &str,
    duty: &'static str,
    journal: &Journal,
    read: fn(E) -> (Order, u64),
) -> Handler {
    let journal = journal.clone();
    Handler::new(id, move |event: Envelope<E>, _| {
        let (order, cents) = read(event.payload);
        std::future::ready(journal.record(&[duty], &order, cents))
    })
}

fn read(event: Placed) -> (Order, u64) {
    (event.order, event.euros * 100)
}

fn ledger(bus: Builder, journal: &Journal) -> Builder {
    bus.handler(handler(LEDGER, LEDGER, journal, read))
}

/// The defaults for a test case. Consumers are upgraded before publishers, and rolled back after them.
const UNCHANGED: Row = Row {
    event: |order| one(Placed::from(order)),
    handlers: [ledger, ledger],
    route: Route::event::<Placed>,
    steps: &[
        Roll(Receiver, New),
        Roll(Relay, New),
        Roll(Worker, New),
        Roll(Publisher, New),
        Roll(Publisher, Old),
        Drain(&[LEDGER]),
        Roll(Worker, Old),
        Roll(Relay, Old),
        Drain(&[LEDGER]),
        Roll(Receiver, Old),
        Drain(&[LEDGER]),
    ],
    duties: &[LEDGER],
    may_repeat: false,
};

/// Builds the test case that replaces [`Placed`] with `$event`, which converts from an order and has the fields `order`
/// and `euros`.
macro_rules! replaced_by {
    ($event:ty) => {
        Row {
            event: |order| one(<$event>::from(order)),
            handlers: [ledger, |bus, journal| {
                bus.handler(handler(LEDGER, LEDGER, journal, |event: $event| {
                    (event.order, event.euros * 100)
                }))
            }],
            route: Route::event::<$event>,
            ..UNCHANGED
        }
    };
}

/// Declares a successor of [`Placed`] whose third field has this name, type and value.
macro_rules! successor {
    ($(#[$attribute:meta])* $name:ident { $(#[$option:meta])* $field:ident: $type:ty = $value:expr }) => {
        #[derive(Event, Serialize, Deserialize)]
        $(#[$attribute])*
        struct $name {
            order: Order,
            euros: u64,
            $(#[$option])*
            $field: $type,
        }

        impl From<Order> for $name {
            fn from(order: Order) -> Self {
                Self { euros: order.euros(), order, $field: $value }
            }
        }
    };
}

pub(super) fn add_a_field() -> Row {
    #[derive(Event, Serialize, Deserialize)]
    #[event("order.placed.v1", key = order.key)]
    struct WithNote {
        order: Order,
        euros: u64,
        payment: Payment,
        #[serde(default)]
        note: String,
    }
    impl From<Order> for WithNote {
        fn from(order: Order) -> Self {
            let (euros, payment, note) = (order.euros(), Payment::Card, "gift".to_owned());
            Self {
                order,
                euros,
                payment,
                note,
            }
        }
    }
    Row {
        // This change is safe in any deployment order, so test the riskiest: the publisher first.
        steps: &[
            Roll(Publisher, New),
            Roll(Worker, New),
            Roll(Relay, New),
            Roll(Receiver, New),
            Roll(Receiver, Old),
            Roll(Worker, Old),
            Drain(&[LEDGER]),
        ],
        ..replaced_by!(WithNote)
    }
}

pub(super) fn add_a_variant() -> Row {
    #[derive(Serialize, Deserialize)]
    enum Payment {
        Card,
        Voucher,
    }
    successor! {
        #[event("order.placed.v1", key = order.key)]
        WithVouchers { payment: Payment = Payment::Voucher }
    }
    replaced_by!(WithVouchers)
}

pub(super) fn change_the_shape() -> Row {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Versions {
        Now {
            order: Order,
            euros: u64,
            payments: Vec<Payment>,
        },
        Before {
            order: Order,
            euros: u64,
            payment: Payment,
        },
    }
    successor! {
        #[event("order.placed.v1", key = order.key)]
        #[serde(from = "Versions")]
        Reshaped { payments: Vec<Payment> = vec![Payment::Card] }
    }
    impl From<Versions> for Reshaped {
        fn from(stored: Versions) -> Self {
            match stored {
                Versions::Now {
                    order,
                    euros,
                    payments,
                } => Self {
                    order,
                    euros,
                    payments,
                },
                Versions::Before {
                    order,
                    euros,
                    payment,
                } => Self {
                    order,
                    euros,
                    payments: vec![payment],
                },
            }
        }
    }
    replaced_by!(Reshaped)
}

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v2", key = order.key)]
struct InCents {
    order: Order,
    cents: u64,
}

#[catalog]
enum Amounts {
    Euros(Placed),
    Cents(InCents),
}

#[consumer(Amounts, id = "ledger")]
async fn both_amounts(event: Amounts, journal: State<Journal>) -> Result {
    let (order, cents) = match event {
        Amounts::Euros(event) => read(event),
        Amounts::Cents(event) => (event.order, event.cents),
    };
    journal.record(&[LEDGER], &order, cents)
}

pub(super) fn change_the_meaning() -> Row {
    Row {
        event: |order| {
            one(InCents {
                cents: order.euros() * 100,
                order,
            })
        },
        handlers: [ledger, |bus, _| bus.handlers(handlers![both_amounts])],
        route: |route| route.event::<Placed>().event::<InCents>(),
        ..UNCHANGED
    }
}

pub(super) fn rename_the_version() -> Row {
    successor! {
        #[event("order.placed.v2", formerly = "order.placed.v1", key = order.key)]
        Second { payment: Payment = Payment::Card }
    }
    replaced_by!(Second)
}

pub(super) fn rename_the_type() -> Row {
    successor! {
        #[event("purchase.made.v1", formerly = "order.placed.v1", key = order.key)]
        Purchase { payment: Payment = Payment::Card }
    }
    replaced_by!(Purchase)
}

#[consumer(Placed, id = "ledger")]
async fn moved(event: Placed, journal: State<Journal>) -> Result {
    journal.record(&[LEDGER], &event.order, event.euros * 100)
}

pub(super) fn move_a_handler() -> Row {
    Row {
        handlers: [ledger, |bus, _| bus.handlers(handlers![moved])],
        steps: &[
            Roll(Worker, New),
            Roll(Receiver, New),
            Roll(Worker, Old),
            Drain(&[LEDGER]),
        ],
        ..UNCHANGED
    }
}

fn id(handler: &str) -> HandlerId {
    HandlerId::new(handler).unwrap()
}

fn whole(handler: &str) -> PauseTarget {
    PauseTarget {
        handler: id(handler),
        key: None,
    }
}

fn remove_mail() -> Action {
    Action::Unsubscribe {
        handler: id(MAIL),
        event_type: None,
        discard: true,
    }
}

pub(super) fn rename_a_handler() -> Row {
    Row {
        handlers: [ledger, |bus, journal| {
            bus.handler(handler(RENAMED, LEDGER, journal, read))
        }],
        steps: &[
            Act(|| Action::Pause(whole(RENAMED))),
            Replace(Worker, New),
            Replace(Receiver, New),
            Act(|| Action::HandOver {
                from: id(LEDGER),
                to: id(RENAMED),
            }),
            Act(|| Action::Resume(whole(RENAMED))),
            Act(|| Action::Pause(whole(LEDGER))),
            Replace(Worker, Old),
            Replace(Receiver, Old),
            Act(|| Action::HandOver {
                from: id(RENAMED),
                to: id(LEDGER),
            }),
            Act(|| Action::Resume(whole(LEDGER))),
            Drain(&[LEDGER]),
        ],
        may_repeat: true,
        ..UNCHANGED
    }
}

/// A handler that records the tasks `duties[0]` for events before `CUT_OVER`, and `duties[1]` for the others.
fn by_time(id: &str, journal: &Journal, duties: [&'static [&'static str]; 2]) -> Handler {
    let journal = journal.clone();
    Handler::new(id, move |event: Envelope<Placed>, _| {
        let duties = duties[usize::from(event.occurred_at >= CUT_OVER)];
        let (order, cents) = read(event.payload);
        std::future::ready(journal.record(duties, &order, cents))
    })
}

/// Splits one handler into two for events from `CUT_OVER` on. Only the upgraded publisher publishes such events.
pub(super) fn split_a_handler() -> Row {
    Row {
        handlers: [
            |bus, journal| bus.handler(by_time(LEDGER, journal, [&[LEDGER, MAIL]; 2])),
            |bus, journal| {
                bus.handler(by_time(LEDGER, journal, [&[LEDGER, MAIL], &[LEDGER]]))
                    .handler(by_time(MAIL, journal, [&[], &[MAIL]]).backfill(Backfill::All))
            },
        ],
        steps: &[
            Act(|| Action::Pause(whole(MAIL))),
            Roll(Worker, New),
            Roll(Worker, Old),
            Act(remove_mail),
            Roll(Worker, New),
            Roll(Receiver, New),
            Roll(Publisher, New),
            Drain(&[LEDGER]),
            Act(|| Action::Resume(whole(MAIL))),
            Drain(&[LEDGER, MAIL]),
        ],
        duties: &[LEDGER, MAIL],
        may_repeat: true,
        ..UNCHANGED
    }
}

pub(super) fn remove_a_handler() -> Row {
    Row {
        handlers: [
            |bus, journal| ledger(bus, journal).handler(handler(MAIL, MAIL, journal, read)),
            ledger,
        ],
        steps: &[
            Roll(Worker, New),
            Roll(Worker, Old),
            Drain(&[LEDGER, MAIL]),
            Roll(Worker, New),
            Roll(Receiver, New),
            Act(remove_mail),
            Drain(&[LEDGER]),
        ],
        ..UNCHANGED
    }
}
