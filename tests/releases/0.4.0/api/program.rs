//! A service written for release 0.4.0. It uses the macros and macro arguments that this release added.

use std::sync::{Arc, Mutex};

use relaybus::catalog::HandlerResult;
use relaybus::recurring::{CatchUp, Recurring, cron};
use relaybus::{
    Envelope, Event, HandlerContext, MemoryStore, RelayBus, Result, State, catalog, consumer,
    consumers, handlers,
};
use relaybus_testing::FakeClock;
use relaybus_testing::simulation::{Run, Simulation};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("fourth.due.v1")]
struct Due {}

#[catalog]
enum Reports {
    Due(Due),
}

/// The ids of the events that `write` has handled.
type Log = Mutex<Vec<String>>;

#[consumer(
    Due,
    id = "fourth.write",
    global_concurrency = 3,
    global_rate = "100/m"
)]
async fn write(event: &Envelope<Due>, log: State<Log>) {
    log.lock().unwrap().push(event.id.to_string());
}

struct Archive;

#[consumers(Reports, global_concurrency = 1, global_rate = "5/10s")]
impl ReportsHandlers for Archive {
    async fn on_due(&self, _: &Envelope<Due>, _: &HandlerContext) -> HandlerResult {
        Ok(())
    }
}

#[tokio::test]
async fn a_schedule_publishes_its_missed_ticks_under_stable_ids() -> Result {
    let log: Arc<Log> = Arc::default();
    let clock = FakeClock::new("2027-01-01T00:00:00Z");
    let nightly = Recurring::new("nightly", cron!("30 2 * * *", "Europe/Berlin"), |_| Due {});
    let bus = RelayBus::builder(MemoryStore::new())
        .clock(clock.clone())
        .recurring(nightly.catch_up(CatchUp::All))
        .handlers(handlers![write, Archive])
        .provide_shared(log.clone())
        .provide(Archive)
        .build()?;
    clock.set("2027-01-02T12:00:00Z");
    assert_eq!(bus.drain().await?, 4);
    assert_eq!(
        *log.lock().unwrap(),
        [
            "recurring:nightly:2027-01-01T01:30:00Z",
            "recurring:nightly:2027-01-02T01:30:00Z"
        ]
    );
    Ok(())
}

#[tokio::test]
async fn a_simulation_names_a_handler_that_is_not_idempotent() {
    let scenario = async |run: &Run| {
        let log: Arc<Log> = Arc::default();
        let builder = RelayBus::builder(MemoryStore::new())
            .handlers(handlers![write])
            .provide_shared(log.clone());
        let bus = run.attach(builder).build()?;
        bus.publish_detached(Due {}).await?;
        run.drain(&bus).await?;
        Ok(log.lock().unwrap().len())
    };
    let failure = Simulation::new().check(scenario).await.unwrap_err();
    assert!(failure.to_string().contains("fourth.write"), "{failure}");
}
