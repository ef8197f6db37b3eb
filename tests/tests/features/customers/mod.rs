//! A service with many customers throttles, inspects and erases each of them, and reacts to their dead letters.

pub(crate) mod announcements;
pub(crate) mod dead_letters;
pub(crate) mod erasing_handlers;
pub(crate) mod erasure;
pub(crate) mod erasure_debts;
pub(crate) mod erasure_stress;
pub(crate) mod erasure_work;
pub(crate) mod give_up;
pub(crate) mod key_rate;

use relaybus::admin::{Action, ActionRecord, Actor};
use relaybus::event::OrderingKey;
use relaybus::store::{AnyStore, EventStore};
use relaybus::{DispatcherOptions, Event, RelayBus};
use relaybus_servers::memory::capped_argument;
use relaybus_tests::database::{StoreOptions, TestDatabase, open};
use serde::{Deserialize, Serialize};

const OPTIONS: StoreOptions = StoreOptions {
    timers: true,
    history: true,
    ..StoreOptions::SMALL_POOL
};

#[derive(Event, Debug, Serialize, Deserialize)]
#[event("hook.due.v1", key = customer)]
struct HookDue {
    customer: String,
    text: String,
}

fn hook(customer: &str, text: impl ToString) -> HookDue {
    HookDue {
        customer: customer.to_owned(),
        text: text.to_string(),
    }
}

#[derive(Event, Debug, Serialize, Deserialize)]
#[event("reminder.v1", key = customer)]
struct Reminder {
    customer: String,
    text: String,
}

fn reminder(customer: &str, text: &str) -> Reminder {
    Reminder {
        customer: customer.to_owned(),
        text: text.to_owned(),
    }
}

/// Lets a worker notice pauses and timers soon.
fn quick() -> DispatcherOptions {
    DispatcherOptions::default().poll_interval("100ms")
}

fn key(customer: &str) -> OrderingKey {
    OrderingKey::new(customer).unwrap()
}

async fn store(database: &TestDatabase) -> AnyStore {
    let store: AnyStore = database.open_with(OPTIONS).await;
    store.setup().await.unwrap();
    store
}

/// The argument with which this test runs again in a process of its own.
fn argument(database: &TestDatabase, extra: impl ToString) -> String {
    [database.name(), database.address(), &extra.to_string()].join(" ")
}

/// In such a process, the store of the test that started it, and the extra argument.
async fn parents_store() -> Option<(AnyStore, String)> {
    let argument: String = capped_argument()?;
    let words: Vec<&str> = argument.splitn(3, ' ').collect();
    Some((
        open(words[1], words[0], OPTIONS).await.unwrap(),
        words[2].to_owned(),
    ))
}

async fn act(bus: &RelayBus, action: Action) -> ActionRecord {
    try_act(bus, action).await.unwrap()
}

async fn try_act(bus: &RelayBus, action: Action) -> relaybus::Result<ActionRecord> {
    let plan = bus.admin().plan(action).await?;
    bus.admin().act(plan, &Actor::new("maria"), "").await
}
