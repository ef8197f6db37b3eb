//! Replaces a lost connection with a new one, and recreates its channels and topology.
//!
//! The client's own recovery is disabled, because it leaves confirms pending during an outage, and does not restore a
//! consumer that the broker has cancelled.

use std::sync::Arc;
use std::time::Duration;

use relaybus::__private::Escaped;
use relaybus::{Error, Result};
use tokio_util::sync::CancellationToken;

use super::connection::Link;
use super::error::unavailable;
use super::options::RabbitMqOptions;
use super::renewal::renew_tokens;
use crate::shared::background::{sleep, within};

/// The role of a connection: publishing, consuming, or emptying an old queue.
pub(super) trait Duty: Send + Sync + 'static {
    const ROLE: &'static str;
    type Session: Send;

    /// Makes a new connection ready for work.
    fn prepare(&self, link: &Arc<Link>) -> impl Future<Output = Result<Self::Session>> + Send;

    /// Works until the transport stops, or until something fails.
    fn serve(&self, link: &Link, session: Self::Session)
    -> impl Future<Output = Result<()>> + Send;

    /// Records why the connection was lost or could not be opened.
    fn went_down(&self, why: &Error);

    /// Caps the delay between connection attempts.
    fn max_wait(&self) -> Duration {
        Duration::MAX
    }
}

type Opened<D> = Result<(Arc<Link>, <D as Duty>::Session)>;

/// Keeps one connection open for a duty.
pub(super) struct Keeper<D> {
    duty: Arc<D>,
    options: Arc<RabbitMqOptions>,
    attempts: usize,
}

impl<D: Duty> Keeper<D> {
    pub(super) fn new(duty: Arc<D>, options: &Arc<RabbitMqOptions>) -> Self {
        Self {
            duty,
            options: options.clone(),
            attempts: 0,
        }
    }

    /// Makes the first connection attempt, and returns a future that continues with [`Self::keep`].
    pub(super) async fn start(
        mut self,
        stopping: CancellationToken,
    ) -> Result<impl Future<Output = ()> + Send> {
        let is_strict: bool = self.options.fails_on_connect_error();
        let first = if is_strict && self.options.endpoint.may_vary() {
            self.open_any().await
        } else {
            self.open().await
        };
        match first {
            Err(error) if is_strict || matches!(error, Error::Configuration { .. }) => Err(error),
            first => Ok(self.keep(Some(first), stopping)),
        }
    }

    /// Retries within the startup timeout, so that one unavailable node does not fail startup.
    async fn open_any(&mut self) -> Opened<D> {
        let (limit, mut last) = (self.options.startup_timeout, silent(&self.options));
        let mut backoff = self.options.reconnect_backoff;
        let attempts = async {
            loop {
                match self.open().await {
                    Err(error) if !matches!(error, Error::Configuration { .. }) => {
                        tracing::warn!(transport = self.options.name, role = D::ROLE, error = %Escaped(&error), "not connected to RabbitMQ: retrying");
                        last = error;
                    }
                    opened => return opened,
                }
                sleep(backoff.next_wait().min(limit / 16)).await;
            }
        };
        within(limit, attempts).await.unwrap_or(Err(last))
    }

    /// Serves and reconnects until the duty ends or `stopping` is cancelled.
    pub(super) async fn keep(mut self, mut first: Option<Opened<D>>, stopping: CancellationToken) {
        let options: Arc<RabbitMqOptions> = self.options.clone();
        let (transport, role) = (options.name.as_str(), D::ROLE);
        let mut backoff = options.reconnect_backoff;
        while let Some(opened) = match first.take() {
            None => stopping.run_until_cancelled(self.open()).await,
            first => first,
        } {
            let ended = match opened {
                Ok((link, session)) => {
                    tracing::info!(transport, role, "connected to RabbitMQ");
                    backoff = options.reconnect_backoff;
                    tokio::select! {
                        served = self.duty.serve(&link, session) => served,
                        renewed = renew_tokens(&options, &link) => renewed,
                    }
                }
                Err(error) => Err(error),
            };
            let Some(error) = ended.err().filter(|_| !stopping.is_cancelled()) else {
                return;
            };
            self.duty.went_down(&error);
            if !options.reconnect {
                tracing::error!(transport, role, error = %Escaped(&error), "not connected to RabbitMQ, and not retrying because `reconnect` is disabled");
                return;
            }
            let wait = backoff.next_wait().min(self.duty.max_wait());
            tracing::warn!(transport, role, error = %Escaped(&error), ?wait, "not connected to RabbitMQ: retrying");
            stopping.run_until_cancelled(sleep(wait)).await;
        }
    }

    async fn open(&mut self) -> Opened<D> {
        let (options, attempt) = (&self.options, self.attempts);
        self.attempts = attempt.wrapping_add(1);
        let name = format!("relaybus {} {}", options.name, D::ROLE);
        let nodes: u32 = if options.endpoint.may_vary() { 4 } else { 1 };
        let per_node: Duration = options.startup_timeout / nodes;
        let opening = async {
            let link = Arc::new(Link::open(&options.endpoint, attempt, &name, per_node).await?);
            let session = self.duty.prepare(&link).await?;
            Ok((link, session))
        };
        let opened = within(options.startup_timeout, Box::pin(opening)).await;
        opened.unwrap_or_else(|| Err(silent(options)))
    }
}

fn silent(options: &RabbitMqOptions) -> Error {
    let limit: Duration = options.startup_timeout;
    unavailable(format!(
        "RabbitMQ did not respond within {limit:?}: check its address, or raise `startup_timeout`"
    ))
}
