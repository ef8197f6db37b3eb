//! The worker process of an incident. It is the test program itself, started again with [`ROLE`] set.

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use relaybus::{
    BoxError, DispatcherOptions, Envelope, Error, Event, Handler, OnDead, RelayBus, RetryPolicy,
};
use relaybus_tests::database::{StoreOptions, open};
use serde::{Deserialize, Serialize};
use sqlx::{Connection, Executor, PgConnection};

/// The environment variable that lists the worker's options: [`OLD`], `broken` and `supervised`.
pub(super) const ROLE: &str = "RELAYBUS_TEST_WORKER";
pub(super) const WORK: &str = "shop.work";
/// A second handler, which not every version of the service has.
pub(super) const OLD: &str = "shop.old";

/// An event whose handler simulates the failure named in `fault`, for as long as a file with that name exists.
#[derive(Event, Serialize, Deserialize)]
#[event("job.v1", key = key)]
pub(super) struct Job {
    pub(super) key: Option<String>,
    pub(super) fault: String,
}

/// In a worker process, runs the worker until the file `stop` appears, and exits.
pub(super) fn run_if_requested() {
    let Ok(role) = std::env::var(ROLE) else {
        return;
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.unwrap().block_on(async {
        let [address, database] = ["RELAYBUS_STORE", "RELAYBUS_SCHEMA"]
            .map(|name| std::env::var(name).unwrap_or_default());
        // The retry delay outlasts the test, except in a `supervised` worker, which must retry soon after a crash.
        let delay = Duration::from_millis(if role.contains("supervised") {
            500
        } else {
            1 << 38
        });
        let retry = RetryPolicy {
            attempts: Some(80),
            initial_delay: delay,
            max_delay: delay,
            ..RetryPolicy::default()
        };
        let is_broken: bool = role.contains("broken");
        let store = open(&address, &database, StoreOptions::default()).await;
        let mut bus = RelayBus::builder(store.unwrap())
            .source("shop")
            .durable_subscriptions(true)
            .retry(retry)
            .dispatcher(
                DispatcherOptions::default()
                    .poll_interval("300ms")
                    .lease("9s")
                    .concurrency(4),
            )
            .handler(
                Handler::new(WORK, move |job: Envelope<Job>, _| work(job, is_broken))
                    .on_dead(OnDead::Park),
            );
        if role.contains(OLD) {
            bus = bus.handler(Handler::new(OLD, |job: Envelope<Job>, _| async move {
                record(OLD, job.id.as_str())
            }));
        }
        let bus = bus.build().unwrap();
        bus.start().await.unwrap();
        record("started", &std::process::id().to_string()).unwrap();
        wait_while(|| !Path::new("stop").exists()).await;
        bus.stop().await.unwrap();
    });
    std::process::exit(0);
}

async fn work(job: Envelope<Job>, is_broken: bool) -> Result<(), BoxError> {
    let fault: &str = &job.payload.fault;
    // sleep: keeps this worker busy, so that on SQLite the second worker also gets events.
    tokio::time::sleep(Duration::from_millis(20)).await;
    match fault {
        _ if is_broken => return Err("the disk is full".into()),
        "invoice" => {
            let mut connection: PgConnection =
                PgConnection::connect(&std::env::var("RELAYBUS_STORE")?).await?;
            connection
                .execute("INSERT INTO invoices DEFAULT VALUES")
                .await?;
        }
        _ if !Path::new(fault).exists() => {}
        "crash" => std::process::exit(9),
        "fail" => return Err("the tax service is down".into()),
        "reject" => return Err(Error::non_retryable("the account is closed").into()),
        _ => wait_while(|| Path::new(fault).exists()).await,
    }
    record(WORK, job.id.as_str())
}

async fn wait_while(lasts: impl Fn() -> bool) {
    while lasts() {
        // sleep: the test changes the file from another process.
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

fn record(file: &str, line: &str) -> Result<(), BoxError> {
    let mut file = std::fs::File::options()
        .create(true)
        .append(true)
        .open(file)?;
    Ok(file.write_all(format!("{line}\n").as_bytes())?)
}
