//! The `work` command: runs a worker until a signal asks for a graceful shutdown.

use mail_outbox::{Outbox, Result, WorkOptions};
use tokio::signal::unix::{Signal, SignalKind, signal};

pub(crate) async fn work(outbox: &Outbox, options: &WorkOptions) -> Result {
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .init();
    let mut terminate: Signal = signal(SignalKind::terminate())?;
    let mut interrupt: Signal = signal(SignalKind::interrupt())?;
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
