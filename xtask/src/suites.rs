//! The test suites that plain `cargo test` leaves out, run two at a time.
//!
//! Many suites spend most of their time waiting for timers and servers, so a second one fills the idle CPU
//! time. Each suite writes to its own log, which is printed when the suite ends. All suites come from one
//! build, of every member with every feature: any other selection would compile the clients again.

use std::collections::BTreeSet;
use std::error::Error;
use std::fs;
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use relaybus_servers::{Running, SERVICES, halves, postgres, variable};
use serde_json::Value;

use crate::tally::Tally;
use crate::test_command::{counted, of_everything};
use crate::{Outcome, child, newest, workspace};

/// How many suites run at once.
const WORKERS: usize = 2;
/// The slowest suites start first, so that no worker is left with a long one at the end.
const SLOWEST: [&str; 8] = [
    "mongodb",
    "postgres",
    "postgres_pooler",
    "exchange",
    "kafka",
    "crash_mongodb",
    "quickstart",
    "operate",
];
/// Test targets of default members that have more tests when every feature is enabled.
const EXTENDED_BY_FEATURES: [&str; 4] = ["quickstart", "api", "data", "http"];
/// The unit tests.
const UNIT: [&str; 3] = ["--lib", "--bins", "--examples"];

/// One `cargo test` command.
struct Suite {
    name: String,
    command: Command,
    /// Whether it has its own PostgreSQL server, instead of the worker's.
    has_postgres: bool,
}

impl Suite {
    fn new(name: &str, targets: &[&str]) -> Self {
        let mut command = of_everything("test");
        command.arg("--no-fail-fast").args(targets);
        Self {
            name: name.to_owned(),
            command,
            has_postgres: false,
        }
    }
}

/// The command that builds all of them.
pub(crate) fn build() -> Result<Command, Box<dyn Error>> {
    let mut command = of_everything("test");
    command.arg("--no-run").args(UNIT);
    for name in remaining_targets(&workspace::metadata(&["--no-deps"])?) {
        command.args(["--test", &name]);
    }
    Ok(command)
}

/// Runs them against the servers that the environment names, or else against new ones. Tests that inject
/// faults into a server start their own.
pub(crate) fn run(tally: &mut Tally) -> Outcome {
    postgres::install()?;
    postgres::install_pooler()?;
    let mut suites: Vec<Suite> = Vec::new();
    for name in remaining_targets(&workspace::metadata(&["--no-deps"])?) {
        suites.push(Suite::new(&name, &["--test", &name]));
    }
    let mut note = String::new();
    let newest = match newest::start() {
        Ok(found) => Some(found),
        Err(error) if newest::is_asked_for() => return Err(error),
        Err(error) => {
            let asked = newest::ASKED;
            note = format!(
                "; left out the newest PostgreSQL: {error}; set {asked}=1 to make that a failure"
            );
            None
        }
    };
    if let Some((server, version)) = &newest {
        suites.insert(SLOWEST.len(), on_newest_postgres(version, server.address()));
    }
    suites.insert(SLOWEST.len(), Suite::new("doc tests", &["--doc"]));
    suites.insert(SLOWEST.len(), Suite::new("unit tests", &UNIT));

    let failures = run_all(suites, tally)?;
    if failures.is_empty() {
        return Ok(format!("{} passed{note}", tally.passed));
    }
    Err(failures.join("; ").into())
}

/// The store's tests on the newest server, with the other half of the contract's configurations.
fn on_newest_postgres(version: &str, address: &str) -> Suite {
    let mut suite = Suite::new(version, &["--test", "postgres"]);
    suite.has_postgres = true;
    suite
        .command
        .env(postgres::SERVICE.variable, address)
        .env(halves::SWAP, variable(halves::SWAP).map_or("1", |_| ""));
    suite
}

/// Returns a message for each suite that failed.
fn run_all(suites: Vec<Suite>, tally: &mut Tally) -> Result<Vec<String>, Box<dyn Error>> {
    let mut shared = SERVICES.to_vec();
    shared.retain(|service| service.name != postgres::SERVICE.name);
    let shared = Running::start(&shared)?;
    // Tests read the server's counters, which a suite beside them would change.
    let databases = (0..WORKERS).map(|_| Running::start(&[postgres::SERVICE]));
    let mut databases: Vec<Running> = databases.collect::<Result<_, _>>()?;
    if variable(postgres::SERVICE.variable).is_some() {
        databases.truncate(1);
    }
    let queue = Mutex::new(suites.into_iter());
    let results = Mutex::new((tally, Vec::new()));
    std::thread::scope(|threads| {
        for database in &databases {
            let shared: Vec<(&str, &str)> = shared.variables().collect();
            let database: Vec<(&str, &str)> = database.variables().collect();
            let (queue, results) = (&queue, &results);
            threads.spawn(move || {
                let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
                while let Some(mut suite) = next() {
                    suite.command.envs(shared.iter().copied());
                    if !suite.has_postgres {
                        suite.command.envs(database.iter().copied());
                    }
                    let mut own = Tally::default();
                    let outcome = run_one(&mut suite, &mut own);
                    let mut results = results.lock().unwrap_or_else(PoisonError::into_inner);
                    results.0.add(own);
                    results.1.extend(
                        outcome
                            .err()
                            .map(|error| format!("{}: {error}", suite.name)),
                    );
                }
            });
        }
    });
    Ok(results
        .into_inner()
        .unwrap_or_else(PoisonError::into_inner)
        .1)
}

fn run_one(suite: &mut Suite, tally: &mut Tally) -> Outcome {
    let folder = workspace::target().join("test-logs");
    fs::create_dir_all(&folder)?;
    let log = folder.join(suite.name.replace(|c: char| !c.is_alphanumeric(), "_") + ".log");
    println!("--> {}: writing `{}`", suite.name, log.display());
    let started = Instant::now();
    let outcome =
        child::run_logged(&mut suite.command, &log).and_then(|ended| counted(ended, tally));
    println!(
        "{}<-- {}: {} after {:.1} s",
        String::from_utf8_lossy(&fs::read(&log)?),
        suite.name,
        if outcome.is_ok() { "ok" } else { "FAILED" },
        started.elapsed().as_secs_f64()
    );
    outcome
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
            if !is_default || needs_features || EXTENDED_BY_FEATURES.contains(&name) {
                names.insert(name);
            }
        }
    }
    let mut names: Vec<String> = names.into_iter().map(str::to_owned).collect();
    let rank = |name: &String| SLOWEST.iter().position(|slow| slow == name);
    names.sort_by_key(|name| rank(name).unwrap_or(SLOWEST.len()));
    names
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::remaining_targets;

    #[test]
    fn only_targets_that_plain_cargo_test_runs_completely_are_left_out() {
        let test = |name: &str| json!({ "name": name, "kind": ["test"] });
        let on_a_server =
            json!({ "name": "postgres", "kind": ["test"], "required-features": ["postgres"] });
        let metadata = json!({
            "workspace_default_members": ["stores"],
            "packages": [
                { "id": "stores", "targets": [test("sqlite"), test("quickstart"), on_a_server] },
                { "id": "cli", "targets": [test("lint"), { "name": "cli", "kind": ["lib"] }] },
            ],
        });
        assert_eq!(
            remaining_targets(&metadata),
            ["postgres", "quickstart", "lint"]
        );
    }
}
