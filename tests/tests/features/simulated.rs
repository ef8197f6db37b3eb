//! `relaybus_testing::simulation` on handlers with common mistakes, and on their corrected versions.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::registry::{BatchContext, HandlerList};
use relaybus::store::{AnyFamily, AnyStore, EventStore};
use relaybus::{
    AnyTransaction, BoxError, Envelope, Error, Event, HandlerContext, RelayBus, Result,
    RetryPolicy, State, consumer, handlers,
};
use relaybus_testing::simulation::FaultKind::{self, Delay, Duplicate};
use relaybus_testing::simulation::{Failure, Run, Simulation};
use relaybus_tests::database::TestDatabase;
use serde::{Deserialize, Serialize};

const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1", key = key)]
struct Placed {
    key: Option<String>,
    number: u32,
}

#[derive(Event, Serialize, Deserialize)]
#[event("charge.requested.v1")]
struct Requested {}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Case {
    NoKey,
    AttemptInKey,
    BatchKey,
    MarkedEarly,
    CallInTransaction,
    FollowUpWithoutId,
    SharedStatus,
    NoOrderingKey,
    IgnoresEarly,
    RejectsEarly,
    PanicsEarly,
    TwoDelays,
    NeverEnds,
}

/// The fake services of one run.
struct World {
    run: Run,
    case: Case,
    is_fixed: bool,
    charges: Mutex<Vec<Option<String>>>,
    values: Mutex<BTreeMap<&'static str, u32>>,
}

impl World {
    fn charge(&self, key: Option<String>) -> Result {
        self.run.fault_point()?;
        let mut charges = self.charges.lock().unwrap();
        if key.is_none() || !charges.contains(&key) {
            charges.push(key);
        }
        self.run.fault_point()
    }

    fn get(&self, name: &str) -> u32 {
        self.values.lock().unwrap().get(name).copied().unwrap_or(0)
    }

    fn set(&self, name: &'static str, value: u32) {
        self.values.lock().unwrap().insert(name, value);
    }
}

#[consumer(Placed, id = "pay")]
async fn pay(
    order: Placed,
    world: State<World>,
    bus: State<RelayBus>,
    context: &HandlerContext,
) -> Result {
    let key: String = context.idempotency_key();
    match (world.case, world.is_fixed) {
        (Case::NoKey, false) => world.charge(None)?,
        (Case::AttemptInKey, false) => world.charge(Some(format!("{key}{}", context.attempt())))?,
        (Case::NoKey | Case::AttemptInKey, true) => world.charge(Some(key))?,
        (Case::MarkedEarly, is_fixed) if world.get("done") == 0 => {
            world.set("done", u32::from(!is_fixed));
            world.charge(Some(key))?;
            world.set("done", 1);
        }
        (Case::MarkedEarly, _) => {}
        (Case::FollowUpWithoutId, false) => drop(bus.publish_detached(Requested {}).await?),
        (Case::FollowUpWithoutId, true) => drop(bus.publish_detached(Requested {}).id(key).await?),
        (Case::SharedStatus, true) => world.set("status", world.get("status").max(1)),
        (Case::NeverEnds, _) => return Err(Error::postponed(HOUR)),
        _ => world.set("status", order.number),
    }
    Ok(())
}

#[consumer(Placed, id = "reserve")]
async fn reserve(_order: Placed, world: State<World>) {
    world.set("reserved", 1);
}

#[consumer(Placed, id = "ship")]
async fn ship(_order: Placed, world: State<World>) -> Result<(), BoxError> {
    match (world.case, world.is_fixed) {
        (Case::SharedStatus, _) => world.set("status", 2),
        // Write nothing on success, so that the simulation can detect this handler's bug only by its dead letter.
        (Case::RejectsEarly, _) if world.get("status") > 0 => {}
        _ if world.get("status") + world.get("reserved") > 0 => world.set("shipped", 1),
        (Case::RejectsEarly, false) => return Err(Error::non_retryable("not paid").into()),
        (Case::RejectsEarly, true) => return Err(Error::rate_limited(HOUR).into()),
        (_, true) => return Err("not paid yet".into()),
        (case, false) => assert_ne!(case, Case::PanicsEarly),
    }
    Ok(())
}

#[consumer(Placed, id = "pay", batch = 10)]
async fn pay_batch(
    orders: Vec<Envelope<Placed>>,
    world: State<World>,
    context: BatchContext,
) -> Result {
    orders.iter().try_for_each(|order| {
        world.charge(Some(match world.is_fixed {
            true => context.idempotency_key(order),
            false => format!("{}{}", context.first().idempotency_key(), order.id),
        }))
    })
}

#[consumer(Placed, id = "pay", transactional, batch = 10)]
async fn pay_in_transaction(
    _order: Placed,
    tx: &mut AnyTransaction,
    world: State<World>,
    bus: State<RelayBus>,
) -> Result {
    if world.is_fixed {
        bus.publish(tx, Requested {}).await.map(drop)
    } else {
        world.charge(None)
    }
}

#[consumer(Requested, id = "charge")]
async fn charge(_request: Requested, world: State<World>, context: &HandlerContext) -> Result {
    world.charge(Some(context.idempotency_key()))
}

async fn check(
    simulation: Simulation,
    store: &AnyStore,
    case: Case,
    is_fixed: bool,
) -> Result<u64, Failure> {
    let scenario = async |run: &Run| {
        let (handlers, orders): (HandlerList<AnyFamily>, u32) = match case {
            Case::BatchKey => (handlers![pay_batch], 2),
            Case::CallInTransaction => (
                handlers![pay_in_transaction, charge],
                1 + u32::from(is_fixed),
            ),
            Case::NoOrderingKey => (handlers![pay], 2),
            Case::SharedStatus | Case::IgnoresEarly | Case::RejectsEarly | Case::PanicsEarly => {
                (handlers![pay, ship], 1)
            }
            Case::TwoDelays => (handlers![pay, reserve, ship], 1),
            _ => (handlers![pay, charge], 1),
        };
        let world = Arc::new(World {
            run: run.clone(),
            case,
            is_fixed,
            charges: Mutex::default(),
            values: Mutex::default(),
        });
        // Allow few attempts, so that random faults also hit the last one. The short delay makes a retry due before the
        // simulation lets it run.
        let retry = RetryPolicy {
            attempts: Some(3),
            initial_delay: Duration::from_millis(1),
            ..RetryPolicy::default()
        };
        let builder = RelayBus::builder(store.clone())
            .handlers(handlers)
            .retry(retry)
            .provide_shared(world.clone());
        let bus: RelayBus = run.attach(builder).build()?;
        // The runs share a store, in which an earlier run may have parked its key.
        static RUNS: AtomicUsize = AtomicUsize::new(0);
        let customer = format!("ann-{}", RUNS.fetch_add(1, Relaxed));
        for number in 1..=orders {
            let key = (is_fixed || case != Case::NoOrderingKey).then(|| customer.clone());
            bus.publish_detached(Placed { key, number }).await?;
        }
        run.drain(&bus).await?;
        let charges: usize = world.charges.lock().unwrap().len();
        Ok((charges, world.get("status"), world.get("shipped")))
    };
    simulation.check(scenario).await
}

pub(crate) async fn the_simulation_reports_each_buggy_handler_and_accepts_its_fixed_version(
    database: &TestDatabase,
) {
    let store: AnyStore = database.open().await;
    store.setup().await.unwrap();
    let cases: [(Case, &[(FaultKind, &str)]); 12] = [
        (Case::PanicsEarly, &[(Delay, "pay")]),
        (Case::NoKey, &[(Duplicate, "pay")]),
        (Case::AttemptInKey, &[(Duplicate, "pay")]),
        (Case::BatchKey, &[(Duplicate, "pay")]),
        (Case::MarkedEarly, &[(FaultKind::Error, "pay")]),
        (Case::CallInTransaction, &[(Duplicate, "pay")]),
        (Case::FollowUpWithoutId, &[(Duplicate, "pay")]),
        (Case::SharedStatus, &[(Delay, "pay")]),
        (Case::NoOrderingKey, &[(Delay, "pay")]),
        (Case::IgnoresEarly, &[(Delay, "pay")]),
        (Case::RejectsEarly, &[(Delay, "pay")]),
        (Case::TwoDelays, &[(Delay, "pay"), (Delay, "reserve")]),
    ];
    let mut wrong: Vec<String> = Vec::new();
    for (case, expected) in cases {
        let found: Result<u64, Failure> = check(Simulation::new(), &store, case, false).await;
        let is_expected = |failure: &Failure| {
            failure
                .faults()
                .iter()
                .map(|(kind, id)| (*kind, id.as_str()))
                .collect::<BTreeSet<_>>()
                .iter()
                .eq(expected)
        };
        if !found.as_ref().is_err_and(is_expected) {
            wrong.push(format!("{case:?}: {found:?}"));
        }
        let simulation = Simulation::new().random_runs(if database.is_memory() { 20 } else { 1 });
        if let Err(failure) = check(simulation, &store, case, true).await {
            wrong.push(format!("corrected {case:?}: {failure}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

#[tokio::test]
async fn a_seed_reproduces_the_report_of_a_failed_simulation_in_a_new_process() {
    const SEED: &str = "RELAYBUS_TEST_REPORTED_SEED";
    let store: AnyStore = TestDatabase::memory().open().await;
    if let Ok(seed) = std::env::var(SEED) {
        let simulation = Simulation::new().random_runs(0).seed(seed.parse().unwrap());
        println!(
            "{:?}",
            check(simulation, &store, Case::TwoDelays, false).await
        );
        return;
    }
    let failure: Failure = check(Simulation::new(), &store, Case::TwoDelays, false)
        .await
        .unwrap_err();
    let (seed, report): (u64, String) = (failure.seed().unwrap(), failure.to_string());
    for part in [
        "`reserve`",
        "`order.placed.v1`",
        "(0, 1, 1)",
        "(0, 1, 0)",
        "ordering key",
        &format!(".seed({seed})"),
    ] {
        assert!(report.contains(part), "{report}");
    }
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["a_seed_reproduces_the_report", "--nocapture"])
        .env(SEED, seed.to_string())
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&output.stdout).contains(&report),
        "{output:?}"
    );
}

#[tokio::test]
async fn a_scenario_that_fails_before_any_fault_is_injected_is_reported_without_a_seed() {
    let (simulation, store) = (Simulation::new(), TestDatabase::memory().open().await);
    let mut counter = 0_u32..;
    for (result, part) in [
        (
            simulation
                .check(async |run: &Run| Ok(run.fault_point()?))
                .await,
            "calls no handler",
        ),
        (
            simulation.check(async |_: &Run| Ok(counter.next())).await,
            "different outcomes",
        ),
        (
            simulation
                .check::<()>(async |_: &Run| panic!("no table"))
                .await,
            "panic: no table",
        ),
        (
            check(Simulation::new(), &store, Case::NeverEnds, false).await,
            "`pay` has not finished",
        ),
    ] {
        let failure: Failure = result.unwrap_err();
        assert!(
            failure.seed().is_none() && failure.to_string().contains(part),
            "{failure}"
        );
    }
}
