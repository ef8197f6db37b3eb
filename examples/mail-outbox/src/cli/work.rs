//! The `work` command: runs a worker until a signal asks for a graceful shutdown.

use mail_outbox::{Outbox, Result, WorkOptions};
#[cfg(unix)]
use tokio::signal::unix::{SignalKind, signal};
#[cfg(windows)]
use tokio::signal::windows::{ctrl_break, ctrl_c};

pub(crate) async fn work(outbox: &Outbox, options: &WorkOptions) -> Result {
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .init();
    #[cfg(unix)]
    let (mut terminate, mut interrupt) = (
        signal(SignalKind::terminate())?,
        signal(SignalKind::interrupt())?,
    );
    #[cfg(windows)]
    let (mut terminate, mut interrupt) = (ctrl_break()?, ctrl_c()?);
    outbox.bus().start().await?;
    tracing::info!("the worker has started");
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        () = expire_keys(outbox, options) => {}
    }
    tracing::info!("shutting down: waiting for running sends to finish");
    if !outbox.bus().stop().await?.graceful {
        return Err("the shutdown timed out: check `failed` for unknown deliveries".into());
    }
    tracing::info!("the worker has stopped");
    Ok(())
}

/// Deletes expired keys periodically. The bus does the same for jobs.
async fn expire_keys(outbox: &Outbox, options: &WorkOptions) {
    loop {
        // sleep: keys expire with time, not with an event.
        tokio::time::sleep(options.purge_interval).await;
        if let Err(error) = outbox.expire_keys(options.retain_failed).await {
            tracing::warn!(%error, "could not delete expired keys: the next purge will try again");
        }
    }
}
