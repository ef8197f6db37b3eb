//! Checks streams again while the transport runs, because operators edit them.

use std::time::Duration;

use relaybus::{Error, Result};
use serde_json::Value;
use tokio::time::Instant;

use super::connection::Connection;
use super::consumer::Consumer;
use super::error::rejected;
use super::reader::Reader;
use super::stream::Stream;
use crate::shared::background::{lock, now, within};

const INTERVAL: Duration = Duration::from_secs(60);
/// A check needs the cluster's leader, without which streams still work.
const TIMEOUT: Duration = Duration::from_secs(5);

impl Connection {
    /// Rejects a send that the stream would confirm and then lose. A check that cannot be made passes.
    pub(super) async fn check_before_sending(&self, subject: &str) -> Result<()> {
        match lock(&self.next_checks).get_mut(subject) {
            // Other sends continue during this check.
            Some(Some(due)) if now() >= *due => *due = now() + INTERVAL,
            Some(_) => return Ok(()),
            None => {}
        }
        let reading = async {
            let name = self.unless_denied("$JS.API.STREAM.NAMES", self.stream_of(subject));
            match name.await.transpose()? {
                Some(name) => {
                    let subject = format!("$JS.API.STREAM.INFO.{name}");
                    (self.unless_denied(&subject, self.stream(&name)).await).transpose()
                }
                None => Ok(None),
            }
        };
        let found = within(TIMEOUT, reading).await;
        let due = (!matches!(found, Some(Ok(None)))).then(|| now() + INTERVAL);
        if let Some(Ok(Some(stream))) = found {
            // Other programs' consumers make `interest` retention safe.
            let retention = stream.check_retention().err();
            let retention = retention.filter(|_| stream.consumers == 0);
            if let Some(error) = retention.or(stream.check_limits().err()) {
                self.check_again(subject);
                return Err(rejected(subject, error));
            }
        }
        lock(&self.next_checks).insert(subject.to_owned(), due);
        Ok(())
    }

    /// Makes the next send check the stream, which may be created or replaced by then.
    pub(super) fn check_again(&self, subject: &str) {
        lock(&self.next_checks).retain(|known, due| known != subject || due.is_none());
    }
}

/// What a reader has found when it last looked for its subject's stream.
pub(super) struct Routing {
    checked_at: Instant,
    config: Option<Value>,
    /// Whether another stream now captures the subject. The reader finishes the old stream first.
    pub(super) has_moved: bool,
    /// Whether the reader knows that no former stream must be finished before this one.
    pub(super) is_next: bool,
    /// Whether the group's record names this stream.
    pub(super) is_recorded: bool,
}

impl Routing {
    pub(super) fn new() -> Self {
        Self {
            checked_at: now(),
            config: None,
            has_moved: false,
            is_next: false,
            is_recorded: false,
        }
    }
}

impl Reader {
    /// Reports why new messages would not arrive or could be lost. The reader continues, because the stream may still
    /// have unread ones.
    pub(super) async fn check_routing(&mut self, current: Option<&Stream>) {
        let routing = &mut self.routing;
        let is_edited = current.is_some_and(|stream| {
            let before = routing.config.replace(stream.config.clone());
            before.as_ref() != Some(&stream.config)
        });
        let is_wrong = routing.has_moved || lock(&self.status).misrouting.is_some();
        if !is_edited && !is_wrong && now() - routing.checked_at < INTERVAL {
            return;
        }
        let locating = Consumer::locate(&self.connection, &self.consumer.subject);
        let found = within(TIMEOUT, locating).await;
        routing.checked_at = now();
        let (misrouting, risk) = match found {
            Some(Ok(stream)) => {
                routing.has_moved = stream.name != self.consumer.stream;
                (
                    None,
                    stream.check_retention().and(stream.check_limits()).err(),
                )
            }
            Some(Err(error @ Error::Configuration { .. })) => (Some(error), None),
            _ => return,
        };
        self.report_settings(misrouting, risk);
    }
}
