//! How the simulation treats handlers that crash, or that postpone a delivery until the clock advances.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "tests, whose helpers fail by panicking and whose fakes spawn tasks"
)]

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::clock::{Clock, Timestamp};
use relaybus::{Envelope, Error, Event, Handler, MemoryStore, RelayBus, Result};
use relaybus_testing::FakeClock;
use relaybus_testing::simulation::{Failure, FaultKind, Run, Simulation};

const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("mail.requested.v1")]
struct Requested {}

struct World {
    run: Run,
    clock: FakeClock,
    is_marked: AtomicBool,
    is_sent: Mutex<bool>,
    calls: AtomicUsize,
}

impl World {
    /// Simulates an idempotent mail provider. Holds a mutex while the simulation may inject a fault.
    fn send(&self) -> Result {
        let mut is_sent = self.is_sent.lock().unwrap();
        self.run.fault_point()?;
        *is_sent = true;
        self.run.fault_point()
    }

    async fn send_from(self: Arc<Self>, another_task: bool) -> Result {
        if another_task {
            return tokio::spawn(async move { self.send() }).await.unwrap();
        }
        self.send()
    }
}

/// Drains a simulated bus `drains` times, an hour apart. Checks that `handler` sends no mail until the last
/// drain.
async fn check<F: Future<Output = Result> + Send + 'static>(
    simulation: Simulation,
    drains: usize,
    handler: impl Fn(Arc<World>) -> F + Copy + Send + Sync + 'static,
) -> Result<u64, Failure> {
    let scenario = async |run: &Run| {
        let world = Arc::new(World {
            run: run.clone(),
            clock: FakeClock::new(Timestamp::EPOCH),
            is_marked: AtomicBool::default(),
            is_sent: Mutex::default(),
            calls: AtomicUsize::default(),
        });
        let shared = world.clone();
        let mail = Handler::new("mail", move |_: Envelope<Requested>, _| {
            handler(shared.clone())
        });
        let builder = RelayBus::builder(MemoryStore::new()).clock(world.clock.clone());
        let bus = run.attach(builder.handler(mail)).build()?;
        bus.publish_detached(Requested {}).await?;
        for drain in 1..=drains {
            run.drain(&bus).await?;
            assert_eq!(*world.is_sent.lock().unwrap(), drain == drains);
            world.clock.advance(HOUR).await;
        }
        Ok(())
    };
    simulation.random_runs(10).check(scenario).await
}

#[tokio::test]
async fn the_simulation_catches_a_handler_that_cleans_up_after_errors_but_not_after_crashes() {
    for another_task in [false, true] {
        let handler = move |world: Arc<World>| async move {
            if world.is_marked.swap(true, SeqCst) {
                return Ok(());
            }
            let sent = world.clone().send_from(another_task).await;
            sent.inspect_err(|_| world.is_marked.store(false, SeqCst))
        };
        let failure = check(Simulation::new(), 1, handler).await.unwrap_err();
        assert!(
            matches!(failure.faults(), [(FaultKind::Abandon, _)]),
            "{failure}"
        );
        let again = check(Simulation::new().seed(failure.seed().unwrap()), 1, handler).await;
        assert_eq!(again.unwrap_err().to_string(), failure.to_string());
    }
}

#[tokio::test]
async fn a_simulated_handler_crash_neither_poisons_a_mutex_nor_ends_another_task() {
    for another_task in [false, true] {
        let runs = check(Simulation::new(), 1, move |world| {
            world.send_from(another_task)
        });
        assert_eq!(runs.await.unwrap(), 2 + 4 + 10);
    }
}

#[tokio::test]
async fn the_simulation_lets_a_handler_postpone_or_dead_letter_after_a_crashed_attempt() {
    for wait in [
        || Error::postponed(HOUR),
        || Error::non_retryable("the outcome is unknown"),
    ] {
        let handler = move |world: Arc<World>| async move {
            if world.is_marked.swap(true, SeqCst) {
                return Err(wait());
            }
            let sent = world.send();
            world.is_marked.store(false, SeqCst);
            sent
        };
        check(Simulation::new(), 1, handler).await.unwrap();
    }
}

#[tokio::test]
async fn a_simulated_drain_returns_when_a_handler_keeps_postponing_until_the_clock_advances() {
    let handler = |world: Arc<World>| async move {
        if world.clock.now() == Timestamp::EPOCH || world.calls.fetch_add(1, SeqCst) < 15 {
            return Err(Error::postponed(HOUR));
        }
        world.send()
    };
    let runs = check(Simulation::new(), 2, handler).await.unwrap();
    assert!(runs < 70, "{runs}");
    let failure = check(Simulation::new(), 1, handler).await.unwrap_err();
    assert!(
        failure.to_string().contains("advance the clock"),
        "{failure}"
    );
}

#[tokio::test]
async fn a_simulated_drain_retries_a_postponed_delivery_while_another_waits_for_the_clock() {
    let scenario = async |run: &Run| {
        let (clock, polls) = (
            FakeClock::new(Timestamp::EPOCH),
            Arc::new(AtomicUsize::new(0)),
        );
        let (time, counted) = (clock.clone(), polls.clone());
        let mail = Handler::new("mail", move |event: Envelope<Requested>, _| {
            let waits = match event.id.as_str() {
                "polls" => counted.fetch_add(1, SeqCst) < 3,
                _ => time.now() == Timestamp::EPOCH,
            };
            async move {
                if waits {
                    Err(Error::postponed(HOUR))
                } else {
                    Ok(())
                }
            }
        });
        let builder = RelayBus::builder(MemoryStore::new()).clock(clock.clone());
        let bus = run.attach(builder.handler(mail)).build()?;
        for id in ["waits", "polls"] {
            bus.publish_detached(Requested {}).id(id).await?;
        }
        run.drain(&bus).await?;
        assert!(polls.load(SeqCst) > 3);
        clock.advance(HOUR).await;
        Ok(run.drain(&bus).await?)
    };
    Simulation::new()
        .random_runs(5)
        .check(scenario)
        .await
        .unwrap();
}

#[tokio::test]
async fn a_simulation_ends_soon_although_events_always_fail_or_cannot_be_decoded() {
    #[derive(Event, serde::Serialize, serde::Deserialize)]
    #[event("mail.requested.v1")]
    struct Addressed {
        to: String,
    }
    let scenario = async |run: &Run| {
        let calls = Arc::new(AtomicUsize::default());
        let counted = calls.clone();
        let fails = Handler::new("fails", move |_: Envelope<Requested>, _| {
            counted.fetch_add(1, SeqCst);
            std::future::ready(Err::<(), _>("the mail server is down"))
        });
        let misreads = Handler::new("misreads", async |_: Envelope<Addressed>, _| {});
        let builder = RelayBus::builder(MemoryStore::new());
        let bus = run
            .attach(builder.handler(fails).handler(misreads))
            .build()?;
        bus.publish_detached(Requested {}).await?;
        run.drain(&bus).await?;
        assert_eq!((calls.load(SeqCst), bus.statistics().await?.dead), (10, 2));
        Ok(())
    };
    Simulation::new()
        .random_runs(0)
        .check(scenario)
        .await
        .unwrap();
}
