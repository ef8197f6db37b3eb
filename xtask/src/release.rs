//! `cargo xtask release`: the release gate, which has the checks that are too slow for the full suite.
//!
//! Each part lists the paths whose changes can break it, and `--since` selects parts by those lists. A changed file
//! that neither a part nor [`UNGATED`] lists selects every part.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::process::Command;

use relaybus_servers::{
    Folder, Started, halves, is_root, mongodb, postgres, programs, tools, variable,
};

use crate::changes::Paths::{self, Group, Path};
use crate::changes::{
    self, ADMIN, CATALOGS, CLIENTS_CONTRACT, CODECS, CRASH_TESTS, DISPATCHER, EXCHANGE_TESTS,
    LIBRARIES, MACROS, MONGODB, MONGODB_CONTRACT, MONGODB_TESTS, POSTGRES, POSTGRES_CONTRACT,
    POSTGRES_TESTS, PUBLISHING, STORE_API, STORES, TELEMETRY, TEXTS, TRANSPORTS, UNGATED, contains,
};
use crate::steps::Steps;
use crate::suites::{Servers, Suite, gated};
use crate::tally::Tally;
use crate::{
    Outcome, bench, checks, features, fuzz, new_user, packages, platforms, test_command, workspace,
};

struct Part {
    name: &'static str,
    /// A description of this release check, which `--list` prints.
    checks: &'static str,
    /// With `--since`, this release check runs if one of these paths has changed.
    paths: &'static [Paths],
    run: fn(&mut Tally) -> Outcome,
}

const PARTS: &[Part] = &[
    Part {
        name: "features",
        checks: "Clippy on each published crate with each feature alone",
        paths: &[
            Group(LIBRARIES),
            Path("clippy.toml"),
            Path("xtask/src/features.rs"),
        ],
        run: |_| features::lint(),
    },
    Part {
        name: "docs",
        checks: "Rustdoc on the libraries, with warnings denied",
        paths: &[
            Group(LIBRARIES),
            Group(TEXTS),
            Path("examples"),
            Path("tests/src/pages.rs"),
            Path("xtask/src/checks.rs"),
        ],
        run: |_| checks::rustdoc(),
    },
    Part {
        name: "new-user",
        checks: "The README's program with the newest dependencies, and the code that a service generates",
        paths: &[
            Group(LIBRARIES),
            Path("README.md"),
            Path("xtask/fixtures"),
            Path("xtask/src/generated_code.rs"),
            Path("xtask/src/new_user.rs"),
        ],
        run: |_| new_user::run(),
    },
    Part {
        name: "packages",
        checks: "The archives of the published crates",
        paths: &[
            Group(LIBRARIES),
            Group(TEXTS),
            Path("xtask/src/packages.rs"),
        ],
        run: |_| packages::run(),
    },
    Part {
        name: "platforms",
        checks: "macOS, Windows and the MSRV, as far as Linux can check them",
        paths: &[
            Group(LIBRARIES),
            Path(".gitattributes"),
            Path("examples"),
            Path("relaybus/tests"),
            Path("relaybus-stores/tests/shared"),
            Path("relaybus-stores/tests/sqlite"),
            Path("xtask/src/platforms.rs"),
        ],
        run: platforms::run,
    },
    Part {
        name: "fuzz",
        checks: "A short run of the fuzzer",
        paths: &[
            Group(CODECS),
            Path("fuzz"),
            Path("relaybus/tests/codec"),
            Path("xtask/src/fuzz.rs"),
        ],
        run: |_| fuzz::briefly(),
    },
    Part {
        name: "bench",
        checks: "Every benchmark, briefly",
        paths: &[
            Path("bench"),
            Path("examples/quickstart/data"),
            Path("xtask/src/bench.rs"),
            Path("xtask/src/peers.rs"),
        ],
        run: |_| bench::smoke(),
    },
    Part {
        name: "postgres-newest",
        checks: "The PostgreSQL store's tests on version 18, with the contract's halves swapped",
        paths: POSTGRES_CONTRACT,
        run: on_newest_postgres,
    },
    Part {
        name: "postgres-oldest",
        checks: "The PostgreSQL store's tests on version 13",
        paths: POSTGRES_CONTRACT,
        run: on_oldest_postgres,
    },
    Part {
        name: "postgres-failover",
        checks: "Every kind of handler through a failover that loses commits",
        paths: &[Group(POSTGRES), Group(STORE_API), Group(POSTGRES_TESTS)],
        run: |tally| Servers::start(&[])?.run(gated("postgres-failover"), tally),
    },
    Part {
        name: "network",
        checks: "The PostgreSQL store under real packet loss (needs root)",
        paths: &[
            Group(POSTGRES),
            Group(STORE_API),
            Path("relaybus/src/bus/transaction.rs"),
            Group(POSTGRES_TESTS),
        ],
        run: with_packet_loss,
    },
    Part {
        name: "pooler",
        checks: "The store contract through PgBouncer",
        paths: POSTGRES_CONTRACT,
        run: |tally| Servers::start(&[])?.run(gated("pooler"), tally),
    },
    Part {
        name: "pooler-swapped",
        checks: "The store contract through PgBouncer, with its halves swapped",
        paths: POSTGRES_CONTRACT,
        run: |tally| {
            let suite = swapped(Suite::only("postgres", "pooled::contract::"));
            Servers::start(&[])?.run(vec![suite], tally)
        },
    },
    Part {
        name: "clients",
        checks: "The adapters' contract on each PostgreSQL client, also through PgBouncer",
        paths: CLIENTS_CONTRACT,
        run: |tally| Servers::start(&[])?.run(gated("clients"), tally),
    },
    Part {
        name: "previous-clients",
        checks: "The adapters' contract on the previous release of each client",
        paths: CLIENTS_CONTRACT,
        run: on_previous_clients,
    },
    Part {
        name: "mongodb-newest",
        checks: "MongoDB's store contract on version 8.3",
        paths: MONGODB_CONTRACT,
        run: |tally| on_mongodb(NEWEST_MONGODB, tally),
    },
    Part {
        name: "mongodb-oldest",
        checks: "MongoDB's store contract on version 6.0",
        paths: MONGODB_CONTRACT,
        run: |tally| on_mongodb(OLDEST_MONGODB, tally),
    },
    Part {
        name: "mongodb-swapped",
        checks: "MongoDB's store contract, with its halves swapped",
        paths: MONGODB_CONTRACT,
        run: |tally| {
            let suite = swapped(Suite::only("mongodb", "contract::"));
            Servers::start(&["mongodb"])?.run(vec![suite], tally)
        },
    },
    Part {
        name: "mongodb-sharded",
        checks: "The store contract and the crash test on a sharded outbox, shard keys, and a bus per shard",
        paths: &[
            Group(MONGODB_CONTRACT),
            Group(CRASH_TESTS),
            Group(EXCHANGE_TESTS),
        ],
        run: on_sharded_mongodb,
    },
    Part {
        name: "mongodb-failover",
        checks: "The crash test on a replica set of three",
        paths: &[Group(MONGODB), Group(STORE_API), Group(CRASH_TESTS)],
        run: |tally| Servers::start(&[])?.run(gated("mongodb-failover"), tally),
    },
    Part {
        name: "aftermath",
        checks: "Costs, connections and warnings after restarts, cut connections, full pools and long locks",
        paths: &[
            Group(DISPATCHER),
            Group(STORES),
            Group(STORE_API),
            Path("tests/tests/wakeups"),
        ],
        run: |tally| Servers::start(&[])?.run(gated("aftermath"), tally),
    },
    Part {
        name: "interop",
        checks: "Exchanging events with clients in other languages",
        paths: &[
            Group(CODECS),
            Group(TRANSPORTS),
            Path("relaybus-transports/tests"),
        ],
        run: |tally| Servers::start(&["kafka", "rabbitmq"])?.run(gated("interop"), tally),
    },
    Part {
        name: "collector",
        checks: "OTLP export to the OpenTelemetry Collector's decoder",
        paths: &[
            Group(TELEMETRY),
            Path("relaybus-otel/tests"),
            Path("tests/servers/src/collector"),
        ],
        run: |tally| Servers::start(&["rabbitmq"])?.run(gated("collector"), tally),
    },
    Part {
        name: "catalog",
        checks: "The `relaybus catalog` commands, which build a package of their own",
        paths: &[
            Group(CATALOGS),
            Group(MACROS),
            Path("examples/two-services"),
            Path("relaybus-cli/tests"),
            Path("tests/releases/lists"),
        ],
        run: |tally| Servers::start(&[])?.run(gated("catalog"), tally),
    },
    Part {
        name: "brokers",
        checks: "The transports' slow tests, such as damaged logs, frozen brokers and three-node clusters",
        paths: &[
            Group(TRANSPORTS),
            Group(EXCHANGE_TESTS),
            Path("relaybus-testing/src/transport_suite"),
            Path("relaybus-transports/tests"),
        ],
        run: on_each_broker,
    },
    Part {
        name: "nats",
        checks: "The NATS transport's failures on one and three nodes of two versions, the exchange, and the Python client",
        paths: &[
            Group(CODECS),
            Group(TRANSPORTS),
            Group(EXCHANGE_TESTS),
            Path("relaybus-testing/src/transport_suite"),
            Path("relaybus-transports/tests/nats"),
            Path("tests/servers/src/nats"),
            Path("tests/tests/nats.rs"),
        ],
        run: |tally| Servers::start(&[])?.run(gated("nats"), tally),
    },
    Part {
        name: "drills",
        checks: "The larger examples, the dashboard in a browser, slower incident drills, deployments, and optional features on MongoDB",
        paths: &[
            Group(LIBRARIES),
            Path("docs/changing.md"),
            Path("docs/telemetry.md"),
            Path("examples/mail-outbox"),
            Path("examples/outbox-lab"),
            Path("examples/quickstart"),
            Path("relaybus-cli/tests"),
            Path("relaybus-otel/tests"),
            Path("tests/tests/features"),
        ],
        run: |tally| Servers::start(&["mongodb"])?.run(gated("drills"), tally),
    },
    Part {
        name: "model",
        checks: "Every configuration of both lease models",
        paths: &[
            Path("relaybus-stores/src/mongodb/dispatch/lease"),
            Path("relaybus-stores/src/postgres/dispatch/lease"),
            Path("tests/lease-model"),
        ],
        run: |tally| {
            let suite = Suite::of("model", &[]).with("RELAYBUS_MODEL", "all");
            Servers::start(&[])?.run(vec![suite], tally)
        },
    },
    Part {
        name: "fleet",
        checks: "Costs, connections and waits with up to 60 workers and 300 handlers",
        paths: &[
            Group(DISPATCHER),
            Group(PUBLISHING),
            Group(STORES),
            Group(STORE_API),
            Group(POSTGRES_TESTS),
            Group(MONGODB_TESTS),
            Path("relaybus-stores/tests/sqlite"),
        ],
        run: in_large_fleets,
    },
    Part {
        name: "sizes",
        checks: "Large backlogs, every MongoDB fault, longer random runs, and SQLite's contract with its halves swapped",
        paths: &[
            Group(ADMIN),
            Group(DISPATCHER),
            Group(STORES),
            Group(POSTGRES_CONTRACT),
            Group(MONGODB_TESTS),
            Group(CRASH_TESTS),
            Group(EXCHANGE_TESTS),
            Path("relaybus/src/memory"),
            Path("relaybus-stores/tests/sqlite"),
            Path("tests/src/sim"),
            Path("tests/tests/simulation.rs"),
            Path("tests/tests/wakeups"),
        ],
        run: at_full_size,
    },
    Part {
        name: "sharing",
        checks: "300 generated services against a model, under virtual time",
        paths: &[
            Group(DISPATCHER),
            Path("relaybus/src/memory"),
            Path("relaybus/tests/behaviour"),
        ],
        run: with_many_services,
    },
    Part {
        name: "behaviour",
        checks: "A service's costs and waits compared with earlier releases, and bounds on waits",
        paths: &[
            Group(DISPATCHER),
            Group(PUBLISHING),
            Group(STORES),
            Group(STORE_API),
            Path("tests/releases"),
        ],
        run: compared_and_bounded,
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
const FULL_SIZES: [(&str, &str, &str, &str); 14] = [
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
    ("wakeups", "random_traffic", "RELAYBUS_TRAFFIC_SEEDS", "30"),
];

/// Prints the parts that the arguments select, and runs them unless `--list` is given.
pub(crate) fn run(arguments: &[&str]) -> Outcome {
    let request = Request::parse(arguments)?;
    let changed = match request.since {
        Some(commit) => changes::since(workspace::root(), commit)?,
        None => BTreeSet::new(),
    };
    if let Some(file) = changed.iter().find(|file| is_unlisted(file)) {
        println!("every part is selected, because `{file}` changed and is in no list of paths");
    }
    let parts = request.select(&changed);
    if parts.is_empty() {
        return Ok(format!(
            "nothing ran: {} files changed, and none needs a part of the release gate",
            changed.len()
        ));
    }
    for part in &parts {
        println!("{:<19}{}", part.name, part.checks);
        if let Some(file) = changed.iter().find(|file| contains(part.paths, file)) {
            println!("{:<19}selected by `{file}`", "");
        }
    }
    if request.list_only {
        return Ok(String::new());
    }
    crate::services::install_libraries()?;
    let mut steps: Steps = Steps::default();
    for part in parts {
        steps.step(part.name, part.run);
    }
    steps.finish()
}

/// The command's arguments.
#[derive(Debug, Default)]
struct Request<'a> {
    names: Vec<&'a str>,
    since: Option<&'a str>,
    list_only: bool,
}

impl<'a> Request<'a> {
    fn parse(arguments: &[&'a str]) -> Result<Self, String> {
        let mut request = Self::default();
        let mut arguments = arguments
            .iter()
            .flat_map(|argument| argument.splitn(2, '='));
        while let Some(argument) = arguments.next() {
            match argument {
                "--list" => request.list_only = true,
                "--since" => {
                    let commit = arguments.next().filter(|commit| !commit.starts_with('-'));
                    request.since = Some(commit.ok_or("`--since` needs a commit")?);
                }
                name if PARTS.iter().any(|part| part.name == name) => request.names.push(name),
                other => {
                    return Err(format!(
                        "the release gate has no part or option `{other}`: use `--since COMMIT` or the names that `--list` prints"
                    ));
                }
            }
        }
        Ok(request)
    }

    /// Returns the release checks that were named or that the changed files affect. Without names and `--since`,
    /// returns all.
    fn select(&self, changed: &BTreeSet<String>) -> Vec<&'static Part> {
        let needs_all = (self.names.is_empty() && self.since.is_none())
            || changed.iter().any(|file| is_unlisted(file));
        let is_affected = |part: &Part| changed.iter().any(|file| contains(part.paths, file));
        PARTS
            .iter()
            .filter(|part| needs_all || self.names.contains(&part.name) || is_affected(part))
            .collect()
    }
}

fn is_unlisted(file: &str) -> bool {
    !contains(UNGATED, file) && !PARTS.iter().any(|part| contains(part.paths, file))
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

/// Tests one broker at a time. RabbitMQ runs at a higher CPU priority, and would slow Kafka's restarts until the tests
/// time out.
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

/// Runs the tests in [`FULL_SIZES`] with more data, seeds or time than in the full suite.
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
    use super::{Group, PARTS, Path, Paths, Request, UNGATED, workspace};

    fn selected(arguments: &[&str], changed: &[&str]) -> Vec<&'static str> {
        let changed = changed.iter().map(|&file| file.to_owned()).collect();
        let parts = Request::parse(arguments).unwrap().select(&changed);
        parts.iter().map(|part| part.name).collect()
    }

    fn selected_by(file: &str) -> Vec<&'static str> {
        selected(&["--since", "main"], &[file])
    }

    #[test]
    fn all_release_checks_run_unless_some_are_selected_by_name() {
        for part in PARTS {
            assert_eq!(selected(&[part.name], &[]), [part.name]);
        }
        assert_eq!(selected(&[], &[]).len(), PARTS.len());
        assert_eq!(selected(&["--list"], &[]).len(), PARTS.len());
    }

    #[test]
    fn named_checks_run_in_addition_to_the_checks_for_changed_files() {
        let changed = ["bench/src/main.rs", "fuzz/decode.rs"];
        assert_eq!(
            selected(&["model", "--since", "main"], &changed),
            ["fuzz", "bench", "model"]
        );
    }

    #[test]
    fn changing_an_unclassified_file_selects_every_release_check() {
        for file in [
            "Cargo.lock",
            "new-crate/src/lib.rs",
            "relaybus/src/store_cache.rs",
            "relaybus-stores/src/lanes/mod.rs",
        ] {
            assert_eq!(selected_by(file).len(), PARTS.len(), "{file}");
        }
    }

    #[test]
    fn no_release_check_is_selected_without_a_relevant_change() {
        assert!(selected(&["--since", "main"], &[]).is_empty());
        assert!(selected(&["--since=main"], &[]).is_empty());
        assert!(selected_by("CHANGELOG.md").is_empty());
    }

    #[test]
    fn changing_one_store_selects_its_checks_but_not_those_of_another_store() {
        let parts = selected_by("relaybus-stores/src/mongodb/mod.rs");
        for part in PARTS.iter().filter(|part| part.name.starts_with("mongodb")) {
            assert!(parts.contains(&part.name), "{}", part.name);
        }
        assert!(!parts.contains(&"postgres-newest") && !parts.contains(&"network"));
    }

    #[test]
    fn changing_the_store_api_selects_the_mongodb_and_postgres_client_checks() {
        for file in ["relaybus/src/store/mod.rs", "relaybus/src/attempt/mod.rs"] {
            let parts = selected_by(file);
            assert!(parts.contains(&"mongodb-swapped") && parts.contains(&"clients"));
            assert!(!parts.contains(&"fuzz"));
        }
    }

    #[test]
    fn changing_code_that_the_network_tests_depend_on_selects_those_tests() {
        for file in [
            "relaybus-stores/src/postgres/mod.rs",
            "relaybus/src/attempt/mod.rs",
            "relaybus-stores/tests/postgres/network/mod.rs",
        ] {
            assert!(selected_by(file).contains(&"network"), "{file}");
        }
    }

    #[test]
    fn an_unknown_argument_or_a_missing_commit_is_rejected() {
        let error = |arguments: &[&str]| Request::parse(arguments).unwrap_err();
        assert!(error(&["redis"]).contains("no part or option `redis`"));
        assert_eq!(error(&["--since"]), "`--since` needs a commit");
        assert_eq!(error(&["--since", "--list"]), "`--since` needs a commit");
    }

    #[test]
    fn every_path_that_triggers_a_release_check_exists() {
        fn missing(entry: &Paths) -> Vec<&'static str> {
            match entry {
                Path(path) if workspace::root().join(path).exists() => Vec::new(),
                Path(path) => vec![*path],
                Group(group) => group.iter().flat_map(missing).collect(),
            }
        }
        let entries = PARTS.iter().flat_map(|part| part.paths).chain(UNGATED);
        assert_eq!(Vec::from_iter(entries.flat_map(missing)), [""; 0]);
    }
}
