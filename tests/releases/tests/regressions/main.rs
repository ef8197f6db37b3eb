//! Runs one service on earlier releases and on the working tree, and fails if the tree behaves worse.
//!
//! Every measurement is a count for which less is better. The builds run at the same time, each on its own server, so that a busy
//! machine affects them alike. [`bounds`] checks the tree alone.
#![allow(
    clippy::disallowed_methods,
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests of real processes, in real time"
)]

mod bounds;
#[path = "../previous/compile.rs"]
mod compile;
mod database;
mod deployment;
mod scenario;
#[expect(
    dead_code,
    reason = "a program of its own, included for its constants and for the lints"
)]
mod service;

use std::io::Write;
use std::path::PathBuf;
use std::sync::LazyLock;

use futures_util::future::join_all;
use relaybus_servers::variable;

use database::Database;

/// The tolerance for database work per event or per idle second.
const COST: Margin = Margin(1.25, 0.5);
/// The tolerance for the numbers of connections, rollbacks and entries in `pg_stat_statements`.
const COUNT: Margin = Margin(1.25, 4.0);
/// The tolerance for the highest latency of any event, in poll intervals.
const WAIT: Margin = Margin(1.0, 0.3);
/// The tolerance for PostgreSQL buffer accesses, which vary with query plans and with the size of each claim.
const BUFFERS: Margin = Margin(2.0, 0.0);
/// The same beside a blocked key, where a light claim can precede the full one.
const BLOCKED_BUFFERS: Margin = Margin(2.5, 0.0);
const EXACT: Margin = Margin(1.0, 0.0);
/// The tolerance for the queries that timers add per idle second. Each of the three processes may read due timers once
/// per poll, and the server's time at every second poll.
const IDLE_TIMERS: Margin = Margin(1.0, 3.0 * 1.75 / service::POLL.as_secs_f64());

const INTENDED: [Intended; 0] = [];

/// The build under test: the working tree, unless a release is selected instead.
static CANDIDATE: LazyLock<String> = LazyLock::new(|| {
    variable("RELAYBUS_TEST_CANDIDATE").unwrap_or_else(|| compile::TREE.to_owned())
});

/// The name and the compiled service of each earlier release, followed by those of the build under test.
static BUILDS: LazyLock<Vec<(String, PathBuf)>> = LazyLock::new(|| {
    let releases =
        variable("RELAYBUS_TEST_BASELINES").unwrap_or_else(|| "0.12.0,0.13.0".to_owned());
    let build = |name: &str| {
        (
            name.to_owned(),
            compile::program(name, "tests/regressions/service.rs"),
        )
    };
    std::thread::scope(|threads| {
        let names = releases.split(',').chain([CANDIDATE.as_str()]);
        let builds: Vec<_> = names
            .map(|name| threads.spawn(move || build(name)))
            .collect();
        builds.into_iter().map(|one| one.join().unwrap()).collect()
    })
});

/// A tolerance `(factor, offset)`: the build under test may reach `factor * value + offset`, where `value` is an
/// earlier release's.
#[derive(Clone, Copy)]
struct Margin(f64, f64);

struct Measurement {
    name: String,
    value: f64,
    margin: Margin,
}

/// An accepted regression from `release`. The build under test may reach `limit`, regardless of the usual tolerance.
struct Intended {
    release: &'static str,
    store: &'static str,
    measurement: &'static str,
    limit: f64,
    reason: &'static str,
}

#[tokio::test]
async fn nothing_is_worse_than_in_earlier_releases_on_postgres() {
    compare("PostgreSQL").await;
}

#[tokio::test]
async fn nothing_is_worse_than_in_earlier_releases_on_mongodb() {
    compare("MongoDB").await;
}

#[tokio::test]
async fn nothing_is_worse_than_in_earlier_releases_on_sqlite() {
    compare("SQLite").await;
}

async fn compare(store: &str) {
    // Starting a server blocks this thread, so start all servers before any scenario begins.
    let mut runs = Vec::new();
    for (_, program) in BUILDS.iter() {
        runs.push(scenario::run(program, Database::create(store).await, false));
    }
    let (_, program) = BUILDS.last().unwrap();
    runs.push(scenario::run(program, Database::create(store).await, true));
    let mut columns: Vec<Vec<Measurement>> = join_all(runs).await;
    let with_timers: Vec<Measurement> = columns.pop().unwrap();
    let (candidate, releases) = columns.split_last().unwrap();

    let mut table: String = format!("\n{store:<56}");
    table.extend(BUILDS.iter().map(|(name, _)| format!("{name:>9}")));
    table += "   timers  margin\n";
    let mut regressions: Vec<String> = Vec::new();
    for (
        row,
        Measurement {
            name,
            value,
            margin,
        },
    ) in candidate.iter().enumerate()
    {
        let Margin(factor, allowance) = margin;
        table += &format!("{name:<56}");
        table.extend(
            columns
                .iter()
                .map(|column| format!("{:>9.2}", column[row].value)),
        );
        let timers: f64 = with_timers[row].value;
        table += &format!("{timers:>9.2}  x {factor} + {allowance}\n");
        let limit: Margin = match name.as_str() {
            "statements per idle second" | "commands per idle second" => IDLE_TIMERS,
            _ => *margin,
        };
        if timers > value * limit.0 + limit.1 {
            table += "    WORSE with timers\n";
            regressions.push(format!("{name} (with timers)"));
        }
        for ((release, _), column) in BUILDS.iter().zip(releases) {
            if *value <= column[row].value * factor + allowance {
                continue;
            }
            let intended = INTENDED.iter().find(|one| {
                (one.release, one.store, one.measurement) == (release, store, name)
                    && *value <= one.limit
            });
            if let Some(Intended { reason, .. }) = intended {
                table += &format!("    differs from {release} on purpose: {reason}\n");
            } else {
                table += &format!("    WORSE than {release}\n");
                regressions.push(format!("{name} (against {release})"));
            }
        }
    }
    show(&table);
    assert!(regressions.is_empty(), "worse on {store}: {regressions:#?}");
}

/// Unlike `print!`, this also shows the output of a test that passes.
fn show(text: &str) {
    std::io::stdout().write_all(text.as_bytes()).unwrap();
}
