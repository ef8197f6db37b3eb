//! `cargo xtask bench [group ..]`: measures relaybus, and a baseline in the same run.
#![allow(
    clippy::disallowed_methods,
    clippy::print_stdout,
    clippy::cast_precision_loss,
    reason = "a benchmark measures with real clocks, prints its figures, and divides counts"
)]

mod effort;
mod figures;
mod headline;
mod ids;
mod labels;
#[cfg(feature = "mongodb")]
mod mongodb;
#[cfg(feature = "postgres")]
mod postgres;
mod processes;
mod results;
mod runtime;
mod scheduling;
mod sqlite;
mod wake_up;

use std::process::{Command, ExitStatus};
use std::time::Duration;

use figures::{Figure, Outcome};
use headline::settings::Settings;
use relaybus::BoxError;
use results::Run;

const USAGE: &str = "\
usage: cargo xtask bench [--smoke] [group ...]

Runs the benchmark groups whose names start with one of the arguments, or all groups, and saves
their results in bench/results. bench/README.md lists the groups and describes what they measure.

  --smoke   run each group briefly to check that it works, and do not save the results";

fn main() -> Result<(), BoxError> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if arguments
        .first()
        .is_some_and(|first| first == processes::PROCESS)
    {
        return processes::process(&arguments[1..]);
    }
    if arguments.iter().any(|argument| argument == "--help") {
        println!("{USAGE}");
        return Ok(());
    }
    let smoke = arguments.iter().any(|argument| argument == "--smoke");
    let wanted: Vec<&String> = arguments
        .iter()
        .filter(|argument| argument.as_str() != "--smoke")
        .collect();
    for prefix in &wanted {
        if !all_groups().any(|group| group.starts_with(prefix.as_str())) {
            let known: String = Vec::from_iter(all_groups()).join(", ");
            return Err(format!("`{prefix}` matches none of this build's groups: {known}").into());
        }
    }
    let is_wanted = |group: &str| {
        wanted.is_empty()
            || wanted
                .iter()
                .any(|wanted| group.starts_with(wanted.as_str()))
    };
    let groups: Vec<&str> = all_groups().filter(|group| is_wanted(group)).collect();
    if groups.len() > 1 && !smoke {
        return groups.into_iter().try_for_each(run_in_own_process);
    }
    run_embedded(smoke, &is_wanted)?;
    run_headline(smoke, &is_wanted)?;
    #[cfg(feature = "mongodb")]
    if is_wanted("mongodb-scheduling") {
        let measure = || mongodb::scheduling(smoke);
        run_group("mongodb-scheduling", mongodb::version()?, smoke, &measure)?;
    }
    #[cfg(feature = "mongodb")]
    if is_wanted("mongodb-ids") {
        run_group("mongodb-ids", mongodb::version()?, smoke, &|| {
            mongodb::ids(smoke)
        })?;
    }
    #[cfg(feature = "postgres")]
    for group in postgres::GROUPS.iter().filter(|group| is_wanted(group)) {
        if !(smoke && wanted.is_empty() && postgres::is_slow(group)) {
            postgres::run(group, smoke)?;
        }
    }
    Ok(())
}

fn all_groups() -> impl Iterator<Item = &'static str> {
    let groups: &[&[&str]] = &[
        &[
            "sqlite-ids",
            "sqlite-scheduling",
            "sqlite-processes",
            "sqlite-headline",
        ],
        #[cfg(feature = "mongodb")]
        &["mongodb-headline", "mongodb-ids", "mongodb-scheduling"],
        #[cfg(feature = "postgres")]
        postgres::GROUPS,
    ];
    groups.concat().into_iter()
}

/// Keeps the memory of earlier groups out of a group's results.
fn run_in_own_process(group: &str) -> Result<(), BoxError> {
    let status: ExitStatus = Command::new(std::env::current_exe()?).arg(group).status()?;
    if status.success() {
        return Ok(());
    }
    Err(format!("{group} ended with {status}").into())
}

/// Runs the wanted groups among those that need no server.
fn run_embedded(smoke: bool, is_wanted: &dyn Fn(&str) -> bool) -> Result<(), BoxError> {
    let groups: [(&str, &dyn Fn() -> Outcome); 3] = [
        ("sqlite-ids", &|| {
            runtime::runtime()?.block_on(ids::measure(tempfile::tempdir()?, smoke))
        }),
        ("sqlite-scheduling", &|| sqlite::scheduling(smoke)),
        ("sqlite-processes", &|| {
            let time = Duration::from_millis(if smoke { 200 } else { 5_000 });
            let mut figures: Vec<Figure> = processes::fairness(time)?;
            figures.extend(wake_up::measure(time)?);
            Ok(figures)
        }),
    ];
    for (group, measure) in groups.into_iter().filter(|(group, _)| is_wanted(group)) {
        run_group(group, sqlite::version()?, smoke, measure)?;
    }
    Ok(())
}

/// Runs the wanted headline groups of SQLite and MongoDB.
fn run_headline(smoke: bool, is_wanted: &dyn Fn(&str) -> bool) -> Result<(), BoxError> {
    let settings: Settings = Settings::read(smoke)?;
    if is_wanted("sqlite-headline") {
        let measure = || headline::sqlite::run(&settings);
        run_group("sqlite-headline", sqlite::version()?, smoke, &measure)?;
    }
    #[cfg(feature = "mongodb")]
    if is_wanted("mongodb-headline") {
        let measure = || headline::mongodb::run(&settings);
        run_group("mongodb-headline", mongodb::version()?, smoke, &measure)?;
    }
    Ok(())
}

/// Runs one group and prints its results. Saves them too, unless the run is a smoke run or partial.
fn run_group(
    group: &str,
    software: String,
    smoke: bool,
    measure: &dyn Fn() -> Outcome,
) -> Result<(), BoxError> {
    let run = Run::start(software, smoke);
    let figures: Vec<Figure> = measure().map_err(|error| format!("{group}: {error}"))?;
    let mut rounds: usize = 1;
    for figure in &figures {
        let label: String = labels::label(&figure.name);
        println!("{label:<90} {:>14.2} {}", figure.value, figure.unit);
        rounds = rounds.max(figure.samples.len());
    }
    if smoke {
        return Ok(());
    }
    if group.ends_with("-headline") {
        return Settings::read(smoke)?.save(&run, group, &figures, |figure| &figure.name, &[]);
    }
    run.save(group, rounds, &figures, &[])
}
