//! Runs the six scenarios, prints their reports, and fails if a result differs from the expected one.

use std::fmt::Display;
use std::io::{Write, stderr, stdout};
use std::process::ExitCode;

use outbox_lab::Result;
use outbox_lab::lab::Lab;
use outbox_lab::report::Report;
use outbox_lab::scenarios::Scenario;
use relaybus::{BoxError, observe::ErrorInfo};

const HELP: &str = "\
Runs and explains six scenarios that show why a service needs an outbox and an inbox.

Usage: outbox-lab [postgres://user:password@host/database]

Without an argument, the lab uses SQLite in a temporary folder. With a URL, it creates its own schemas in that
PostgreSQL database and drops them afterwards. A URL needs a build with `--features postgres`.

Exit codes: 0 if all results are as expected, 1 if a result differs, 2 if the lab could not run.";

#[tokio::main]
async fn main() -> ExitCode {
    // `args()` would panic on an argument that is not UTF-8.
    let arguments: Vec<String> = std::env::args_os()
        .skip(1)
        .map(|argument| argument.to_string_lossy().into_owned())
        .collect();
    if arguments.iter().any(|one| one == "--help" || one == "-h") {
        say(HELP);
        return ExitCode::SUCCESS;
    }
    match run(&arguments).await {
        Ok(0) => {
            say("All results are as expected.");
            ExitCode::SUCCESS
        }
        Ok(differences) => {
            complain(format!(
                "results that differ from the expected ones: {differences} (see the lines marked `DIFFERS`)"
            ));
            ExitCode::FAILURE
        }
        Err(error) => {
            complain(with_causes(&error));
            ExitCode::from(2)
        }
    }
}

/// Returns the number of results that differ from the expected ones.
async fn run(arguments: &[String]) -> Result<usize> {
    let mut lab: Lab = open(arguments).await?;
    let outcome: Result<usize> = run_scenarios(&mut lab).await;
    let closed: Result = lab.close().await;
    if let (Err(_), Err(error)) = (&outcome, &closed) {
        complain(with_causes(error));
    }
    let differences: usize = outcome?;
    closed.map(|()| differences)
}

/// Opens the lab that the arguments select. The errors never repeat an argument, because it may contain a password.
async fn open(arguments: &[String]) -> Result<Lab> {
    match arguments {
        [] => Lab::sqlite(),
        [url] if url.starts_with("postgres://") || url.starts_with("postgresql://") => {
            Lab::postgres(url).await
        }
        [_] => Err("the argument is not a PostgreSQL URL: pass `postgres://user:password@host/database`, \
            or no argument to use SQLite"
            .into()),
        _ => Err(format!(
            "expected at most one argument, but got {}: pass one `postgres://` URL, or no argument to use SQLite",
            arguments.len()
        )
        .into()),
    }
}

async fn run_scenarios(lab: &mut Lab) -> Result<usize> {
    say(format!("The outbox lab, on {}\n", lab.database_name()));
    let mut differences: usize = 0;
    for (number, scenario) in (1..).zip(Scenario::ALL) {
        say(format!("{number}. {}\n", scenario.title()));
        let report: Report = scenario.run(lab).await?;
        say(&report);
        differences += report.differences();
    }
    Ok(differences)
}

fn with_causes(error: &BoxError) -> String {
    match error.downcast_ref::<relaybus::Error>() {
        Some(error) => ErrorInfo::of(error).message,
        None => error.to_string(),
    }
}

/// Unlike `println!`, this does not panic on a closed pipe, so the lab still cleans up.
fn say(text: impl Display) {
    let _ = writeln!(stdout(), "{text}");
}

fn complain(text: impl Display) {
    let _ = writeln!(stderr(), "outbox-lab: {text}");
}
