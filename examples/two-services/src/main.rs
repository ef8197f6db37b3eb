//! Runs the two services: in one process with a wire between them, or as two with a broker.

mod broker;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::sync::Arc;

use relaybus::clock::{Clock, SystemClock};
use tokio::process::Command;
use two_services::{Day, Wire};

type Result<T = ()> = std::result::Result<T, relaybus::BoxError>;

const USAGE: &str = "usage: two-services [--broker kafka://..|amqp://..] [orders] [directory]";
/// Makes this program the process of the shipping service, for the orders that begin so.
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
    let own = std::env::temp_dir().join(format!("two-services-{}", std::process::id()));
    let directory = arguments.get(1).map_or(own.clone(), PathBuf::from);
    std::fs::create_dir_all(&directory)?;
    let prefix = format!("order-{}-", SystemClock::default().now().as_millis());
    let told = match (broker, shipping_for) {
        (None, _) => in_one_process(&Day { prefix, orders }, &directory).await,
        (Some(url), None) => orders_process(&Day { prefix, orders }, &directory, &url).await,
        (Some(url), Some(prefix)) => {
            shipping_process(&Day { prefix, orders }, &directory, &url).await
        }
    };
    if directory == own {
        std::fs::remove_dir_all(own)?;
    }
    Ok(writeln!(std::io::stdout(), "{}", told?.trim_end())?)
}

fn take_option(arguments: &mut Vec<String>, name: &str) -> Result<Option<String>> {
    match arguments.iter().position(|one| one == name) {
        Some(at) if at + 1 == arguments.len() => Err(USAGE.into()),
        at => Ok(at.and_then(|at| arguments.drain(at..=at + 1).next_back())),
    }
}

async fn in_one_process(day: &Day, directory: &Path) -> Result<String> {
    let wire = Wire::default();
    let orders = orders::Service::start(directory, Arc::new(wire.end())).await?;
    let shipping = shipping::Service::start(directory, Arc::new(wire.end())).await?;
    let told = [
        day.of_orders(&orders).await?,
        day.of_shipping(&shipping).await?,
    ];
    orders.stop().await?;
    shipping.stop().await?;
    Ok(told.join("\n"))
}

/// It does not wait for the other process to be ready: events wait in the outbox or at the broker.
async fn orders_process(day: &Day, directory: &Path, url: &str) -> Result<String> {
    let orders = orders::Service::start(directory, broker::transport(url, "orders").await?).await?;
    let shipping = Command::new(std::env::current_exe()?)
        .args([
            "--broker",
            url,
            SHIPPING_FOR,
            &day.prefix,
            &day.orders.to_string(),
        ])
        .arg(directory)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let told = day.of_orders(&orders).await?;
    // This closes its input, which tells it that all its answers have arrived.
    let shipping = shipping.wait_with_output().await?;
    orders.stop().await?;
    if !shipping.status.success() {
        return Err(format!("the shipping service ended with {}", shipping.status).into());
    }
    Ok(format!("{told}\n{}", String::from_utf8(shipping.stdout)?))
}

async fn shipping_process(day: &Day, directory: &Path, url: &str) -> Result<String> {
    let shipping =
        shipping::Service::start(directory, broker::transport(url, "shipping").await?).await?;
    let told = day.of_shipping(&shipping).await?;
    // It blocks the main thread only: the bus goes on sending on the runtime's workers.
    std::io::read_to_string(std::io::stdin())?;
    shipping.stop().await?;
    Ok(told)
}
