//! The quickstart: imports webhooks, publishes each as an event in the transaction of its row,
//! handles them, and checks that every event took effect exactly once and in order.
//!
//! Read the modules in this order: `events` (the event types), `handlers`, `main` (building the bus), `import`
//! (publishing), `check` (the guarantees). `tables` contains the SQL for SQLite, and `postgres` and `mongodb`
//! are its equivalents for those databases. `options`, `report` and `workers` are support code.
#![allow(
    unreachable_pub,
    reason = "in an executable, `pub` is equivalent to `pub(crate)`"
)]
#![allow(
    clippy::disallowed_methods,
    reason = "a program runs in real time, with real processes"
)]

mod check;
mod events;
mod handlers;
mod import;
#[cfg(feature = "metrics")]
mod metrics;
#[cfg(feature = "mongodb")]
mod mongodb;
mod options;
#[cfg(feature = "postgres")]
mod postgres;
mod report;
mod tables;
mod web;
mod workers;

use std::io::Write;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use relaybus::store::{DeliveryQuery, DeliveryRecord, DeliveryStatus};
use relaybus::{BoxError, DispatcherOptions, MemoryStore, RelayBus, store::EventStore};
use relaybus_stores::SqliteStore;

use import::File;
use options::{HELP, Options};
use report::{Progress, Report, say, with_causes};
use tables::Tables;
use workers::Workers;

type Result<T = (), E = BoxError> = std::result::Result<T, E>;

#[tokio::main]
async fn main() -> ExitCode {
    // Not `args()`, which panics at an argument that is not UTF-8.
    let outcome = match Options::read(
        std::env::args_os()
            .skip(1)
            .map(|argument| argument.to_string_lossy().into_owned()),
    ) {
        Ok(options) => run(&options).await,
        Err(error) => Err(error.into()),
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "quickstart: {}", with_causes(error));
            ExitCode::FAILURE
        }
    }
}

/// Runs the program, and returns whether the final check passed.
async fn run(options: &Options) -> Result<bool> {
    if options.help {
        say(HELP);
        return Ok(true);
    }
    if options.worker {
        let (bus, _) = open(&options.store, true).await?;
        workers::work(&bus).await?;
        return Ok(true);
    }
    #[cfg(feature = "metrics")]
    metrics::serve(options.metrics.as_deref()).await?;
    let file = File::read(options.file.as_deref())?;
    let (bus, tables) = open(&options.store, options.workers == 0).await?;
    let _lock = workers::lock_import(&options.store).await?;
    bus.start().await?;
    tables.create(&bus).await?;
    let before = tables.read(&bus).await?;
    let began = Instant::now();

    let mut workers = Workers::start(options.workers, &options.store)?;
    if options.web {
        web::show(&bus, &tables, &file, &before).await?;
        workers.stop().await?;
        bus.stop().await?;
        return Ok(true);
    }
    let mut progress = Progress::start();
    import::import(&file, options.times, &before, &bus, &tables, &mut progress).await?;
    let helper = finish(&bus, &mut workers, &options.store, &mut progress).await?;
    progress.end();
    let took = began.elapsed();

    let after = tables.read(&bus).await?;
    let dead = dead_letters(&bus).await?;
    let report = Report {
        workers: workers.started,
        lost_workers: workers.lost,
        problems: check::check(&file, options.times, &after, &dead),
        ..Report::new(
            &without_password(&options.store),
            &before,
            &after,
            &dead,
            took,
        )
    };
    workers.stop().await?;
    if let Some(helper) = helper {
        helper.stop().await?;
    }
    report.print(options.json)?;
    if !options.json && report.problems.is_empty() {
        report.explain_failures(&options.store, &tables);
    }
    #[cfg(feature = "metrics")]
    metrics::serve_until_ctrl_c().await?;
    bus.stop().await?;
    Ok(report.problems.is_empty())
}

/// Opens the store at `url`. Returns its bus and the example's tables, which are in the same database.
async fn open(url: &str, runs_handlers: bool) -> Result<(RelayBus, Tables)> {
    if url == "memory:" {
        let tables = Tables::Memory(Arc::default());
        return Ok((build(MemoryStore::new(), &tables, runs_handlers)?, tables));
    }
    #[cfg(feature = "postgres")]
    if postgres::is_url(url) {
        let store = relaybus_stores::PostgresStore::builder(url).build()?;
        return Ok((
            build(store, &Tables::Postgres, runs_handlers)?,
            Tables::Postgres,
        ));
    }
    #[cfg(feature = "mongodb")]
    if mongodb::is_url(url) {
        let (store, collections) = mongodb::open(url).await?;
        let tables = Tables::Mongodb(collections);
        return Ok((build(store, &tables, runs_handlers)?, tables));
    }
    if !url.starts_with("sqlite:") {
        let known = "use `sqlite://path`, `memory:`, or `postgres://..` and `mongodb://..` in a build with \
            `--features postgres` or `--features mongodb`";
        return Err(format!(
            "`{}` is not a supported store URL: {known}",
            without_password(url)
        )
        .into());
    }
    let store = SqliteStore::from_url(url)?.build().await?;
    Ok((
        build(store, &Tables::Sqlite, runs_handlers)?,
        Tables::Sqlite,
    ))
}

/// Removes the password from a URL, so that the URL can be printed.
pub fn without_password(url: &str) -> String {
    let password = || {
        let start = url.find("://")? + 3;
        let end = start + url[start..].split('/').next()?.rfind('@')?;
        let colon = start + url[start..end].find(':')?;
        Some(format!("{}{}", &url[..colon], &url[end..]))
    };
    relaybus::admin::words::without_passwords(password().as_deref().unwrap_or(url))
}

/// Builds the bus. Its configuration is the same for every store.
fn build<S: EventStore>(
    store: S,
    tables: &Tables,
    runs_handlers: bool,
) -> relaybus::Result<RelayBus> {
    let dispatcher = DispatcherOptions::default()
        .enabled(runs_handlers)
        // A short lease speeds up the takeover from a killed worker, and a short poll interval starts retries promptly.
        .lease("5s")
        .poll_interval("50ms");
    let builder = RelayBus::builder(store);
    #[cfg(feature = "metrics")]
    let builder = metrics::with_observer(builder);
    let bus = builder
        .source("quickstart")
        .version(env!("CARGO_PKG_VERSION"))
        .discover_handlers()
        .provide(tables.clone())
        .dispatcher(dispatcher)
        .transaction_timeout("30s")
        .build()?;
    // Erase the store's type, so that the rest of the program need not be generic.
    Ok(bus.any())
}

/// Waits until all deliveries have finished. If all workers have exited, this process starts a bus to handle the
/// rest, and returns that bus.
async fn finish(
    bus: &RelayBus,
    workers: &mut Workers,
    store: &str,
    progress: &mut Progress,
) -> Result<Option<RelayBus>> {
    let mut helper = None;
    let mut total = 0;
    loop {
        let statistics = bus.statistics().await?;
        let left = usize::try_from(statistics.pending + statistics.processing)?;
        total = left.max(total);
        progress.show(
            total - left,
            total,
            format_args!("imported; {left} deliveries left"),
        );
        if left == 0 {
            return Ok(helper);
        }
        workers.reap_exited()?;
        if workers.started > 0 && workers.have_all_exited() && helper.is_none() {
            say("all workers have exited: this process will handle the remaining deliveries");
            let (own, _) = open(store, true).await?;
            own.start().await?;
            helper = Some(own);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// How often `finish` checks for remaining deliveries.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

async fn dead_letters(bus: &RelayBus) -> Result<Vec<DeliveryRecord>> {
    let mut dead = Vec::new();
    let mut query = DeliveryQuery::all().status(DeliveryStatus::Dead);
    loop {
        let page = bus.list_deliveries(&query).await?;
        dead.extend(page.deliveries);
        match page.next {
            Some(next) => query = query.after(next),
            None => return Ok(dead),
        }
    }
}
