//! A service written for release 0.5.0. It uses the macro syntax and the arguments that this release added.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use relaybus::recurring::{CatchUp, Recurring, cron};
use relaybus::{
    Envelope, Event, MemoryStore, RelayBus, Result, State, catalog, consumer, handlers,
};
use relaybus_testing::FakeClock;
use relaybus_testing::simulation::{FaultKind, Run, Simulation};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize, JsonSchema)]
#[event("fifth.due.v1")]
struct Due {}

#[derive(Event, Serialize, Deserialize, JsonSchema)]
#[event("fifth.sent.v1")]
struct Sent {}

#[catalog(schema)]
enum Reminders {
    Due(Due),
    Sent(Sent),
}

trait Mailer: Send + Sync {
    fn send(&self, id: &str);
}

/// The ids of the events that `remind` has handled.
type Log = Mutex<Vec<String>>;

impl Mailer for Log {
    fn send(&self, id: &str) {
        self.lock().unwrap().push(id.to_owned());
    }
}

#[consumer(Due, id = "fifth.remind")]
async fn remind(event: &Envelope<Due>, mailer: State<dyn Mailer>) {
    mailer.send(event.id.as_str());
}

relaybus::module! {
    name: reminders,
    consumes: [#[cfg(false)] Missing, Reminders::{Due, #[cfg(false)] Sent}],
    produces: [#[cfg(false)] Missing],
    handlers: [#[cfg(false)] missing, #[cfg(true)] remind],
}

#[tokio::test]
async fn a_step_with_a_start_reaches_a_handler_that_takes_a_trait_object() -> Result {
    let log: Arc<Log> = Arc::default();
    let clock = FakeClock::new("2027-01-01T00:00:00Z");
    let quarterly = Recurring::new("quarterly", cron!("5/15 * * * *", "UTC"), |_| Due {});
    let bus = RelayBus::builder(MemoryStore::new())
        .clock(clock.clone())
        .recurring(quarterly.catch_up(CatchUp::All))
        .module::<reminders>()
        .provide_shared::<dyn Mailer>(log.clone())
        .build()?;
    clock.set("2027-01-01T00:30:00Z");
    bus.drain().await?;
    assert_eq!(
        *log.lock().unwrap(),
        [
            "recurring:quarterly:2027-01-01T00:05:00Z",
            "recurring:quarterly:2027-01-01T00:20:00Z"
        ]
    );
    Ok(())
}

/// A mail that is marked before it is sent.
struct Marked {
    run: Run,
    is_marked: AtomicBool,
    is_sent: AtomicBool,
}

/// Only the error handling removes the mark, so an abandoned call loses the mail.
#[consumer(Due, id = "fifth.mark")]
async fn mark(mail: State<Marked>) -> Result {
    if !mail.is_marked.swap(true, Ordering::SeqCst) {
        let response: Result = mail.run.fault_point();
        response.inspect_err(|_| mail.is_marked.store(false, Ordering::SeqCst))?;
        mail.is_sent.store(true, Ordering::SeqCst);
    }
    Ok(())
}

#[tokio::test]
async fn a_simulation_abandons_a_handler_from_a_conditional_list() {
    let scenario = async |run: &Run| {
        let mail: Arc<Marked> = Arc::new(Marked {
            run: run.clone(),
            is_marked: AtomicBool::new(false),
            is_sent: AtomicBool::new(false),
        });
        let builder = RelayBus::builder(MemoryStore::new())
            .handlers(handlers![
                #[cfg(false)]
                missing,
                #[cfg(true)]
                mark
            ])
            .provide_shared(mail.clone());
        let bus = run.attach(builder).build()?;
        bus.publish_detached(Due {}).await?;
        run.drain(&bus).await?;
        Ok(mail.is_sent.load(Ordering::SeqCst))
    };
    let simulation = Simulation::new().random_runs(0);
    let failure = simulation.check(scenario).await.unwrap_err();
    assert!(
        matches!(failure.faults(), [(FaultKind::Abandon, _)]),
        "{failure}"
    );
}

/// The macro declares a test. Inside a function, that test is compiled but not run.
#[allow(
    dead_code,
    unnameable_test_items,
    reason = "only the expansion is checked"
)]
fn strict_snapshots() {
    relaybus_testing::catalog_snapshots! { strict, Reminders => "schemas/reminders.json" }
}
