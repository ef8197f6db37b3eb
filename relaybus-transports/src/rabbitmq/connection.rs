//! Opens a connection to the broker on a socket that the transport can shut down.
//!
//! The client can only request a close, to which a frozen or blocking broker never responds. This module therefore
//! opens the socket itself and keeps a second handle. Shutting that down ends the client's thread and all its calls,
//! even during a handshake.

use std::collections::BTreeSet;
use std::io;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_compat::Compat;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt};
use lapin::tcp::OwnedTLSConfig;
use lapin::types::ShortString;
use lapin::uri::{AMQPScheme, AMQPUri};
use lapin::{AsyncTcpStream, Channel, Connection, ConnectionProperties, ErrorKind, Event};
use relaybus::{BoxError, Error, Result};

use super::error::{ACCESS_REFUSED, NOT_ALLOWED, cannot, reply_code, unavailable};
use crate::shared::background::{lock, sleep, within};

/// Seconds between heartbeats unless the URL says otherwise. A silent broker is noticed after two.
const HEARTBEAT: u16 = 30;
/// How often the connection's status is polled, because the client does not report every disconnection.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// The timeout of a graceful close, so that a frozen broker cannot use up the shutdown timeout.
const GOODBYE: Duration = Duration::from_secs(5);
const REPLY_SUCCESS: u16 = 200;

type FindUrl = dyn Fn() -> BoxFuture<'static, Result<String, BoxError>> + Send + Sync;

#[derive(Clone)]
pub(super) enum Url {
    Fixed(String),
    Asked(Arc<FindUrl>),
}

/// The broker's URL and the TLS certificates.
#[derive(Clone)]
pub(super) struct Endpoint {
    pub(super) url: Url,
    pub(super) tls: OwnedTLSConfig,
}

impl Endpoint {
    pub(super) fn check(&self) -> Result<()> {
        match &self.url {
            Url::Fixed(list) => urls_in(list)
                .iter()
                .try_for_each(|url| self.parse(url).map(drop)),
            Url::Asked(_) => Ok(()),
        }
    }

    /// Whether the URL can differ between connection attempts, so that a retry may reach another cluster node.
    pub(super) fn may_vary(&self) -> bool {
        !matches!(&self.url, Url::Fixed(list) if urls_in(list).len() == 1)
    }

    /// Returns the application's current URLs.
    pub(super) async fn uris(&self) -> Result<Vec<AMQPUri>> {
        let list: String = self.urls().await?;
        urls_in(&list)
            .into_iter()
            .map(|url| self.parse(url))
            .collect()
    }

    async fn urls(&self) -> Result<String> {
        match &self.url {
            Url::Fixed(list) => Ok(list.clone()),
            Url::Asked(find) => ask(find.as_ref())
                .await
                .map_err(|error| unavailable(format!("cannot get the RabbitMQ URL ({error})"))),
        }
    }

    /// Returns the URL for this connection attempt, and how many times the whole URL list has been tried.
    async fn url_for(&self, attempt: usize) -> Result<(String, usize)> {
        let list: String = self.urls().await?;
        let urls: Vec<&str> = urls_in(&list);
        Ok((urls[attempt % urls.len()].to_owned(), attempt / urls.len()))
    }

    /// Parses a broker URL. Errors omit the URL, because it contains a password.
    fn parse(&self, url: &str) -> Result<AMQPUri> {
        let refuse = |why: &str| Err(Error::configuration(format!("the URL of RabbitMQ {why}")));
        // Reject a virtual host that looks like misplaced credentials, because the broker's error would put it in the
        // log.
        let vhost: &str = after_host(url).split('?').next().unwrap_or_default();
        let has_login: bool = url.matches('@').count() > vhost.matches('@').count();
        let is_login = |(before, after): (&str, &str)| {
            before.contains(':') || after.contains('/') || after.contains(':') && !has_login
        };
        let has_password: bool = vhost.rsplit_once('@').is_some_and(is_login)
            || vhost.to_ascii_lowercase().contains("password=");
        let (Ok(mut uri), false) = (url.parse::<AMQPUri>(), has_password) else {
            return refuse(
                "is not valid: use the form `amqp://user:password@host:5672/vhost`, with special characters percent-encoded and commas between several URLs",
            );
        };
        let has_certificates = self.tls.identity.is_some() || self.tls.cert_chain.is_some();
        if uri.scheme == AMQPScheme::AMQP && has_certificates {
            return refuse(
                "does not use TLS, but certificates are configured: start the URL with `amqps://`",
            );
        }
        if uri.scheme == AMQPScheme::AMQPS && !cfg!(feature = "rabbitmq-tls") {
            return refuse("requires TLS: enable the Cargo feature `rabbitmq-tls`");
        }
        // `amqp://host/` names the empty virtual host, which no broker has.
        if uri.vhost.is_empty() {
            "/".clone_into(&mut uri.vhost);
        }
        uri.query.heartbeat.get_or_insert(HEARTBEAT);
        Ok(uri)
    }
}

/// Splits a list only at commas that precede a scheme, because a password or a virtual host can contain one too.
fn urls_in(list: &str) -> Vec<&str> {
    let (mut urls, mut start) = (Vec::new(), 0);
    for (comma, _) in list.match_indices(',') {
        let next: String = list[comma + 1..].trim_start().to_ascii_lowercase();
        if next.starts_with("amqp://") || next.starts_with("amqps://") {
            urls.push(list[start..comma].trim());
            start = comma + 1;
        }
    }
    urls.push(list[start..].trim());
    urls
}

fn after_host(url: &str) -> &str {
    let rest: &str = url.split_once("://").map_or(url, |(_, rest)| rest);
    rest.find(['/', '?', '#']).map_or("", |end| &rest[end..])
}

/// Calls the application's URL callback. Catches its panics, which would otherwise end the reconnect task.
async fn ask(find: &FindUrl) -> Result<String, BoxError> {
    let asked = AssertUnwindSafe(async { find().await }).catch_unwind();
    asked
        .await
        .unwrap_or_else(|_| Err("the function that provides the URL panicked".into()))
}

/// A connection. Dropping it shuts its socket down.
pub(super) struct Link {
    connection: Connection,
    socket: Socket,
    /// The URL of this connection. Its password may be an access token.
    uri: Mutex<AMQPUri>,
    /// The queues whose declaration the broker has rejected on this connection.
    pub(super) undeclarable: Mutex<BTreeSet<ShortString>>,
}

impl Link {
    /// Connects under a name that the broker's tools show.
    ///
    /// It tries each address of the host. Each `attempt` starts at another node, because a node that is cut off from
    /// its cluster can still accept connections.
    pub(super) async fn open(
        endpoint: &Endpoint,
        attempt: usize,
        name: &str,
        limit: Duration,
    ) -> Result<Self> {
        let (url, pass) = endpoint.url_for(attempt).await?;
        let uri: AMQPUri = endpoint.parse(&url)?;
        let (host, port) = (uri.authority.host.as_str(), uri.authority.port);
        let what: String = if after_host(&url).contains('@') {
            // Omit the host and the port, because in a malformed URL they may be parts of the password.
            "connect to RabbitMQ, whose URL may have an unescaped `/` or `?` in its password"
                .to_owned()
        } else {
            format!("connect to RabbitMQ at `{host}:{port}`")
        };
        let connecting = async {
            let mut addresses = Vec::from_iter(tokio::net::lookup_host((host, port)).await?);
            let first: usize = pass % addresses.len().max(1);
            addresses.rotate_left(first);
            let mut failure: Option<lapin::Error> = None;
            for (index, address) in addresses.iter().enumerate() {
                let share: Duration = if index + 1 < addresses.len() {
                    limit / 3
                } else {
                    Duration::MAX
                };
                match within(
                    share,
                    Self::handshake(*address, uri.clone(), &endpoint.tls, name),
                )
                .await
                {
                    Some(Ok(link)) => return Ok(link),
                    Some(Err(error))
                        if matches!(reply_code(&error), Some(ACCESS_REFUSED | NOT_ALLOWED)) =>
                    {
                        return Err(error);
                    }
                    // Prefer a specific error, such as a TLS failure, to the error of an unreachable address.
                    Some(Err(error)) if failure.as_ref().is_none_or(is_unreachable) => {
                        failure = Some(error)
                    }
                    _ => {}
                }
            }
            Err(failure.unwrap_or_else(|| io::Error::other("the host has no address").into()))
        };
        match within(limit, connecting).await {
            Some(link) => link.map_err(|error| cannot(&what, &error)),
            None => Err(unavailable(format!(
                "cannot {what}: it did not respond within {limit:?}; check its address, or raise `startup_timeout`"
            ))),
        }
    }

    async fn handshake(
        address: SocketAddr,
        uri: AMQPUri,
        tls: &OwnedTLSConfig,
        name: &str,
    ) -> lapin::Result<Self> {
        let host = uri.authority.host.as_str();
        let stream = tokio::net::TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let socket = Socket(stream.into_std()?);
        let stream = tokio::net::TcpStream::from_std(socket.0.try_clone()?)?;
        let mut stream = AsyncTcpStream::Plain(Compat::new(stream));
        if uri.scheme == AMQPScheme::AMQPS {
            stream = stream.into_tls(host, tls.as_ref()).await?;
        }
        let stream = Mutex::new(Some(stream));
        let hand_over = move |_, _| {
            let gone = || io::Error::from(io::ErrorKind::ConnectionAborted).into();
            std::future::ready(lock(&stream).take().ok_or_else(gone))
        };
        let properties = ConnectionProperties::default().with_connection_name(name.into());
        let runtime = lapin::runtime::default_runtime()?;
        let connection = Connection::connector(uri.clone(), runtime, hand_over, properties).await?;
        Ok(Self {
            connection,
            socket,
            uri: Mutex::new(uri),
            undeclarable: Mutex::default(),
        })
    }

    pub(super) async fn channel(&self) -> lapin::Result<Channel> {
        // The client frees the number of a closed channel a moment after the close has returned.
        for _ in 0..100 {
            match self.connection.create_channel().await {
                Err(error) if matches!(error.kind(), ErrorKind::ChannelsLimitReached) => {
                    sleep(Duration::from_millis(10)).await
                }
                created => return created,
            }
        }
        self.connection.create_channel().await
    }

    pub(super) fn is_up(&self) -> bool {
        self.connection.status().connected()
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.connection.status().blocked()
    }

    /// The most channels that the connection may have, or 0 without a limit.
    pub(super) fn channel_max(&self) -> u16 {
        self.connection.configuration().channel_max()
    }

    /// The maximum size of a frame in bytes.
    pub(super) fn frame_max(&self) -> usize {
        self.connection.configuration().frame_max() as usize
    }

    /// Resolves with the reason when the connection ends. Meanwhile, it logs when the broker blocks or unblocks it.
    pub(super) async fn lost(&self, transport: &str) -> Error {
        let mut events = pin!(self.connection.events_listener());
        while self.is_up() {
            let event = tokio::select! {
                Some(event) = events.next() => event,
                () = sleep(LOOK_EVERY) => continue,
            };
            match event {
                Event::ConnectionBlocked(reason) => {
                    tracing::warn!(
                        transport,
                        reason,
                        "RabbitMQ has blocked publishing on this connection"
                    );
                }
                Event::ConnectionUnblocked => {
                    tracing::info!(
                        transport,
                        "RabbitMQ has unblocked publishing on this connection"
                    );
                }
                Event::Error(error) if !self.is_up() => {
                    return unavailable(format!("the connection was lost ({error})"));
                }
                _ => {}
            }
        }
        unavailable("the connection was lost")
    }

    pub(super) fn password(&self) -> String {
        lock(&self.uri).authority.userinfo.password.clone()
    }

    /// Returns the token of this connection's URL among `uris`, if it is a new one. Fails if that URL is not among them,
    /// because the others may lead to another broker.
    pub(super) fn new_token(&self, uris: Vec<AMQPUri>) -> Result<Option<String>> {
        let own: AMQPUri = without_password(&lock(&self.uri));
        let uri: AMQPUri = uris
            .into_iter()
            .find(|uri| without_password(uri) == own)
            .ok_or_else(|| unavailable("the URL has changed in more than its token"))?;
        Ok(Some(uri.authority.userinfo.password).filter(|token| *token != self.password()))
    }

    /// Sends a new token on this connection. The broker closes the connection if it rejects the token.
    pub(super) async fn update_token(&self, token: String) -> Result<()> {
        self.connection
            .update_secret(token.as_str().into(), "the token expires".into())
            .await
            .map_err(|error| unavailable(format!("the broker rejected the new token ({error})")))?;
        lock(&self.uri).authority.userinfo.password = token;
        // The new token can have other permissions.
        lock(&self.undeclarable).clear();
        Ok(())
    }

    /// Resolves when the connection is unblocked or closed.
    pub(super) async fn unblocked(&self) {
        while self.is_blocked() && self.is_up() {
            sleep(LOOK_EVERY).await;
        }
    }

    /// Closes the connection gracefully, unless the broker has blocked it.
    pub(super) async fn close(&self) {
        let goodbye = async {
            let _ = self.connection.close(REPLY_SUCCESS, "OK".into()).await;
            // Wait until lapin stops reading, or it would log the socket's shutdown as an error.
            while self.connection.status().closing() {
                sleep(Duration::from_millis(1)).await;
            }
        };
        if !self.is_blocked() {
            within(GOODBYE, goodbye).await;
        }
    }

    pub(super) fn cut(&self) {
        self.socket.cut();
    }
}

fn without_password(uri: &AMQPUri) -> AMQPUri {
    let mut uri: AMQPUri = uri.clone();
    uri.authority.userinfo.password.clear();
    uri
}

fn is_unreachable(error: &lapin::Error) -> bool {
    use io::ErrorKind::{AddrNotAvailable, ConnectionRefused, NetworkUnreachable};
    matches!(error.kind(), ErrorKind::IOError(error) if matches!(error.kind(), AddrNotAvailable | ConnectionRefused | NetworkUnreachable))
}

/// Closes a channel and waits briefly for the broker, which has then processed its acknowledgements and freed its number.
pub(super) async fn close_channel(channel: &Channel) {
    if channel.status().connected() {
        within(GOODBYE, channel.close(REPLY_SUCCESS, "OK".into())).await;
    }
}

struct Socket(TcpStream);

impl Socket {
    fn cut(&self) {
        // This fails if the broker has already closed the socket.
        let _ = self.0.shutdown(Shutdown::Both);
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.cut();
    }
}
