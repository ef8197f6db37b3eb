//! `--web`: serves the dashboard for the quickstart's store, and keeps importing webhooks.

use std::collections::HashSet;
use std::time::Duration;

use relaybus::admin::Actor;
use relaybus::{Error, RelayBus};
use relaybus_web::Dashboard;

use crate::Result;
use crate::import::{File, import_line};
use crate::report::say;
use crate::tables::{Rows, Tables};

const PAUSE: Duration = Duration::from_millis(500);

/// Serves the dashboard until Ctrl-C. There is no final check, because the user may pause handlers or discard dead
/// letters.
pub async fn show(bus: &RelayBus, tables: &Tables, file: &File, before: &Rows) -> Result {
    let dashboard = Dashboard::new(bus.admin()).probes(bus).hide(["email"]);
    let server = dashboard
        .listen_locally(([127, 0, 0, 1], 0).into(), Actor::new("you"))
        .await?;
    say(format_args!(
        "Serving the dashboard (Ctrl-C to stop): {}",
        server.link()
    ));
    say("Find out why `archive` has dead letters, or pause a handler and watch its backlog grow.");
    tokio::select! {
        ended = server.run() => Ok(ended?),
        ended = keep_importing(bus, tables, file, before) => ended,
        ended = tokio::signal::ctrl_c() => Ok(ended?),
    }
}

/// Imports the file once at full speed, and then repeatedly with a pause after each webhook. Waits while the
/// database is locked or unavailable.
async fn keep_importing(bus: &RelayBus, tables: &Tables, file: &File, before: &Rows) -> Result {
    let existing: HashSet<_> = before.webhooks.iter().map(|row| &row.event_id).collect();
    for (round, line) in (1..).flat_map(|round| file.lines.iter().map(move |line| (round, line))) {
        let id = file.event_id(round, line);
        if existing.contains(&id) {
            continue;
        }
        while let Err(error) = import_line(id.clone(), line, bus, tables).await {
            let Some(Error::Store {
                retryable: true, ..
            }) = error.downcast_ref()
            else {
                return Err(error);
            };
            say(format_args!("The import is trying again: {error}"));
            tokio::time::sleep(PAUSE).await;
        }
        if round > 1 {
            tokio::time::sleep(PAUSE).await;
        }
    }
    Ok(())
}
