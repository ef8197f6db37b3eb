//! The test suites that plain `cargo test` leaves out, several at a time.
//!
//! Many suites spend much of their time waiting for timers and servers, so the others fill the idle CPU time. Each suite
//! writes to its own log, which is printed when the suite ends. All suites come from one build, of every member with every
//! feature: any other selection would compile the clients again.

use std::collections::BTreeSet;
use std::error::Error;
use std::fs;
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use relaybus_servers::{Running, SERVICES, Service, mongodb, postgres, variable};
use serde_json::Value;

use crate::steps::seconds;
use crate::tally::Tally;
use crate::test_command::{counted, of_everything, succeeded, with_large_inputs};
use crate::{Outcome, child, cpu, release, workspace};

/// How many suites run at once.
const WORKERS: usize = 3;
/// The slowest suites. They start first, so that the run does not end with one long suite running alone.
const SLOWEST: [&str; 9] = [
    "mongodb",
    "postgres",
    "features",
    "kafka",
    "exchange",
    "postgres_failures",
    "rabbitmq",
    "crash",
    "operate",
];
/// Plain `cargo test` has already run the tests of this package with all its features.
const TESTED_ALREADY: [&str; 2] = ["--exclude", "relaybus"];
/// Libraries without unit tests, for which `--lib` would link an empty test program even with `test = false`. A few others
/// have none either, but excluding them would change the features of dependencies and compile those again.
const WITHOUT_UNIT_TESTS: [&str; 10] = [
    "contracts",
    "orders",
    "outbox-lab",
    "relaybus-cli-shelf",
    "relaybus-lease-model",
    "relaybus-ui-clients",
    "relaybus-ui-renamed",
    "relaybus-ui-tests",
    "shipping",
    "two-services",
];

/// The tests of the release gate that the full suite runs too, so that it uses every feature once, as (test target, test name
/// filter). Each row is a suite of its own, and therefore fails if its filter matches no test.
const SMOKE_TESTS: &[(&str, &str)] = &[
    ("commands", "catalog::a_breaking_change_fails_"),
    ("clients", "_work_on_a_direct_connection"),
    ("wakeups", "a_restart_behind_pgbouncer_"),
    ("operate", "_the_cause_of_each_incident_on_postgres"),
    ("operate", "browser::dashboard_pages_update_live"),
    ("features", "_loses_no_event_in_any_deployment_order"),
    ("features", "mongodb::global_concurrency_and_global_rate_"),
    ("features", "mongodb::a_job_"),
    ("mongodb", "sharded::a_batch_reaches_a_shard_"),
    ("mail", "sealing::an_encrypted_reset_link_"),
    ("lab", "command_line::the_lab_passes_on_postgres"),
    ("quickstart", "postgres::a_later_run_imports_"),
    ("quickstart", "mongodb::the_final_check_detects_"),
    ("quickstart", "metrics::prometheus_answers_"),
    ("commands", "catalog::schemas_are_exported_"),
];

/// One `cargo test` command.
pub(crate) struct Suite {
    pub(crate) name: String,
    pub(crate) command: Command,
}

impl Suite {
    /// The tests of one target, with these arguments for the test program.
    pub(crate) fn of(target: &str, arguments: &[&str]) -> Self {
        let mut suite: Self = Self::new(target, &["--test", target, "--"]);
        suite.command.args(arguments);
        suite
    }

    /// The tests of one target whose names contain `filter`.
    pub(crate) fn only(target: &str, filter: &str) -> Self {
        Self {
            name: format!("{target} {}", filter.replace("::", " ")),
            ..Self::of(target, &[filter])
        }
    }

    /// The tests of one target, except those that belong to the release gate.
    pub(crate) fn ungated(target: &str, arguments: &[&str]) -> Self {
        let mut suite: Self = Self::of(target, arguments);
        for (_, filter) in release::tests().filter(|(own, _)| *own == target) {
            suite.command.args(["--skip", filter]);
        }
        suite
    }

    /// Sets an environment variable, which may name a server to use instead of the usual one.
    pub(crate) fn with(mut self, variable: &str, value: &str) -> Self {
        self.command.env(variable, value);
        self
    }

    fn new(name: &str, targets: &[&str]) -> Self {
        let mut command: Command = of_everything("test");
        command
            .args(TESTED_ALREADY)
            .arg("--no-fail-fast")
            .args(targets);
        Self {
            name: name.to_owned(),
            command,
        }
    }
}

/// Builds the test executables for `cargo xtask test`.
pub(crate) fn build() -> Outcome {
    let metadata: Value = workspace::metadata(&["--no-deps"])?;
    let mut command: Command = Suite::new("build", &["--no-run"]).command;
    for name in remaining_targets(&metadata) {
        command.args(["--test", &name]);
    }
    for (target, _) in SMOKE_TESTS {
        command.args(["--test", target]);
    }
    succeeded(&mut command)?;
    let mut unit_tests: Command = Suite::new("build", &unit_targets(&metadata)).command;
    succeeded(unit_tests.arg("--no-run"))
}

/// The command that builds one test target of the full suite.
pub(crate) fn build_one(target: &str) -> Command {
    Suite::new(target, &["--no-run", "--test", target]).command
}

/// Returns the suites that `cargo xtask test` runs in addition to plain `cargo test`.
pub(crate) fn remaining() -> Result<Vec<Suite>, Box<dyn Error>> {
    let metadata: Value = workspace::metadata(&["--no-deps"])?;
    let targets: Vec<String> = remaining_targets(&metadata);
    let mut suites: Vec<Suite> = targets
        .iter()
        .map(|name| Suite::ungated(name, &[]))
        .collect();
    let smoke_tests = SMOKE_TESTS
        .iter()
        .map(|(target, filter)| Suite::only(target, filter));
    suites.splice(SLOWEST.len()..SLOWEST.len(), smoke_tests);
    suites.insert(SLOWEST.len(), Suite::new("doc tests", &["--doc"]));
    suites.insert(
        SLOWEST.len(),
        Suite::new("unit tests", &unit_targets(&metadata)),
    );
    Ok(suites)
}

/// The servers that the environment names, or else new ones. Tests that inject faults into a server start their own.
pub(crate) struct Servers {
    shared: Running,
    /// The databases of each concurrently running suite. Tests read PostgreSQL's server-wide counters, and on MongoDB
    /// a new subscription waits for the transactions of the whole server.
    databases: Vec<Running>,
}

impl Servers {
    /// Installs and starts PostgreSQL and the services with these names.
    pub(crate) fn start(names: &[&str]) -> Result<Self, Box<dyn Error>> {
        postgres::install()?;
        postgres::install_pooler()?;
        let (mut own, shared): (Vec<Service>, Vec<Service>) = SERVICES
            .iter()
            .copied()
            .filter(|service| names.contains(&service.name))
            .partition(|service| service.name == mongodb::SERVICE.name);
        own.push(postgres::SERVICE);
        let workers: usize = variable(postgres::SERVICE.variable).map_or(WORKERS, |_| 1);
        let databases = (0..workers).map(|_| Running::start(&own));
        Ok(Self {
            shared: Running::start(&shared)?,
            databases: databases.collect::<Result<_, _>>()?,
        })
    }

    /// Runs the suites, and prints the time of each.
    pub(crate) fn run(&self, suites: Vec<Suite>, tally: &mut Tally) -> Outcome {
        let queue = Mutex::new(suites.into_iter());
        let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
        let ended: Mutex<Vec<Ended>> = Mutex::default();
        std::thread::scope(|threads| {
            for database in &self.databases {
                let variables: Vec<(&str, &str)> = self
                    .shared
                    .variables()
                    .chain(database.variables())
                    .collect();
                let servers: Vec<u32> = database.processes().map(|(_, process)| process).collect();
                let (next, ended) = (&next, &ended);
                threads.spawn(move || {
                    while let Some(suite) = next() {
                        let one: Ended = run_one(suite, &variables, &servers);
                        ended
                            .lock()
                            .unwrap_or_else(PoisonError::into_inner)
                            .push(one);
                    }
                });
            }
        });
        let mut ended: Vec<Ended> = ended.into_inner().unwrap_or_else(PoisonError::into_inner);
        ended.sort_by_key(|one| std::cmp::Reverse(one.cpu));
        println!("\n{:>10}{:>10}  suite", "elapsed", "CPU");
        let mut failures: Vec<String> = Vec::new();
        for one in ended {
            println!(
                "{:>10}{:>10}  {}",
                seconds(one.took),
                seconds(one.cpu),
                one.name
            );
            tally.add(one.tally);
            failures.extend(one.failure.map(|error| format!("{}: {error}", one.name)));
        }
        for (name, process) in self.shared.processes() {
            println!(
                "{:>20}  shared {name} server",
                seconds(cpu::of_tree(&[process]))
            );
        }
        if failures.is_empty() {
            return Ok(format!("{} passed", tally.passed));
        }
        Err(failures.join("; ").into())
    }
}

struct Ended {
    name: String,
    tally: Tally,
    took: Duration,
    /// The suite's CPU time, including its database servers and any non-daemon servers that its tests started.
    cpu: Duration,
    failure: Option<String>,
}

fn run_one(mut suite: Suite, variables: &[(&str, &str)], servers: &[u32]) -> Ended {
    for (name, value) in variables {
        if suite.command.get_envs().all(|(set, _)| set != *name) {
            suite.command.env(name, value);
        }
    }
    let folder = workspace::target().join("test-logs");
    let log = folder.join(suite.name.replace(' ', "_") + ".log");
    println!("--> {}: writing `{}`", suite.name, log.display());
    let (started, before): (Instant, Duration) = (Instant::now(), cpu::of_tree(servers));
    let (mut tally, mut cpu): (Tally, Duration) = Default::default();
    let outcome: Outcome = (|| {
        fs::create_dir_all(folder)?;
        let finished = child::run_logged(with_large_inputs(&mut suite.command), &log)?;
        cpu = finished.cpu + cpu::of_tree(servers).saturating_sub(before);
        counted(finished, &mut tally)
    })();
    let failure: Option<String> = match outcome {
        Ok(_) if tally.passed == 0 => Some("no test ran: correct the suite's filter".to_owned()),
        outcome => outcome.err().map(|error| error.to_string()),
    };
    println!(
        "{}<-- {}: {}",
        String::from_utf8_lossy(&fs::read(&log).unwrap_or_default()),
        suite.name,
        if failure.is_none() { "ok" } else { "FAILED" },
    );
    Ended {
        name: suite.name,
        tally,
        took: started.elapsed(),
        cpu,
        failure,
    }
}

/// The arguments that select the unit tests. `--bins` would also link the programs that have `test = false`.
fn unit_targets(metadata: &Value) -> Vec<&str> {
    let targets = workspace::packages(metadata)
        .iter()
        .filter_map(|package| package["targets"].as_array())
        .flatten();
    let programs = targets.filter(|target| target["kind"][0] == "bin" && target["test"] == true);
    let programs = programs
        .filter_map(|target| Some(["--bin", target["name"].as_str()?]))
        .flatten();
    ["--lib", "--examples"]
        .into_iter()
        .chain(programs)
        .chain(
            WITHOUT_UNIT_TESTS
                .into_iter()
                .flat_map(|name| ["--exclude", name]),
        )
        .collect()
}

/// The names of the test targets that plain `cargo test` does not run completely, the slowest first.
fn remaining_targets(metadata: &Value) -> Vec<String> {
    let defaults = metadata["workspace_default_members"].as_array();
    let mut names: BTreeSet<&str> = BTreeSet::new();
    for package in workspace::packages(metadata) {
        let is_default = defaults.is_some_and(|members| members.contains(&package["id"]));
        let targets = package["targets"].as_array().into_iter().flatten();
        for target in targets.filter(|target| target["kind"][0] == "test") {
            let name = target["name"].as_str().unwrap_or_default();
            let needs_features = target["required-features"].is_array();
            if !is_default || needs_features {
                names.insert(name);
            }
        }
    }
    names.retain(|name| !release::tests().any(|test| test == (*name, "")));
    let mut names: Vec<String> = names.into_iter().map(str::to_owned).collect();
    let rank = |name: &String| SLOWEST.iter().position(|slow| slow == name);
    names.sort_by_key(|name| rank(name).unwrap_or(SLOWEST.len()));
    names
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use serde_json::json;

    use super::{WITHOUT_UNIT_TESTS, remaining_targets, workspace};

    fn has_tests(path: &Path) -> bool {
        if path.is_dir() {
            return fs::read_dir(path)
                .unwrap()
                .any(|entry| has_tests(&entry.unwrap().path()));
        }
        let text = fs::read_to_string(path).unwrap_or_default();
        ["cfg(test)", "#[test]", "#[tokio::test"]
            .iter()
            .any(|attribute| text.contains(attribute))
    }

    #[test]
    fn no_package_with_unit_tests_is_excluded_from_the_unit_test_run() {
        let metadata = workspace::metadata(&["--no-deps"]).unwrap();
        let is_tested = |name: &str| {
            let mut packages = workspace::packages(&metadata).iter();
            let package = packages.find(|package| package["name"] == name).unwrap();
            let manifest = Path::new(package["manifest_path"].as_str().unwrap());
            has_tests(&manifest.with_file_name("src"))
        };
        assert!(is_tested("xtask"));
        for name in WITHOUT_UNIT_TESTS {
            assert!(
                !is_tested(name),
                "remove `{name}` from `WITHOUT_UNIT_TESTS`"
            );
        }
    }

    #[test]
    fn a_test_target_is_skipped_only_if_cargo_test_already_runs_all_its_tests() {
        let test = |name: &str| json!({ "name": name, "kind": ["test"] });
        let on_a_server =
            json!({ "name": "postgres", "kind": ["test"], "required-features": ["postgres"] });
        let metadata = json!({
            "workspace_default_members": ["stores"],
            "packages": [
                { "id": "stores", "targets": [test("sqlite"), on_a_server] },
                { "id": "cli", "targets": [test("lint"), { "name": "cli", "kind": ["lib"] }] },
            ],
        });
        assert_eq!(remaining_targets(&metadata), ["postgres", "lint"]);
    }
}
