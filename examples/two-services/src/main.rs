//! Runs the two services, either in one process with an in-process transport, or in two processes with a broker.

mod broker;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::sync::Arc;

use relaybus::clock::{Clock, SystemClock};
use tokio::process::Command;
use two_services::{Wire, Workload};

type Result<T = ()> = std::result::Result<T, relaybus::BoxError>;

const USAGE: &str =
    "usage: two-services [--broker kafka://..|nats://..|amqp://..] [orders] [directory]";
/// The internal option that runs only the shipping service. Its value is the prefix of the order ids.
const SHIPPING_FOR: &str = "--shipping-for";

#[tokio::main]
async fn main() -> ExitCode {
    match run().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "two-services: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run() -> Result {
    let mut arguments = Vec::from_iter(std::env::args().skip(1));
    let broker = take_option(&mut arguments, "--broker")?;
    let shipping_for = take_option(&mut arguments, SHIPPING_FOR)?;
    if arguments.len() > 2 || arguments.iter().any(|one| one.starts_with('-')) {
        return Err(USAGE.into());
    }
    let orders = arguments
        .first()
        .map_or(Ok(20), |count| count.parse().or(Err(USAGE)))?;
    let temporary = std::env::temp_dir().join(format!("two-services-{}", std::process::id()));
    let directory = arguments.get(1).map_or(temporary.clone(), PathBuf::from);
    std::fs::create_dir_all(&directory)?;
    let prefix = format!("order-{}-", SystemClock::default().now().as_millis());
    let summary = match (broker, shipping_for) {
        (None, _) => in_one_process(&Workload { prefix, orders }, &directory).await,
        (Some(url), None) => orders_process(&Workload { prefix, orders }, &directory, &url).await,
        (Some(url), Some(prefix)) => {
            shipping_process(&Workload { prefix, orders }, &directory, &url).await
        }
    };
    if directory == temporary {
        std::fs::remove_dir_all(temporary)?;
    }
    Ok(writeln!(std::io::stdout(), "{}", summary?.trim_end())?)
}

fn take_option(arguments: &mut Vec<String>, name: &str) -> Result<Option<String>> {
    match arguments.iter().position(|one| one == name) {
        Some(at) if at + 1 == arguments.len() => Err(USAGE.into()),
        at => Ok(at.and_then(|at| arguments.drain(at..=at + 1).next_back())),
    }
}

async fn in_one_process(workload: &Workload, directory: &Path) -> Result<String> {
    let wire = Wire::default();
    let orders = orders::Service::start(directory, Arc::new(wire.endpoint())).await?;
    let shipping = shipping::Service::start(directory, Arc::new(wire.endpoint())).await?;
    let summary = [
        workload.run_orders(&orders).await?,
        workload.wait_for_shipping(&shipping).await?,
    ];
    orders.stop().await?;
    shipping.stop().await?;
    Ok(summary.join("\n"))
}

/// Runs the orders service, and starts the shipping service as a child process. Events wait in the outbox or at the
/// broker until the child is ready.
async fn orders_process(workload: &Workload, directory: &Path, url: &str) -> Result<String> {
    let orders = orders::Service::start(directory, broker::transport(url, "orders").await?).await?;
    let shipping = Command::new(std::env::current_exe()?)
        .args([
            "--broker",
            url,
            SHIPPING_FOR,
            &workload.prefix,
            &workload.orders.to_string(),
        ])
        .arg(directory)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let summary = workload.run_orders(&orders).await?;
    // All shipment events have arrived. This call closes the child's standard input, which signals it to stop.
    let shipping = shipping.wait_with_output().await?;
    orders.stop().await?;
    if !shipping.status.success() {
        return Err(format!("the shipping service ended with {}", shipping.status).into());
    }
    Ok(format!(
        "{summary}\n{}",
        String::from_utf8(shipping.stdout)?
    ))
}

async fn shipping_process(workload: &Workload, directory: &Path, url: &str) -> Result<String> {
    let shipping =
        shipping::Service::start(directory, broker::transport(url, "shipping").await?).await?;
    let summary = workload.wait_for_shipping(&shipping).await?;
    // Wait until the parent closes standard input. Only the main thread blocks, so the bus keeps sending events.
    std::io::read_to_string(std::io::stdin())?;
    shipping.stop().await?;
    Ok(summary)
}
