//! The connection to NATS, and requests on it. Once it has connected, the client reconnects by itself.

use std::collections::HashMap;
use std::future::ready;
use std::sync::{Arc, Mutex, Once};
use std::time::Duration;

use async_nats::connection::State;
use async_nats::{
    AuthError, Client, ConnectError, ConnectErrorKind, ConnectOptions, Event, HeaderMap, Request,
    RequestErrorKind,
};
use relaybus::__private::Escaped;
use relaybus::{Error, Result};
use tokio::sync::{Notify, broadcast};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::credentials::Credentials;
use super::error::{closed, unavailable, unencodable};
use super::options::NatsOptions;
use super::servers::Servers;
use super::tls;
use crate::shared::background::{lock, sleep, spawn, within};
use crate::shared::backoff::Backoff;
use crate::shared::wire::Wire;

pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The client leaves a frozen server after three intervals, which its default would make three minutes.
const PING_INTERVAL: Duration = Duration::from_secs(5);
const CONNECT_RETRIES: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(4));
/// The number of errors that a request may fall behind before it could miss its own denial.
const ERRORS_KEPT: usize = 1024;
/// A crash of an older server can destroy a stream.
const OLDEST_SAFE_VERSION: [u64; 3] = [2, 10, 23];

pub(super) struct Connection {
    pub(super) options: NatsOptions,
    pub(super) wire: Wire,
    /// Cancelled when the transport begins to close. Readers then finish their batches.
    pub(super) closing: CancellationToken,
    pub(super) disconnected: Notify,
    /// When to check the stream of each subject again. It is `None` if the user may not, because each attempt would add an
    /// error to the server's log.
    pub(super) next_checks: Mutex<HashMap<String, Option<Instant>>>,
    servers: Servers,
    credentials: Credentials,
    client: Mutex<Option<Client>>,
    /// The server reports a denied permission only in an event. The request itself times out.
    last_error: Mutex<Option<String>>,
    server_errors: broadcast::Sender<String>,
    retrying: Once,
}

impl Connection {
    pub(super) fn new(options: NatsOptions) -> Result<Self> {
        let servers = Servers::parse(&options.urls)?;
        Ok(Self {
            credentials: Credentials::new(&options, servers.login.clone())?,
            servers,
            wire: Wire::new(options.codec.clone()),
            options,
            closing: CancellationToken::new(),
            disconnected: Notify::new(),
            client: Mutex::default(),
            last_error: Mutex::default(),
            next_checks: Mutex::default(),
            server_errors: broadcast::Sender::new(ERRORS_KEPT),
            retrying: Once::new(),
        })
    }

    /// Fails only for a wrong setting. While no server is reachable, a task keeps trying and sends fail.
    pub(super) async fn connect_or_retry(self: &Arc<Self>) -> Result<()> {
        let error = match self.connect().await {
            Err(error @ Error::Transport { .. }) if !self.closing.is_cancelled() => error,
            connected => return connected,
        };
        self.retrying.call_once(|| {
            tracing::warn!(error = %Escaped(&error), "no NATS server is reachable: retrying");
            let this = self.clone();
            spawn(async move { this.closing.run_until_cancelled(this.retry(error)).await });
        });
        Ok(())
    }

    async fn retry(self: &Arc<Self>, first: Error) {
        let (mut backoff, mut connected) = (CONNECT_RETRIES, Err(first));
        while let Err(error) = connected {
            *lock(&self.last_error) = Some(error.to_string());
            sleep(backoff.next_wait()).await;
            connected = self.connect().await;
        }
        *lock(&self.last_error) = None;
    }

    pub(super) async fn connect(self: &Arc<Self>) -> Result<()> {
        self.wire.settle();
        if lock(&self.client).is_some() {
            return Ok(());
        }
        let connecting = self.client_options()?.connect(&self.servers.addresses[..]);
        let client = (self.closing.run_until_cancelled(connecting).await)
            .ok_or_else(closed)?
            .map_err(|error| self.cannot_connect(&error))?;
        warn_if_old(&client.server_info().version);
        let mut slot = lock(&self.client);
        if self.closing.is_cancelled() {
            return Err(closed());
        }
        slot.get_or_insert(client);
        Ok(())
    }

    fn client_options(self: &Arc<Self>) -> Result<ConnectOptions> {
        let (credentials, connection) = (self.credentials.clone(), Arc::downgrade(self));
        let answer =
            move |nonce: Vec<u8>| ready(credentials.answer(&nonce).map_err(AuthError::new));
        let client = ConnectOptions::with_auth_callback(answer)
            .name(self.options.group.as_deref().unwrap_or("relaybus"))
            .ping_interval(PING_INTERVAL)
            .connection_timeout(REQUEST_TIMEOUT)
            .max_reconnects(None)
            .event_callback(move |event| {
                if let Some(connection) = connection.upgrade() {
                    connection.note(event);
                }
                ready(())
            });
        tls::configure(client, &self.options, &self.servers.addresses)
    }

    fn note(&self, event: Event) {
        match event {
            Event::Connected => *lock(&self.last_error) = None,
            Event::Disconnected => self.disconnected.notify_waiters(),
            Event::ServerError(error) => {
                *lock(&self.last_error) = Some(error.to_string());
                drop(self.server_errors.send(error.to_string()));
            }
            Event::ClientError(error) => *lock(&self.last_error) = Some(error.to_string()),
            _ => {}
        }
    }

    fn cannot_connect(&self, error: &ConnectError) -> Error {
        let failure = format!(
            "cannot connect to NATS at `{}` ({error})",
            self.servers.names()
        );
        // The client reports a failed handshake as an I/O error.
        let is_tls =
            ["certificate", "fatal alert", "private key"].map(|word| failure.contains(word));
        let advice = match error.kind() {
            ConnectErrorKind::Authentication | ConnectErrorKind::AuthorizationViolation => {
                "check the credentials in the URL, `credentials_file` or `nkey`"
            }
            kind if kind == ConnectErrorKind::Tls || is_tls.contains(&true) => {
                "check the server's TLS settings, `tls_ca_file` and `tls_identity`"
            }
            ConnectErrorKind::Configuration | ConnectErrorKind::ServerParse => "check the URLs",
            _ => {
                return unavailable(format!(
                    "{failure}: check the URLs and that a server is running"
                ));
            }
        };
        Error::configuration(format!("{failure}: {advice}"))
    }

    /// Fails while disconnected, because the client would buffer every retry and send them all later.
    pub(super) fn client(&self) -> Result<Client> {
        let client = lock(&self.client).clone();
        match client {
            Some(client) if client.connection_state() == State::Connected => Ok(client),
            None if self.closing.is_cancelled() => Err(closed()),
            _ => Err(self.lost()),
        }
    }

    /// Returns the response, or `None` if nothing on the server listens to `subject`.
    pub(super) async fn request(
        &self,
        subject: &str,
        headers: HeaderMap,
        body: Vec<u8>,
    ) -> Result<Option<async_nats::Message>> {
        let disconnected = self.disconnected.notified();
        let client = self.client()?;
        let request = Request::new().headers(headers).payload(body.into());
        let sending = client.send_request(subject.to_owned(), request.timeout(None));
        let response = tokio::select! {
            biased;
            response = within(REQUEST_TIMEOUT, sending) => response,
            () = disconnected => return Err(self.lost()),
        };
        match response.ok_or_else(|| self.silent(subject))? {
            Ok(response) => Ok(Some(response)),
            Err(error) => match error.kind() {
                RequestErrorKind::NoResponders => Ok(None),
                RequestErrorKind::MaxPayloadExceeded => Err(unencodable(
                    subject,
                    format!(
                        "it exceeds {} bytes, so make it smaller or raise the server's `max_payload`",
                        client.max_payload()
                    ),
                )),
                _ => Err(self.lost()),
            },
        }
    }

    /// Runs an optional request, or returns `None` as soon as the server denies publishing to its `subject`.
    pub(super) async fn unless_denied<T>(
        &self,
        subject: &str,
        request: impl Future<Output = T>,
    ) -> Option<T> {
        let mut errors = self.server_errors.subscribe();
        let denial = format!("Permissions Violation for Publish to \"{subject}\"");
        let denied = async {
            while !errors
                .recv()
                .await
                .is_ok_and(|error| error.contains(&denial))
            {}
            // It would pass for the cause of a later failure.
            lock(&self.last_error).take_if(|error| error.contains(&denial));
        };
        tokio::select! {
            biased;
            response = request => Some(response),
            () = denied => None,
        }
    }

    pub(super) fn lost(&self) -> Error {
        let (servers, cause) = (self.servers.names(), self.cause());
        unavailable(format!(
            "not connected to NATS at `{servers}`{cause}: check the servers and the network"
        ))
    }

    pub(super) fn silent(&self, subject: &str) -> Error {
        unavailable(format!(
            "NATS did not respond to `{subject}`{}: check the servers, and that this user may publish to that subject and subscribe to `_INBOX.>`",
            self.cause()
        ))
    }

    fn cause(&self) -> String {
        let error = lock(&self.last_error);
        error
            .as_ref()
            .map_or_else(String::new, |error| format!(" (last error: {error})"))
    }

    /// The client disconnects when its last clone is dropped, so this also ends the requests that hold one.
    pub(super) fn end(&self) {
        self.closing.cancel();
        lock(&self.client).take();
        self.disconnected.notify_waiters();
    }
}

fn warn_if_old(version: &str) {
    let numbers = version
        .split(['.', '-'])
        .map_while(|number| number.parse::<u64>().ok());
    if numbers.lt(OLDEST_SAFE_VERSION) {
        tracing::warn!(
            version = %Escaped(version),
            "a crash of this NATS server can destroy a stream: upgrade it to 2.10.23 or later"
        );
    }
}
