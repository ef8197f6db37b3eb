//! One run of the crash test: injects random faults, lets the backlog drain, and then checks the guarantees.

use std::fmt;
use std::path::Path;
use std::time::{Duration, Instant};

use relaybus::{BoxError, RelayBus};

use super::clock::Hand;
use super::evidence::Evidence;
use super::fleet::{Counts, Fleet, Role};
use super::operator::{self, Deeds, Operator};
use super::verdict::{self, Figures};
use super::{Base, Features, Settings, bus, combined, features, timers};

const PUBLISHERS: u32 = 2;
/// How often the parent checks its child processes.
const LOOK: Duration = Duration::from_millis(20);
/// After the last fault, the backlog must shrink within this time. It is generous, so a slow run does not count as
/// stuck.
const DRAIN: Duration = Duration::from_secs(120);
/// The journal must grow by this many bytes (about fifty handler calls) between two faults, so that a slow machine
/// makes progress. Waiting for that at most doubles the length of a test run.
const WORK: u64 = 8_000;
/// How much longer a run may last on a machine so busy that no publisher has set a timer.
const TIMER_PATIENCE: Duration = Duration::from_mins(5);
/// The maximum number of violations or stuck deliveries that a failure report lists.
const TOLD: usize = 8;

/// The statistics of a successful test run.
#[derive(Debug)]
pub struct Report {
    features: Features,
    counts: Counts,
    figures: Figures,
    deeds: Deeds,
    timers: timers::Ends,
    longest_dead_session: Option<Duration>,
    drained: Duration,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counts {
            killed_workers,
            killed_publishers,
            stopped,
            terminated,
            aborted,
            restarted,
        } = self.counts;
        writeln!(f, "{}", self.features)?;
        writeln!(
            f,
            "killed {killed_workers} workers and {killed_publishers} publishers, stopped {stopped} for longer than a lease, \
             asked {terminated} to end, {aborted} ended by a poison event, restarted the server {restarted} times"
        )?;
        writeln!(f, "the operator changed {:?}", self.deeds.changed)?;
        writeln!(f, "timers: {:?}", self.timers)?;
        if let Some(longest) = self.longest_dead_session {
            writeln!(f, "dead sessions were removed within {longest:?}")?;
        }
        write!(
            f,
            "{}; drained in {:.1} s",
            self.figures,
            self.drained.as_secs_f64()
        )
    }
}

/// Runs the crash test.
///
/// # Errors
/// A report with the seed, the violations, and the journal lines that led to them.
pub fn run<B: Base>(settings: &Settings) -> Result<Report, BoxError> {
    let folder = tempfile::Builder::new()
        .prefix(&format!("relaybus-{}-crash-", B::NAME))
        .tempdir()?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    match runtime.block_on(run_in::<B>(settings, folder.path())) {
        Ok(report) => {
            if settings.keep {
                println!("files kept in `{}`", folder.keep().display());
            }
            Ok(report)
        }
        Err(error) => {
            let kept = folder.keep();
            let Settings { seed, duration, .. } = settings;
            Err(format!(
                "seed {seed}, {}, {} s of harm, files kept in `{}`: {error}",
                features(*seed),
                duration.as_secs(),
                kept.display()
            )
            .into())
        }
    }
}

async fn run_in<B: Base>(settings: &Settings, folder: &Path) -> Result<Report, BoxError> {
    let mut hand = Hand::new(folder)?;
    let mut server = B::create(folder, settings).await?;
    let mut fleet = Fleet::new(settings, folder, B::NAME)?;
    let end: Instant = Instant::now() + settings.duration;
    if features(settings.seed).subscriptions {
        // The publishers have no handlers, so the subscriptions must exist before the first event.
        let bus: RelayBus<B> = observer::<B>(folder, settings.seed).await?;
        bus.start().await?;
        bus.stop().await?;
    }
    let operator = Operator::start::<B>(folder, settings.seed);
    harm::<B>(&mut fleet, &mut server, &mut hand, settings, end)?;
    hand.rest()?;
    let counts = fleet.counts;
    let began = Instant::now();
    drain::<B>(&mut fleet, &operator, folder, settings.seed).await?;
    let drained = began.elapsed();
    let mut faults = std::mem::take(&mut fleet.faults);
    let longest_dead_session = B::longest_dead_session(&server);
    let evidence = Evidence {
        longest_dead_session,
        ..Evidence::collect::<B>(folder, settings, PUBLISHERS).await?
    };
    let (found, figures) = verdict::judge(&evidence);
    faults.extend(found);
    let deeds: Deeds = operator.deeds().unwrap_or_else(|error| {
        faults.push(error.to_string());
        Deeds::default()
    });
    faults.extend(operator::judge(&deeds, &evidence));
    let (found, timers) = timers::judge(&evidence.timers);
    faults.extend(found);
    if evidence.features.timers && timers.is_empty() {
        faults.push("no timer was set".to_owned());
    }
    if !faults.is_empty() {
        let count = faults.len();
        faults.truncate(TOLD);
        return Err(format!("{count} faults\n\n{}\n", faults.join("\n\n")).into());
    }
    Ok(Report {
        features: evidence.features,
        counts,
        figures,
        deeds,
        timers,
        longest_dead_session,
        drained,
    })
}

fn harm<B: Base>(
    fleet: &mut Fleet,
    server: &mut B::Server,
    hand: &mut Hand,
    settings: &Settings,
    mut end: Instant,
) -> Result<(), BoxError> {
    let mut rng = fastrand::Rng::with_seed(settings.seed);
    for slot in 0..settings.workers {
        fleet.add(Role::Worker, slot)?;
    }
    for slot in 0..PUBLISHERS {
        fleet.add(Role::Publisher, slot)?;
    }
    let mut must_deploy: bool = features(settings.seed).backfill;
    let deploy_at: Instant = Instant::now() + settings.duration / 4;
    let mut next = Instant::now() + Duration::from_millis(700);
    // The server restarts a few times in each run.
    let mut restart = Instant::now() + settings.duration / 4;
    let (mut written, mut spare) = (0, settings.duration);
    let uses_timers: bool = features(settings.seed).timers;
    let awaits_timer = |fleet: &Fleet, end: Instant| {
        uses_timers && !fleet.has_set_a_timer() && Instant::now() < end + TIMER_PATIENCE
    };
    // Faults are chosen at random, and a run that killed no worker or set no timer would prove nothing.
    while Instant::now() < end
        || fleet.counts.killed_workers == 0
        || must_deploy
        || awaits_timer(fleet, end)
    {
        std::thread::sleep(LOOK);
        fleet.look(Duration::from_millis(rng.u64(10..600)))?;
        fleet.let_go_on(false);
        fleet.replace(Role::Worker)?;
        fleet.replace(Role::Publisher)?;
        if must_deploy && Instant::now() >= deploy_at {
            must_deploy = !fleet.deploy()?;
        }
        if Instant::now() < next {
            continue;
        }
        if fleet.written()? < written + WORK && spare >= LOOK {
            (spare, end, restart) = (spare - LOOK, end + LOOK, restart + LOOK);
            continue;
        }
        written = fleet.written()?;
        next = Instant::now() + Duration::from_millis(rng.u64(50..900));
        if rng.u32(..4) == 0 {
            hand.step(&mut rng)?;
        }
        if Instant::now() >= restart && fleet.nobody_was_asked_to_end() {
            let began = Instant::now();
            fleet.restart::<B>(server, &mut rng)?;
            // The server's downtime does not count toward the length of the test run.
            end += began.elapsed();
            restart = Instant::now() + settings.duration / 4;
        } else {
            act::<B>(fleet, &mut rng);
        }
        if !fleet.faults.is_empty() {
            break;
        }
    }
    Ok(())
}

fn act<B: Base>(fleet: &mut Fleet, rng: &mut fastrand::Rng) {
    let (role, deed) = match rng.u32(0..100) {
        0..45 => (Role::Worker, 0),
        45..60 => (Role::Publisher, 0),
        60..76 => (Role::Worker, 1),
        76..80 => (Role::Publisher, 1),
        80..95 => (Role::Worker, 2),
        95..97 => (Role::Publisher, 2),
        _ => {
            for index in fleet.running(Role::Worker) {
                fleet.kill(index);
            }
            return;
        }
    };
    let Some(victim) = rng.choice(fleet.running(role)) else {
        return;
    };
    match deed {
        0 => fleet.kill(victim),
        // The freeze is shorter than SQLite's busy timeout, because the frozen process may hold the write lock.
        1 => fleet.stop(victim, B::LEASE + Duration::from_millis(rng.u64(200..1800))),
        _ => fleet.terminate(victim),
    }
}

/// Stops the publishers, waits until the backlog is empty, and then stops the workers.
async fn drain<B: Base>(
    fleet: &mut Fleet,
    operator: &Operator,
    folder: &Path,
    seed: u64,
) -> Result<(), BoxError> {
    let (mut deadline, mut least) = (Instant::now() + DRAIN, u64::MAX);
    fleet.let_go_on(true);
    for index in fleet.running(Role::Publisher) {
        fleet.terminate(index);
    }
    let bus = observer::<B>(folder, seed).await?;
    loop {
        tokio::time::sleep(B::POLL / 2).await;
        fleet.look(Duration::ZERO)?;
        fleet.replace(Role::Worker)?;
        let is_mended: bool = operator.finish();
        // Check the backfill, then pending deliveries, then dead letters. Work moves in that order, so none is missed.
        let is_backfilled: bool = combined::is_backfilled(&bus, features(seed)).await?;
        let timers: usize = bus.admin().timers(None, 100).await?.items.len();
        let (pending, processing, sessions) = unfinished(&bus, folder).await?;
        let was_parked: bool = combined::unpark(&bus, features(seed)).await?;
        if is_mended && !is_backfilled {
            drop(operator::continue_actions(&bus.admin()).await);
        }
        let workers = fleet.running(Role::Worker).len();
        if is_mended
            && fleet.all_gone(Role::Publisher)
            && is_backfilled
            && !was_parked
            && timers == 0
            && pending + processing == 0
            && sessions <= fleet.sessions()
        {
            break;
        }
        if pending + processing < least {
            (deadline, least) = (Instant::now() + DRAIN, pending + processing);
        }
        if Instant::now() > deadline {
            let left = listed(&bus).await?;
            fleet.faults.push(format!(
                "stuck: {pending} pending and {processing} processing deliveries, {timers} timers, {sessions} sessions of {workers} workers after {DRAIN:?} without progress\n{left}"
            ));
            break;
        }
    }
    for index in fleet.running(Role::Worker) {
        fleet.terminate(index);
    }
    while !(fleet.all_gone(Role::Worker) && fleet.all_gone(Role::Publisher)) {
        std::thread::sleep(LOOK);
        fleet.look(Duration::ZERO)?;
    }
    bus.store().parts().backend.close().await?;
    Ok(())
}

/// A bus that runs no handlers.
pub(super) async fn observer<B: Base>(folder: &Path, seed: u64) -> Result<RelayBus<B>, BoxError> {
    let journal = super::journal::Journal::open(&folder.join("journal"))?;
    let chance = std::sync::Mutex::new(fastrand::Rng::with_seed(seed));
    let bus = bus::<B>(folder, seed)
        .await?
        .provide(super::handlers::World {
            journal,
            process: 0,
            chance,
            features: features(seed),
        })
        .build()?;
    // The first fault may have come before any process set the store up.
    bus.store().setup().await?;
    Ok(bus)
}

async fn unfinished<B: Base>(
    bus: &RelayBus<B>,
    folder: &Path,
) -> Result<(u64, u64, u64), BoxError> {
    let counts = bus.statistics().await?;
    Ok((
        counts.pending,
        counts.processing,
        bus.store().sessions(folder).await?,
    ))
}

async fn listed<B: Base>(bus: &RelayBus<B>) -> Result<String, BoxError> {
    let mut query =
        relaybus::store::DeliveryQuery::all().status(relaybus::store::DeliveryStatus::Pending);
    query.limit = TOLD;
    let page = bus.list_deliveries(&query).await?;
    let lines = page
        .deliveries
        .iter()
        .map(|delivery| format!("  {delivery:?}"));
    Ok(lines.collect::<Vec<_>>().join("\n"))
}
