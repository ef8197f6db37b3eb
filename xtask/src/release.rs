//! `cargo xtask release`: the checks that a typical change cannot break. `CONTRIBUTING.md` says which change calls for
//! which part.

use std::io;
use std::path::PathBuf;
use std::process::Command;

use relaybus_servers::{
    Folder, Started, halves, is_root, mongodb, postgres, programs, tools, variable,
};

use crate::steps::Steps;
use crate::suites::{Servers, Suite, gated};
use crate::tally::Tally;
use crate::{
    Outcome, bench, checks, features, fuzz, new_user, packages, platforms, test_command, workspace,
};

type Part = (&'static str, fn(&mut Tally) -> Outcome);

const PARTS: [Part; 32] = [
    ("features", |_| features::others()),
    ("docs", |_| checks::rustdoc()),
    ("new-user", |_| new_user::run()),
    ("packages", |_| packages::run()),
    ("platforms", platforms::run),
    ("fuzz", |_| fuzz::briefly()),
    ("bench", |_| bench::smoke()),
    ("postgres-newest", on_newest_postgres),
    ("postgres-oldest", on_oldest_postgres),
    ("postgres-failover", |tally| {
        Servers::start(&[])?.run(gated("postgres-failover"), tally)
    }),
    ("network", with_packet_loss),
    ("pooler", |tally| {
        Servers::start(&[])?.run(gated("pooler"), tally)
    }),
    ("pooler-swapped", |tally| {
        let suite = swapped(Suite::only("postgres", "pooled::contract::"));
        Servers::start(&[])?.run(vec![suite], tally)
    }),
    ("clients", |tally| {
        Servers::start(&[])?.run(gated("clients"), tally)
    }),
    ("previous-clients", on_previous_clients),
    ("mongodb-contract", |tally| {
        Servers::start(&["mongodb"])?.run(vec![Suite::only("mongodb", "contract::")], tally)
    }),
    ("mongodb-newest", |tally| on_mongodb(NEWEST_MONGODB, tally)),
    ("mongodb-oldest", |tally| on_mongodb(OLDEST_MONGODB, tally)),
    ("mongodb-swapped", |tally| {
        let suite = swapped(Suite::only("mongodb", "contract::"));
        Servers::start(&["mongodb"])?.run(vec![suite], tally)
    }),
    ("mongodb-sharded", on_sharded_mongodb),
    ("mongodb-failover", |tally| {
        Servers::start(&[])?.run(gated("mongodb-failover"), tally)
    }),
    ("interop", |tally| {
        Servers::start(&["kafka", "rabbitmq"])?.run(gated("interop"), tally)
    }),
    ("collector", |tally| {
        Servers::start(&["rabbitmq"])?.run(gated("collector"), tally)
    }),
    ("catalog", |tally| {
        Servers::start(&[])?.run(gated("catalog"), tally)
    }),
    ("brokers", on_each_broker),
    ("drills", |tally| {
        Servers::start(&["mongodb"])?.run(gated("drills"), tally)
    }),
    ("model", |tally| {
        let suite = Suite::of("model", &[]).with("RELAYBUS_MODEL", "all");
        Servers::start(&[])?.run(vec![suite], tally)
    }),
    ("fleet", in_large_fleets),
    ("sizes", at_full_size),
    ("older-release", beside_older_releases),
    ("sharing", with_many_services),
    ("behaviour", compared_and_bounded),
];

/// The full suite runs beside the previous release.
const OLDER_RELEASES: [&str; 5] = ["0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0"];

/// The versions of conda-forge that the manual names as tested.
const NEWEST_MONGODB: &str = "8.3";
const OLDEST_MONGODB: &str = "6.0";
const NEWEST_POSTGRES: &str = "18";
/// The oldest PostgreSQL that the store supports.
const OLDEST_POSTGRES: &str = "13";
/// Tests that need a newer server.
const NEED_NEWER_POSTGRES: [&str; 2] = [
    // It waits with `pg_terminate_backend`, which takes a timeout since version 14.
    "numbers_that_changed_places_are_read_again",
    // The server checks for a lost client during a statement since version 14.
    "a_transaction_whose_process_is_gone_ends_in_the_middle_of_a_statement",
];
/// On a sharded cluster, a commit wakes its own process at once, and again through the delayed change stream.
const WAKES_TWICE: &str = "a_commit_wakes_once_or_not_at_all";

/// The groups of the contract that also run during chunk migrations. A migration waits for open transactions and then blocks other
/// commands, which stalls the cases that keep one open.
const BESIDE_MIGRATIONS: [&str; 3] = [
    "with_faults::claim::",
    "with_faults::runs::",
    "with_faults::settle::",
];

/// The test targets with modules named `fleet`.
const FLEET_TARGETS: [&str; 4] = ["postgres", "postgres_failures", "mongodb", "sqlite"];

/// The test target, the filter, and the variable and value that enlarge those tests.
const FULL_SIZES: [(&str, &str, &str, &str); 13] = [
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
    ("crash", "killed_processes_", "RELAYBUS_CRASH_SECONDS", "30"),
    ("exchange", "_in_order", "RELAYBUS_EXCHANGE_EVENTS", "1500"),
    ("simulation", "guarantees", "RELAYBUS_SIM_SEEDS", "600"),
];

/// Runs the parts with these names, or all of them.
///
/// # Errors
///
/// When a name is unknown or a part failed.
pub(crate) fn run(names: &[&str]) -> Outcome {
    let known: [&str; PARTS.len()] = PARTS.map(|(name, _)| name);
    if let Some(name) = names.iter().find(|name| !known.contains(name)) {
        return Err(format!(
            "the release gate has no part `{name}`: choose from {}",
            known.join(", ")
        )
        .into());
    }
    crate::services::install_libraries()?;
    let mut steps: Steps = Steps::default();
    for (name, part) in PARTS {
        if names.is_empty() || names.contains(&name) {
            steps.step(name, part);
        }
    }
    steps.finish()
}

/// The store's tests, with the other half of the contract's configurations.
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

/// Gives each case of the contract the configuration that it does not get otherwise.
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
fn with_packet_loss(tally: &mut Tally) -> Outcome {
    if !is_root() {
        return Err("the part `network` drops packets with nftables: run it as root".into());
    }
    for (package, program) in [("nftables", "nft"), ("iproute2", "ip")] {
        programs::ensure(package, "run this part on Debian", || {
            tools::on_path(program)
        })?;
    }
    let mut suites = gated("network");
    for suite in &mut suites {
        suite.command.args(["--test-threads", "40"]);
    }
    Servers::start(&[])?.run(suites, tally)
}

/// The contract of the adapters. The versions are resolved anew, as for a new application.
fn on_previous_clients(tally: &mut Tally) -> Outcome {
    let cargo = |verb: &str| {
        let mut command: Command = workspace::cargo();
        command.args([verb, "--manifest-path", "tests/clients/previous/Cargo.toml"]);
        // Its `client-worker` must not replace the workspace's.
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

/// The store's contract. Without the address of a server, the tests start one of this version.
fn on_mongodb(version: &str, tally: &mut Tally) -> Outcome {
    let suite: Suite = Suite::only("mongodb", "contract::")
        .with(mongodb::VERSION_VARIABLE, version)
        .with(mongodb::SERVICE.variable, "");
    Servers::start(&[])?.run(vec![suite], tally)
}

fn on_sharded_mongodb(tally: &mut Tally) -> Outcome {
    let contract = Suite::of("mongodb", &["contract::", "--skip", WAKES_TWICE]);
    let moving = Suite {
        name: "mongodb with moving chunks".to_owned(),
        ..Suite::of("mongodb", &BESIDE_MIGRATIONS)
    };
    let mut suites = vec![
        contract.with("RELAYBUS_TEST_SHARDED", "1"),
        moving.with("RELAYBUS_TEST_SHARDED", "moving"),
    ];
    suites.extend(gated("mongodb-sharded"));
    Servers::start(&[])?.run(suites, tally)
}

/// RabbitMQ runs at a higher priority. Beside it, a Kafka broker restarts so slowly that the tests time out.
fn on_each_broker(tally: &mut Tally) -> Outcome {
    let kafka = Servers::start(&["kafka"])?.run(gated("brokers: Kafka"), tally);
    let rabbitmq = Servers::start(&["rabbitmq"])?.run(gated("brokers: RabbitMQ"), tally);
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

/// The tests that are smaller in the full suite.
fn at_full_size(tally: &mut Tally) -> Outcome {
    let suite = |(target, filter, variable, value): (&str, &str, &str, &str)| {
        Suite::only(target, filter).with(variable, value)
    };
    Servers::start(&["mongodb"])?.run(FULL_SIZES.map(suite).into(), tally)
}

/// Reuses the build of plain `cargo test`, because the full suite does not build the core's tests.
fn with_many_services(tally: &mut Tally) -> Outcome {
    let mut command = workspace::cargo();
    command.args(["test", "--test", "behaviour", "generated_services::"]);
    command.env("RELAYBUS_SERVICE_SEEDS", "300");
    let name = "generated services".to_owned();
    Servers::start(&[])?.run(vec![Suite { name, command }], tally)
}

fn beside_older_releases(tally: &mut Tally) -> Outcome {
    let suite = |release: &str| Suite {
        name: format!("previous {release}"),
        ..Suite::of("previous", &[]).with("RELAYBUS_TEST_PREVIOUS", release)
    };
    Servers::start(&["mongodb"])?.run(OLDER_RELEASES.map(suite).into(), tally)
}

/// The suites run one after another, because the load of one would lengthen the waits of the other.
fn compared_and_bounded(tally: &mut Tally) -> Outcome {
    let servers = Servers::start(&[])?;
    let suites = [
        Suite::of("regressions", &["--skip", "bounds::"]),
        Suite::only("regressions", "bounds::"),
    ];
    let [compared, bounded] = suites.map(|suite| servers.run(vec![suite], tally));
    Ok(format!("{}; {}", compared?, bounded?))
}
