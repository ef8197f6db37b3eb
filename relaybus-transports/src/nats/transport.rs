//! Implements `Transport` for NATS JetStream.

use std::fmt;
use std::sync::{Arc, Mutex};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use relaybus::codec::Binding;
use relaybus::store::stable_hash;
use relaybus::transport::{ApplyWireTypes, Inbox, SendRequest, Transport, WireType};
use relaybus::{Error, Result};
use tokio::sync::{OnceCell, watch};
use tokio::task::AbortHandle;

use super::connection::{Connection, REQUEST_TIMEOUT};
use super::consumer::Consumer;
use super::error::{closed, unencodable};
use super::message::write_headers;
use super::options::NatsOptions;
use super::reader::{Reader, Status};
use crate::shared::background::{lock, spawn, within};
use crate::shared::rejections::Rejections;
use crate::shared::subscription::subscribe_once;

/// A transport that sends events to NATS JetStream and receives events from it, in order. Clones share the connection,
/// and dropping the last clone disconnects.
#[derive(Clone)]
pub struct NatsTransport(Arc<Inner>);

struct Inner {
    connection: Arc<Connection>,
    rejections: Rejections,
    subscription: OnceCell<()>,
    readers: Mutex<Vec<(AbortHandle, Arc<Mutex<Status>>)>>,
    /// Each reader's task holds a receiver until it ends.
    running: watch::Sender<()>,
}

impl NatsTransport {
    /// Returns a builder for a transport with these servers, such as `nats://a:4222,nats://b:4222`.
    ///
    /// The scheme `tls://` requires TLS. A URL may have `user:password@` or `token@` before its host, with special
    /// characters percent-encoded. Those credentials apply to every server.
    pub fn builder(urls: impl Into<String>) -> NatsOptions {
        NatsOptions::new(urls.into())
    }

    async fn start_readers(&self, destinations: &[String], inbox: Inbox) -> Result<()> {
        let connection = &self.0.connection;
        let group = connection.options.group.as_deref().ok_or_else(|| {
            Error::configuration(format!(
                "the NATS transport `{}` cannot receive without a group: set one with `.group(..)`",
                self.name()
            ))
        })?;
        let mut subjects: Vec<&str> = destinations.iter().map(String::as_str).collect();
        subjects.sort_unstable();
        subjects.dedup();
        Consumer::check_destinations(group, &subjects)?;
        connection.connect().await?;
        let mut consumers = Vec::new();
        for subject in subjects {
            consumers.push(Consumer::declare(connection, group, subject).await?);
        }
        for consumer in consumers {
            let reader = Reader::new(connection.clone(), consumer, inbox.clone());
            let (status, running) = (reader.status.clone(), self.0.running.subscribe());
            let task = spawn(async move {
                reader.run().await;
                drop(running);
            });
            lock(&self.0.readers).push((task.abort_handle(), status));
        }
        Ok(())
    }
}

impl NatsOptions {
    /// Creates the transport. It connects when its bus starts.
    ///
    /// # Errors
    /// `RELAYBUS_CONFIGURATION` when a URL, the group or the seed is invalid, or a file cannot be read.
    pub fn build(self) -> Result<NatsTransport> {
        self.check()?;
        Ok(NatsTransport(Arc::new(Inner {
            connection: Arc::new(Connection::new(self)?),
            rejections: Rejections::default(),
            subscription: OnceCell::new(),
            readers: Mutex::default(),
            running: watch::Sender::new(()),
        })))
    }
}

impl Transport for NatsTransport {
    fn name(&self) -> &str {
        &self.0.connection.options.name
    }

    fn system(&self) -> &str {
        "nats"
    }

    fn connect(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.0.connection.connect_or_retry())
    }

    fn takes_runs(&self) -> bool {
        true
    }

    fn publish<'a>(&'a self, request: SendRequest<'a>) -> BoxFuture<'a, Result<()>> {
        let (connection, subject) = (&self.0.connection, request.destination);
        let sending = async move {
            // The server can reject one message and accept the next, so each send waits for the previous one.
            for event in request.events {
                let message = connection.wire.encode(event, Binding::Nats);
                let message = message.map_err(|refusal| unencodable(subject, refusal))?;
                // The stream must not drop another event with a reused id, of which the receiver's inbox warns.
                let content = [event.event_type.as_str(), event.payload.as_str()].map(stable_hash);
                let content = format!("{:016x}", content[0] ^ content[1]);
                let identity = [subject, &event.source, event.id.as_str(), &content];
                let headers = write_headers(&message, &identity);
                let body = message.body.as_deref().unwrap_or_default();
                connection.append(subject, headers, body).await?;
                request.confirm(1);
            }
            Ok(())
        };
        // The server denies a permission by not responding, so every failure on an open connection counts.
        let is_connected = |_: &Error| connection.client().is_ok();
        Box::pin(sending.inspect(move |sent| self.0.rejections.note(subject, sent, is_connected)))
    }

    fn subscribe<'a>(
        &'a self,
        destinations: &'a [String],
        inbox: Inbox,
    ) -> BoxFuture<'a, Result<()>> {
        let start = self.start_readers(destinations, inbox);
        Box::pin(subscribe_once(&self.0.subscription, start, || {
            format!(
                "the NATS transport `{}` already has a subscription: list all destinations in one `receive_from`",
                self.name()
            )
        }))
    }

    fn declare_wire_types(&self, names: &[WireType]) -> Result<ApplyWireTypes> {
        self.0.connection.wire.declare(self.name(), names)
    }

    fn is_ready(&self) -> bool {
        let (connection, readers) = (&self.0.connection, lock(&self.0.readers));
        !connection.closing.is_cancelled()
            && connection.client().is_ok()
            && (readers.iter()).all(|(_, status)| lock(status).is_receiving())
    }

    fn problem(&self) -> Option<String> {
        let connection = &self.0.connection;
        if connection.closing.is_cancelled() {
            return Some(closed().to_string());
        }
        if let Err(error) = connection.client() {
            return Some(error.to_string());
        }
        let readers = lock(&self.0.readers);
        let problems = readers
            .iter()
            .flat_map(|(_, status)| lock(status).problems())
            .chain(self.0.rejections.problem());
        problems.reduce(|first, second| format!("{first}; {second}"))
    }

    fn close(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async {
            self.0.connection.closing.cancel();
            if within(REQUEST_TIMEOUT, self.0.running.closed())
                .await
                .is_none()
            {
                tracing::warn!(
                    transport = self.name(),
                    "the NATS transport did not close in time: unacknowledged messages will be received again"
                );
            }
            self.0.end();
            Ok(())
        })
    }

    fn force_close(&self) {
        self.0.end();
    }
}

impl Inner {
    fn end(&self) {
        self.connection.end();
        for (task, _) in lock(&self.readers).drain(..) {
            task.abort();
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.end();
    }
}

impl fmt::Debug for NatsTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let options = &self.0.connection.options;
        f.debug_tuple("NatsTransport").field(options).finish()
    }
}
