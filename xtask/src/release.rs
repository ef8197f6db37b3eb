//! `cargo xtask release`: the release gate, which has the checks that are too slow for the full suite.

use std::io;
use std::path::PathBuf;
use std::process::Command;

use relaybus_servers::{
    Folder, Started, halves, is_root, mongodb, postgres, programs, tools, variable,
};

use crate::steps::Steps;
use crate::suites::{Servers, Suite};
use crate::tally::Tally;
use crate::{
    Outcome, bench, checks, features, fuzz, new_user, packages, platforms, test_command, workspace,
};

struct Part {
    name: &'static str,
    /// A description of this release check, which `--list` prints.
    checks: &'static str,
    /// The tests that the full suite leaves to this part, as (test target, test name filter). An empty filter selects the
    /// whole target.
    tests: &'static [(&'static str, &'static str)],
    /// Gets the suites of `tests`. A part that builds its own suites must cover them.
    run: fn(Vec<Suite>, &mut Tally) -> Outcome,
}

const PARTS: &[Part] = &[
    Part {
        name: "features",
        checks: "Clippy on each published crate with each feature alone",
        tests: &[],
        run: |_, _| features::lint(),
    },
    Part {
        name: "docs",
        checks: "Rustdoc on the libraries, with warnings denied",
        tests: &[],
        run: |_, _| checks::rustdoc(),
    },
    Part {
        name: "new-user",
        checks: "The README's program and a service with TLS on the newest dependencies, and the code that a service generates",
        tests: &[],
        run: |_, _| new_user::run(),
    },
    Part {
        name: "packages",
        checks: "The archives of the published crates",
        tests: &[],
        run: |_, _| packages::run(),
    },
    Part {
        name: "platforms",
        checks: "macOS and Windows, as far as Linux can check them",
        tests: &[],
        run: |_, tally| platforms::run(tally),
    },
    Part {
        name: "fuzz",
        checks: "A short run of the fuzzer",
        tests: &[],
        run: |_, _| fuzz::briefly(),
    },
    Part {
        name: "bench",
        checks: "Every benchmark, briefly",
        tests: &[],
        run: |_, _| bench::smoke(),
    },
    Part {
        name: "postgres-newest",
        checks: "The PostgreSQL store's tests on version 18, with the contract's halves swapped",
        tests: &[],
        run: |_, tally| on_newest_postgres(tally),
    },
    Part {
        name: "postgres-oldest",
        checks: "The PostgreSQL store's tests on version 13",
        tests: &[],
        run: |_, tally| on_oldest_postgres(tally),
    },
    Part {
        name: "postgres-failover",
        checks: "Every kind of handler through a failover that loses commits",
        tests: &[("postgres_failures", "failover::matrix::")],
        run: |tests, tally| Servers::start(&[])?.run(tests, tally),
    },
    Part {
        name: "network",
        checks: "The PostgreSQL store under real packet loss (needs root)",
        tests: &[("postgres_failures", "network::")],
        run: with_packet_loss,
    },
    Part {
        name: "pooler",
        checks: "The store contract through PgBouncer",
        tests: &[("postgres", "pooled::contract::")],
        run: |tests, tally| Servers::start(&[])?.run(tests, tally),
    },
    Part {
        name: "pooler-swapped",
        checks: "The store contract through PgBouncer, with its halves swapped",
        tests: &[],
        run: |_, tally| {
            let suite = swapped(Suite::only("postgres", "pooled::contract::"));
            Servers::start(&[])?.run(vec![suite], tally)
        },
    },
    Part {
        name: "clients",
        checks: "The adapters' contract on each PostgreSQL client, also through PgBouncer",
        tests: &[("clients", "")],
        run: |tests, tally| Servers::start(&[])?.run(tests, tally),
    },
    Part {
        name: "previous-clients",
        checks: "The adapters' contract on the previous release of each client",
        tests: &[],
        run: |_, tally| on_previous_clients(tally),
    },
    Part {
        name: "mongodb-newest",
        checks: "MongoDB's store contract on version 8.3",
        tests: &[],
        run: |_, tally| on_mongodb(NEWEST_MONGODB, tally),
    },
    Part {
        name: "mongodb-oldest",
        checks: "MongoDB's store contract on version 6.0",
        tests: &[],
        run: |_, tally| on_mongodb(OLDEST_MONGODB, tally),
    },
    Part {
        name: "mongodb-swapped",
        checks: "MongoDB's store contract, with its halves swapped",
        tests: &[],
        run: |_, tally| {
            let suite = swapped(Suite::only("mongodb", "contract::"));
            Servers::start(&["mongodb"])?.run(vec![suite], tally)
        },
    },
    Part {
        name: "mongodb-sharded",
        checks: "The store contract and the crash test on a sharded outbox, shard keys, and a bus per shard",
        tests: &[
            ("mongodb", "sharded::"),
            ("crash", "chunk_migrations_"),
            ("exchange", "bus_per_shard::"),
        ],
        run: on_sharded_mongodb,
    },
    Part {
        name: "mongodb-failover",
        checks: "The crash test on a replica set of three",
        tests: &[("crash", "replica_set_failovers")],
        run: |tests, tally| Servers::start(&[])?.run(tests, tally),
    },
    Part {
        name: "aftermath",
        checks: "Costs, connections and warnings after restarts, cut connections, full pools and long locks",
        tests: &[("wakeups", "aftermath::")],
        run: |tests, tally| Servers::start(&[])?.run(tests, tally),
    },
    Part {
        name: "interop",
        checks: "Exchanging events with clients in other languages",
        tests: &[("interop", "")],
        run: |tests, tally| Servers::start(&["kafka", "rabbitmq"])?.run(tests, tally),
    },
    Part {
        name: "collector",
        checks: "OTLP export to the OpenTelemetry Collector's decoder",
        tests: &[("telemetry", "collector::")],
        run: |tests, tally| Servers::start(&["rabbitmq"])?.run(tests, tally),
    },
    Part {
        name: "catalog",
        checks: "The `relaybus catalog` commands, which build a package of their own",
        tests: &[("commands", "catalog::")],
        run: |tests, tally| Servers::start(&[])?.run(tests, tally),
    },
    Part {
        name: "brokers",
        checks: "The transports' slow tests, such as damaged logs, frozen brokers and three-node clusters",
        tests: &[
            ("exchange", "rabbitmq_each_event_"),
            ("rabbitmq", "cluster::"),
            ("rabbitmq", "patched::"),
            ("kafka", "cluster::"),
            ("kafka", "distance::"),
            ("kafka", "an_unresponsive_broker_"),
            ("kafka", "damaged_logs::"),
        ],
        run: on_each_broker,
    },
    Part {
        name: "nats",
        checks: "The NATS transport's failures on one and three nodes of two versions, the exchange, and the Python client",
        tests: &[("nats", "gate::")],
        run: |tests, tally| Servers::start(&[])?.run(tests, tally),
    },
    Part {
        name: "drills",
        checks: "The larger examples, the dashboard in a browser, slower incident drills, deployments, the memory of admin reads, and optional features on MongoDB",
        tests: &[
            ("quickstart", ""),
            ("mail", ""),
            ("lab", ""),
            ("operate", "browser::"),
            ("operate", "the_incident_drill_is_resolved_on_mongodb"),
            ("operate", "causes::"),
            ("features", "changes::"),
            ("features", "mongodb::"),
            ("features", "postgres::the_simulation_"),
            ("features", "postgres::no_admin_read_takes_"),
            ("features", "sqlite::no_admin_read_takes_"),
        ],
        run: |tests, tally| Servers::start(&["mongodb"])?.run(tests, tally),
    },
    Part {
        name: "model",
        checks: "Every configuration of both lease models",
        tests: &[],
        run: |_, tally| {
            let suite = Suite::of("model", &[]).with("RELAYBUS_MODEL", "all");
            Servers::start(&[])?.run(vec![suite], tally)
        },
    },
    Part {
        name: "fleet",
        checks: "Costs, connections and waits with up to 60 workers and 300 handlers",
        tests: &[("mongodb", "fleet::"), ("postgres_failures", "fleet::")],
        run: |_, tally| in_large_fleets(tally),
    },
    Part {
        name: "sizes",
        checks: "Large backlogs, every MongoDB fault, longer random runs, and SQLite's tests with `Grouped` and with swapped halves",
        tests: &[
            ("mongodb", "fail_points::"),
            ("mongodb", "admin_query_costs::"),
            ("postgres_failures", "held_back::costs::with_"),
        ],
        run: |_, tally| at_full_size(tally),
    },
    Part {
        name: "sharing",
        checks: "300 generated services against a model, under virtual time",
        tests: &[],
        run: |_, tally| with_many_services(tally),
    },
    Part {
        name: "behaviour",
        checks: "A service's costs and waits compared with earlier releases, and bounds on waits",
        tests: &[("regressions", "")],
        run: |_, tally| compared_and_bounded(tally),
    },
];

/// The server versions that the manual lists as tested. They are downloaded from conda-forge.
const NEWEST_MONGODB: &str = "8.3";
const OLDEST_MONGODB: &str = "6.0";
const NEWEST_POSTGRES: &str = "18";
/// The oldest PostgreSQL that the store supports.
const OLDEST_POSTGRES: &str = "13";
/// Tests that need a newer server.
const NEED_NEWER_POSTGRES: [&str; 2] = [
    // It waits with `pg_terminate_backend`, which takes a timeout since version 14.
    "handler_numbers_are_read_again_after_they_were_swapped",
    // The server checks for a lost client during a statement since version 14.
    "a_transaction_whose_process_is_gone_ends_in_the_middle_of_a_statement",
];
/// A test to skip on sharded MongoDB, where a commit wakes the local dispatcher twice: at once, and through the change
/// stream.
const WAKES_TWICE: &str = "a_commit_wakes_once_or_not_at_all";

/// SQLite's tests of a race between a handler and publishers. A worker that waits for a core misses its turns, so they cannot run
/// beside many other tests.
pub(crate) const NEED_FREE_CORES: &str = "keeping_up::";

/// The store tests that also run during MongoDB chunk migrations. Tests that keep a transaction open are left out,
/// because a migration would wait for that transaction and block their other commands.
const BESIDE_MIGRATIONS: [&str; 3] = [
    "with_faults::claim::",
    "with_faults::runs::",
    "with_faults::settle::",
];

/// The test targets with modules named `fleet`.
const FLEET_TARGETS: [&str; 4] = ["postgres", "postgres_failures", "mongodb", "sqlite"];

/// Tests to rerun at a larger size: the test target, a name filter, and an environment variable with its value.
const FULL_SIZES: [(&str, &str, &str, &str); 15] = [
    ("mongodb", "fail_points::", "RELAYBUS_EVERY_FAULT", "1"),
    ("mongodb", "admin_query_costs::", "RELAYBUS_CROWD", "200000"),
    (
        "postgres_failures",
        "held_back::costs",
        "RELAYBUS_PINNED_EVENTS",
        "200000",
    ),
    (
        "postgres_failures",
        "held_back::histories",
        "RELAYBUS_PINNED_SEEDS",
        "6",
    ),
    ("postgres", "scale::", "RELAYBUS_CROWD", "1000000"),
    ("postgres", "plans::", "RELAYBUS_CROWD", "1000000"),
    ("postgres", "no_admin_query_", "RELAYBUS_CROWD", "1000000"),
    ("sqlite", "admin_query_costs::", "RELAYBUS_CROWD", "1000000"),
    ("sqlite", "steps::", "RELAYBUS_CROWD", "100000"),
    ("sqlite", "contract::", halves::SWAP, "1"),
    ("sqlite", "", "RELAYBUS_TEST_GROUPED", "1"),
    ("crash", "killed_processes_", "RELAYBUS_CRASH_SECONDS", "30"),
    ("exchange", "_in_order", "RELAYBUS_EXCHANGE_EVENTS", "1500"),
    ("simulation", "guarantees", "RELAYBUS_SIM_SEEDS", "600"),
    ("wakeups", "random_traffic", "RELAYBUS_TRAFFIC_SEEDS", "30"),
];

/// Prints the parts that the arguments select, and runs them unless `--list` is given.
pub(crate) fn run(arguments: &[&str]) -> Outcome {
    let parts: Vec<&Part> = select(arguments)?;
    for part in &parts {
        println!("{:<19}{}", part.name, part.checks);
    }
    if arguments.contains(&"--list") {
        return Ok(String::new());
    }
    crate::services::install_libraries()?;
    let mut steps: Steps = Steps::default();
    for part in parts {
        let suites = part
            .tests
            .iter()
            .map(|(target, filter)| Suite::only(target, filter));
        steps.step(part.name, |tally| (part.run)(suites.collect(), tally));
    }
    steps.finish()
}

/// The tests that the full suite leaves to the release gate, as (test target, test name filter).
pub(crate) fn tests() -> impl Iterator<Item = (&'static str, &'static str)> {
    PARTS.iter().flat_map(|part| part.tests).copied()
}

/// Returns the parts that the arguments name, or all if they name none.
fn select(arguments: &[&str]) -> Result<Vec<&'static Part>, String> {
    let names: Vec<&str> = arguments
        .iter()
        .copied()
        .filter(|one| *one != "--list")
        .collect();
    let is_known = |name: &str| PARTS.iter().any(|part| part.name == name);
    if let Some(other) = names.iter().find(|name| !is_known(name)) {
        return Err(format!(
            "the release gate has no part or option `{other}`: use the names that `--list` prints"
        ));
    }
    let is_named = |part: &&Part| names.is_empty() || names.contains(&part.name);
    Ok(PARTS.iter().filter(is_named).collect())
}

/// Runs the PostgreSQL tests on the newest server version, with the store's optional features enabled in the other
/// half of the conformance tests.
fn on_newest_postgres(tally: &mut Tally) -> Outcome {
    let server: Started = start_postgres(NEWEST_POSTGRES)?;
    let suite =
        swapped(Suite::ungated("postgres", &[])).with(postgres::SERVICE.variable, server.address());
    Servers::start(&[])?.run(vec![suite], tally)
}

/// Starts this version of conda-forge's server.
fn start_postgres(version: &str) -> io::Result<Started> {
    let installed: PathBuf = tools::conda("postgresql", version)?;
    // The server's user may be unable to read the target folder.
    let folder: Folder = Folder::new(&format!("postgres-{version}"))?;
    let copy: PathBuf = folder.path().join("programs");
    relaybus_servers::run(Command::new("cp").arg("-aL").arg(installed).arg(&copy))?;
    postgres::start(copy.join("bin"), folder, postgres::SETTINGS)
}

/// Swaps which store conformance tests use the default configuration and which use the optional features.
fn swapped(suite: Suite) -> Suite {
    suite.with(halves::SWAP, variable(halves::SWAP).map_or("1", |_| ""))
}

fn on_oldest_postgres(tally: &mut Tally) -> Outcome {
    let server: Started = start_postgres(OLDEST_POSTGRES)?;
    let skipped: Vec<&str> = NEED_NEWER_POSTGRES
        .iter()
        .flat_map(|name| ["--skip", name])
        .collect();
    let suite: Suite =
        Suite::ungated("postgres", &skipped).with(postgres::SERVICE.variable, server.address());
    Servers::start(&[])?.run(vec![suite], tally)
}

/// The tests start their own servers. They spend most of their time waiting for timeouts, so they all run at once.
fn with_packet_loss(mut suites: Vec<Suite>, tally: &mut Tally) -> Outcome {
    if !is_root() {
        return Err("the part `network` drops packets with nftables: run it as root".into());
    }
    for (package, program) in [("nftables", "nft"), ("iproute2", "ip")] {
        programs::ensure(package, "run this part on Debian", || {
            tools::on_path(program)
        })?;
    }
    for suite in &mut suites {
        suite.command.args(["--test-threads", "40"]);
    }
    Servers::start(&[])?.run(suites, tally)
}

/// Tests the PostgreSQL client adapters with the clients' previous versions. The lock file is regenerated, as for a new
/// application.
fn on_previous_clients(tally: &mut Tally) -> Outcome {
    let cargo = |verb: &str| {
        let mut command: Command = workspace::cargo();
        command.args([verb, "--manifest-path", "tests/clients/previous/Cargo.toml"]);
        // Use a separate target folder, so that this build does not overwrite the workspace's `client-worker`
        // executable.
        command.env(
            "CARGO_TARGET_DIR",
            workspace::target().join("previous-clients"),
        );
        command
    };
    test_command::finished(&mut cargo("generate-lockfile"))?;
    let mut command: Command = cargo("test");
    command.args(["--test", "clients"]);
    let name: String = "previous clients".to_owned();
    Servers::start(&[])?.run(vec![Suite { name, command }], tally)
}

/// Runs the store conformance tests on MongoDB. Unless a server address is set, they start a server of this version.
fn on_mongodb(version: &str, tally: &mut Tally) -> Outcome {
    let suite: Suite = Suite::only("mongodb", "contract::")
        .with(mongodb::VERSION_VARIABLE, version)
        .with(mongodb::SERVICE.variable, "");
    Servers::start(&[])?.run(vec![suite], tally)
}

fn on_sharded_mongodb(tests: Vec<Suite>, tally: &mut Tally) -> Outcome {
    let contract = Suite::of("mongodb", &["contract::", "--skip", WAKES_TWICE]);
    let moving = Suite {
        name: "mongodb with moving chunks".to_owned(),
        ..Suite::of("mongodb", &BESIDE_MIGRATIONS)
    };
    let mut suites = vec![
        contract.with("RELAYBUS_TEST_SHARDED", "1"),
        moving.with("RELAYBUS_TEST_SHARDED", "moving"),
    ];
    suites.extend(tests);
    Servers::start(&[])?.run(suites, tally)
}

/// Tests one broker at a time. RabbitMQ runs at a higher CPU priority, and would slow Kafka's restarts until the tests
/// time out.
fn on_each_broker(tests: Vec<Suite>, tally: &mut Tally) -> Outcome {
    let (kafka, rabbitmq) = tests
        .into_iter()
        .partition(|suite| suite.name.starts_with("kafka"));
    let kafka = Servers::start(&["kafka"])?.run(kafka, tally);
    let rabbitmq = Servers::start(&["rabbitmq"])?.run(rabbitmq, tally);
    kafka.and(rabbitmq)
}

/// The suites run one after another, because each of them keeps both cores busy.
fn in_large_fleets(tally: &mut Tally) -> Outcome {
    let servers = Servers::start(&["mongodb"])?;
    let run = |target: &str| {
        let suite = Suite::of(target, &["fleet::", "--test-threads=1"]);
        servers.run(vec![suite.with("RELAYBUS_FLEET", "full")], tally)
    };
    let notes: Result<Vec<String>, _> = FLEET_TARGETS.map(run).into_iter().collect();
    Ok(notes?.join("; "))
}

/// Runs the tests in [`FULL_SIZES`] with more data, seeds or time than in the full suite.
fn at_full_size(tally: &mut Tally) -> Outcome {
    let suite = |(target, filter, variable, value): (&str, &str, &str, &str)| {
        let mut suite: Suite = Suite::only(target, filter).with(variable, value);
        if target == "sqlite" {
            // None of the variables affects these tests.
            suite.command.args(["--skip", NEED_FREE_CORES]);
        }
        suite
    };
    Servers::start(&["mongodb"])?.run(FULL_SIZES.map(suite).into(), tally)
}

/// Builds the core alone, optimised and with debug assertions.
fn with_many_services(tally: &mut Tally) -> Outcome {
    let mut command = workspace::cargo();
    command.args(["test", "--profile=optimised", "--package=relaybus"]);
    command.args(["--test", "behaviour", "generated_services::"]);
    command.env("RELAYBUS_SERVICE_SEEDS", "300");
    let name = "generated services".to_owned();
    Servers::start(&[])?.run(vec![Suite { name, command }], tally)
}

/// Runs the two regression suites one after another, so that neither distorts the other's timings.
fn compared_and_bounded(tally: &mut Tally) -> Outcome {
    let servers = Servers::start(&[])?;
    let suites = [
        Suite::of("regressions", &["--skip", "bounds::"]),
        Suite::only("regressions", "bounds::"),
    ];
    let [compared, bounded] = suites.map(|suite| servers.run(vec![suite], tally));
    Ok(format!("{}; {}", compared?, bounded?))
}

#[cfg(test)]
mod tests {
    use super::{PARTS, select};

    fn selected(arguments: &[&str]) -> Result<Vec<&'static str>, String> {
        Ok(select(arguments)?.iter().map(|part| part.name).collect())
    }

    #[test]
    fn all_release_checks_run_unless_some_are_selected_by_name() {
        for part in PARTS {
            assert_eq!(selected(&[part.name]).unwrap(), [part.name]);
        }
        assert_eq!(selected(&[]).unwrap().len(), PARTS.len());
        assert_eq!(selected(&["--list"]).unwrap().len(), PARTS.len());
    }

    #[test]
    fn an_unknown_argument_is_rejected() {
        let error: String = selected(&["redis"]).unwrap_err();
        assert!(error.contains("no part or option `redis`"), "{error}");
    }
}
