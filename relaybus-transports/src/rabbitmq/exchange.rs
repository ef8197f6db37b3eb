//! Declares, finds and binds to an exchange. One that exists is used however its owner declared it.
//!
//! The client and the broker log every rejected request as an error, including the check for a missing exchange. So
//! an exchange is declared the first time, and checked for once it is known to exist.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join;
use lapin::options::{ExchangeDeclareOptions, QueueBindOptions};
use lapin::types::{FieldTable, ShortString};
use lapin::{Channel, ExchangeKind};
use relaybus::Result;
use relaybus::clock::{Clock, SystemClock};

use super::connection::{Link, close_channel};
use super::error::{
    ACCESS_REFUSED, NOT_FOUND, PRECONDITION_FAILED, aborted, cannot, reply_code, unavailable,
};
use crate::shared::background::lock;

#[derive(Clone)]
pub(super) struct Exchange {
    pub(super) name: ShortString,
    /// `None` for an exchange that only its owner may declare.
    kind: Option<ExchangeKind>,
    history: Arc<Mutex<History>>,
}

#[derive(Default)]
struct History {
    /// Whether the exchange has ever been declared or found.
    has_existed: bool,
    is_missing: bool,
    /// The monotonic time at which the exchange last came back.
    returned_at: Option<Duration>,
    /// The patterns whose last bind overlapped a deletion of the exchange.
    raced_patterns: BTreeSet<ShortString>,
}

impl Exchange {
    pub(super) fn new(name: ShortString, kind: Option<ExchangeKind>) -> Self {
        Self {
            name,
            kind,
            history: Arc::default(),
        }
    }

    pub(super) fn is_foreign(&self) -> bool {
        self.kind.is_none()
    }

    pub(super) fn note_missing(&self) {
        lock(&self.history).is_missing = true;
    }

    /// Fails for `rebind_time` after the exchange has come back. It has lost its bindings, and a message would count as
    /// sent as soon as the first group has restored its own.
    pub(super) fn check_rebound(&self, rebind_time: Duration) -> lapin::Result<()> {
        let (name, now) = (&self.name, SystemClock::default().monotonic());
        match lock(&self.history).returned_at {
            Some(at) if now.saturating_sub(at) < rebind_time => Err(aborted(format!(
                "the exchange `{name}` was missing, so sends wait {rebind_time:?} for all groups to bind their queues"
            ))),
            _ => Ok(()),
        }
    }

    /// Declares the exchange or checks that it exists.
    pub(super) async fn ensure(&self, link: &Link) -> Result<()> {
        let name = &self.name;
        let channel = self.channel(link).await.map_err(|error| match (&self.kind, reply_code(&error)) {
            (None, Some(NOT_FOUND)) => unavailable(format!(
                "the broker is reachable, but the exchange `{name}` does not exist, and `existing_exchange` never declares it: start the service that owns it; only `fail_on_connect_error(false)` lets this service start first"
            )),
            (None, _) => cannot(&format!("find the exchange `{name}`"), &error),
            (Some(_), _) => cannot(&format!("declare the exchange `{name}`"), &error),
        })?;
        close_channel(&channel).await;
        Ok(())
    }

    /// Declares or finds the exchange, and returns a new channel.
    pub(super) async fn channel(&self, link: &Link) -> lapin::Result<Channel> {
        if self.kind.is_none() || lock(&self.history).has_existed {
            match self.request(link, None).await {
                Err(error) if self.kind.is_some() && is_rejection(&error) => {}
                found => return found,
            }
        }
        match self.request(link, self.kind.clone()).await {
            Err(rejection) if is_rejection(&rejection) => match self.request(link, None).await {
                Err(error) if is_rejection(&error) => Err(rejection),
                found => found,
            },
            declared => declared,
        }
    }

    /// Binds the transport's queue to this exchange.
    ///
    /// If a bind overlaps the exchange's deletion, RabbitMQ 4.2 keeps a binding that never routes, and ignores every
    /// later bind that is equal to it. So the next bind carries a unique argument. Unbinding instead could lose
    /// messages, or delete an auto-delete exchange.
    #[expect(
        clippy::disallowed_methods,
        reason = "the argument must differ between processes"
    )]
    pub(super) async fn bind(
        &self,
        channel: &Channel,
        queue: &ShortString,
        pattern: &ShortString,
    ) -> lapin::Result<()> {
        let mut arguments = FieldTable::default();
        if lock(&self.history).raced_patterns.contains(pattern) {
            arguments.insert("x-relaybus-rebound".into(), fastrand::i32(0..).into());
        }
        let binding = channel.queue_bind(
            queue.clone(),
            self.name.clone(),
            pattern.clone(),
            QueueBindOptions::default(),
            arguments,
        );
        // Send the check with the bind, because the owner could recreate the exchange within a round trip.
        let (bound, found) = join(binding, self.declare(channel, None)).await;
        bound?;
        if found.as_ref().err().and_then(reply_code) == Some(NOT_FOUND) {
            lock(&self.history).raced_patterns.insert(pattern.clone());
        } else {
            lock(&self.history).raced_patterns.remove(pattern);
        }
        found
    }

    /// Calls `declare` on a new channel.
    async fn request(&self, link: &Link, kind: Option<ExchangeKind>) -> lapin::Result<Channel> {
        let channel = link.channel().await?;
        let declared = self.declare(&channel, kind).await;
        if declared.as_ref().err().and_then(reply_code) == Some(NOT_FOUND) {
            self.note_missing();
        }
        declared?;
        let mut history = lock(&self.history);
        history.has_existed = true;
        if std::mem::take(&mut history.is_missing) {
            history.returned_at = Some(SystemClock::default().monotonic());
        }
        Ok(channel)
    }

    /// Declares the exchange. Without a `kind`, it only checks that the exchange exists.
    async fn declare(&self, channel: &Channel, kind: Option<ExchangeKind>) -> lapin::Result<()> {
        let options = ExchangeDeclareOptions {
            passive: kind.is_none(),
            durable: true,
            ..Default::default()
        };
        channel
            .exchange_declare(
                self.name.clone(),
                kind.unwrap_or_default(),
                options,
                FieldTable::default(),
            )
            .await
    }
}

fn is_rejection(error: &lapin::Error) -> bool {
    matches!(
        reply_code(error),
        Some(ACCESS_REFUSED | NOT_FOUND | PRECONDITION_FAILED)
    )
}
