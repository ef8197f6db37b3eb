//! `cargo xtask bench`: starts the servers that the benchmarks need, and runs the benchmarks in the release profile.

use std::process::Command;

use relaybus_servers::{Running, Service, kafka, mongodb, nats, postgres, rabbitmq};

use crate::test_command::{finished, of_everything};
use crate::{Outcome, peers, workspace};

/// Each server's name is also a feature of `relaybus-bench`, and the prefix of its benchmark groups.
const SERVERS: &[Service] = &[
    Service {
        variable: "RELAYBUS_BENCH_POSTGRES_URL",
        start: || postgres::with_settings(SETTINGS),
        ..postgres::SERVICE
    },
    Service {
        variable: "RELAYBUS_BENCH_MONGODB_URL",
        ..mongodb::SERVICE
    },
    Service {
        variable: "RELAYBUS_BENCH_KAFKA_BROKERS",
        ..kafka::SERVICE
    },
    Service {
        variable: "RELAYBUS_BENCH_AMQP_URL",
        ..rabbitmq::SERVICE
    },
    Service {
        variable: "RELAYBUS_BENCH_NATS_URL",
        ..nats::SERVICE
    },
];
/// The benchmark group whose results the README quotes. It needs only some of the job queues in `bench/peers`.
const HEADLINE: &str = "postgres-headline";

/// PostgreSQL settings that avoid waiting for the disk. Benchmarks that need durability enable it themselves.
const SETTINGS: &str = "fsync = off\nsynchronous_commit = off\nfull_page_writes = off\nshared_buffers = 1GB\n\
    max_wal_size = 4GB\nmax_connections = 300\nwal_level = replica\n";

/// Runs the benchmark groups whose names start with one of the arguments, or all groups.
pub(crate) fn run(arguments: &[&str]) -> Outcome {
    let groups: Vec<&str> = arguments
        .iter()
        .copied()
        .filter(|argument| !argument.starts_with("--"))
        .collect();
    let wants = |group: &str| {
        groups.is_empty()
            || groups
                .iter()
                .any(|wanted| group.starts_with(wanted) || wanted.starts_with(group))
    };
    let mut wanted = SERVERS.to_vec();
    // The brokers' groups use PostgreSQL too, and NATS is compared with RabbitMQ.
    wanted.retain(|server| match server.name {
        "postgres" => ["postgres", "kafka", "nats", "rabbitmq"]
            .into_iter()
            .any(wants),
        "rabbitmq" => wants("rabbitmq") || wants("nats"),
        name => wants(name),
    });
    let mut command = workspace::cargo();
    command.args(["run", "--release", "--package", "relaybus-bench"]);
    for server in &wanted {
        command.args(["--features", server.name]);
    }
    if wants("postgres-fleet") || wants(HEADLINE) && may_select("CONTENDERS", &["riverqueue"]) {
        command.env(peers::VARIABLE, peers::build_crates(&["riverqueue"])?);
    }
    if wants("postgres-sustained") {
        command.env(
            peers::VARIABLE,
            peers::build_crates(&peers::SUSTAINED_CRATES)?,
        );
    }
    if wants(HEADLINE)
        && may_select("CONTENDERS", &["obix"])
        && may_select("PHASES", &["publish", "handle"])
        && may_select("SCENARIOS", &["unique-keys", "1000-keys", "hot-key"])
    {
        command.env(peers::VARIABLE, peers::build_crates(&["obix"])?);
    }
    if (wants(HEADLINE) || wants("sqlite-headline"))
        && may_select("CONTENDERS", &["gears"])
        && may_select("PHASES", &["combined"])
    {
        command.env(peers::VARIABLE, peers::build_crates(&["gears"])?);
    }
    if wants(HEADLINE)
        && may_select("CONTENDERS", &["client-"])
        && may_select("PHASES", &["handle"])
        && may_select(
            "SCENARIOS",
            &["unique-keys-latency", "unique-keys-round-trips"],
        )
    {
        postgres::install_client_library()?;
        command.args(["--features", "clients"]);
    }
    let servers = Running::start(&wanted)?;
    let status = command
        .envs(servers.variables())
        .arg("--")
        .args(arguments)
        .status()?;
    if status.success() {
        if !arguments.contains(&"--smoke") {
            crate::bench_page::run()?;
        }
        Ok("bench: done".to_owned())
    } else {
        Err(format!("the benchmarks ended with {status}").into())
    }
}

/// Whether the headline filter `RELAYBUS_BENCH_<filter>` is unset or mentions one of `names`. A library that the filters
/// leave out is not built.
fn may_select(filter: &str, names: &[&str]) -> bool {
    let list: String = std::env::var(format!("RELAYBUS_BENCH_{filter}")).unwrap_or_default();
    list.is_empty() || names.iter().any(|&name| list.contains(name))
}

/// Runs the benchmarks briefly, to check that they still work.
pub(crate) fn smoke() -> Outcome {
    // With `--examples`, the dependencies get the same features as in the tests, so Cargo reuses that build.
    finished(of_everything("build").args(["--bin", "relaybus-bench", "--examples"]))?;
    let servers = Running::start(SERVERS)?;
    let mut command = Command::new(workspace::target().join("debug/relaybus-bench"));
    command.current_dir(workspace::root());
    finished(command.envs(servers.variables()).arg("--smoke"))
}
