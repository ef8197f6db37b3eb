//! The `mail-outbox` CLI. Each command prints its result as JSON, or an error and exits with a status other than 0.
#![allow(
    clippy::disallowed_methods,
    reason = "a program runs in real time, with real servers"
)]

mod arguments;
mod output;
mod work;

use std::process::ExitCode;

use clap::Parser;
use mail_outbox::{Enqueued, NewJob, Outbox, Result, WorkOptions};
use relaybus::clock::SystemClock;
use serde_json::json;

use arguments::{Arguments, Command};
use output::{print, print_error, print_usage_error};

#[tokio::main]
async fn main() -> ExitCode {
    let arguments: Arguments = match Arguments::try_parse() {
        Ok(arguments) => arguments,
        Err(help) if !help.use_stderr() => help.exit(),
        Err(error) => {
            print_usage_error(&error);
            return ExitCode::from(2);
        }
    };
    match open_and_run(arguments).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            print_error(&*error);
            ExitCode::FAILURE
        }
    }
}

async fn open_and_run(Arguments { command, store }: Arguments) -> Result {
    let work: Option<&WorkOptions> = match &command {
        Command::Work(options) => Some(options),
        _ => None,
    };
    let outbox: Outbox = Outbox::open(&store, work, SystemClock::default()).await?;
    let result: Result = run(&outbox, command).await;
    outbox.bus().stop().await?;
    result
}

async fn run(outbox: &Outbox, command: Command) -> Result {
    if !matches!(command, Command::Setup) {
        require_setup(outbox).await?;
    }
    match command {
        Command::Setup => {
            outbox.setup().await?;
            print(&json!({ "ready": true }))
        }
        Command::Enqueue(arguments) => {
            let job: NewJob = arguments.into_job()?;
            let enqueued: Enqueued = outbox
                .bus()
                .transaction(async |tx| outbox.enqueue(tx, &job).await)
                .await?;
            print(&enqueued)
        }
        Command::Work(options) => work::work(outbox, &options).await,
        Command::Stats => print(&outbox.stats().await?),
        Command::Get { id } => print(&outbox.get(&id).await?),
        Command::Failed { limit, after } => print(&outbox.failed(limit.into(), after).await?),
        Command::Retry { id, force } => {
            outbox.retry(&id, force).await?;
            print(&json!({ "retried": id }))
        }
        Command::Resume => print(&json!({ "ended": outbox.resume().await? })),
        Command::Audit { correlation_id } => print(&outbox.audit(&correlation_id).await?),
    }
}

async fn require_setup(outbox: &Outbox) -> Result {
    match outbox.bus().admin().verify().await {
        Err(relaybus::Error::Configuration { message }) => Err(format!(
            "the database is not ready: check `--store`, or run `mail-outbox setup` ({message})"
        )
        .into()),
        other => Ok(other?),
    }
}
