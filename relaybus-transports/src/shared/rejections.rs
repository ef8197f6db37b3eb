//! The sends that a reachable broker rejects, for `relaybus status`. They do not affect readiness, because other
//! destinations may work, and a restart would not help.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use relaybus::{Error, Result};
use tokio::time::Instant;

use super::background::{lock, now};

/// A route retries every five minutes by default. After this time, its events were probably sent by another process.
const SHOWN_FOR: Duration = Duration::from_secs(6 * 60);

/// The last rejection of each destination that has accepted nothing since.
#[derive(Default)]
pub(crate) struct Rejections(Mutex<BTreeMap<String, (Instant, String)>>);

impl Rejections {
    /// Notes the outcome of a send. An error that is not retryable concerns one event, which becomes a dead letter.
    pub(crate) fn note(
        &self,
        destination: &str,
        sent: &Result<()>,
        is_rejection: impl FnOnce(&Error) -> bool,
    ) {
        match sent {
            Ok(()) => drop(lock(&self.0).remove(destination)),
            Err(error) if error.is_retryable() && is_rejection(error) => {
                lock(&self.0).insert(destination.to_owned(), (now(), error.to_string()));
            }
            Err(_) => {}
        }
    }

    pub(crate) fn problem(&self) -> Option<String> {
        let mut rejections = lock(&self.0);
        rejections.retain(|_, (at, _)| now() - *at < SHOWN_FOR);
        rejections.values().max().map(|(_, error)| error.clone())
    }
}
