//! Replaces a lost connection with a new one, and recreates its channels and topology.
//!
//! The client's own recovery is disabled, because it leaves confirms pending during an outage, and does not restore a
//! consumer that the broker has cancelled.

use std::sync::Arc;
use std::time::Duration;

use relaybus::__private::Escaped;
use relaybus::{Error, Result};
use tokio_util::sync::CancellationToken;

use super::connection::{Endpoint, Link};
use super::error::unavailable;
use super::options::RabbitMqOptions;
use crate::shared::background::{pause, within};

/// The role of a connection: publishing or consuming.
pub(super) trait Duty: Send + Sync + 'static {
    const ROLE: &'static str;
    type Session: Send;

    /// Makes a new connection ready for work.
    fn prepare(&self, link: Link) -> impl Future<Output = Result<Self::Session>> + Send;

    /// Works until the transport stops, or until something fails.
    fn serve(&self, session: Self::Session) -> impl Future<Output = Result<()>> + Send;

    /// Records why the connection was lost or could not be opened.
    fn went_down(&self, why: &Error);

    /// Caps the delay between connection attempts.
    fn max_wait(&self) -> Duration {
        Duration::MAX
    }

    /// Takes the endpoint with the new token for which the previous connection was closed.
    fn take_renewed(&self) -> Option<Endpoint> {
        None
    }
}

/// Makes the first connection attempt, and returns a future that serves and reconnects until `stopping` is cancelled.
pub(super) async fn start<D: Duty>(
    duty: Arc<D>,
    options: Arc<RabbitMqOptions>,
    stopping: CancellationToken,
) -> Result<impl Future<Output = ()> + Send> {
    let mut attempt: usize = 0;
    match open_first(&*duty, &options, &mut attempt).await {
        Err(error)
            if options.fail_on_connect_error || matches!(error, Error::Configuration { .. }) =>
        {
            Err(error)
        }
        first => Ok(async move { keep(&*duty, &options, &stopping, first, attempt).await }),
    }
}

/// Opens the first connection. If the URL can vary, it retries, so that one unavailable node does not fail startup.
async fn open_first<D: Duty>(
    duty: &D,
    options: &RabbitMqOptions,
    attempt: &mut usize,
) -> Result<D::Session> {
    if !options.endpoint.may_vary() || !options.fail_on_connect_error {
        return open(duty, options, attempt).await;
    }
    let mut last: Error = silent(options);
    let attempts = async {
        let mut backoff = options.reconnect_backoff;
        loop {
            match open(duty, options, attempt).await {
                Err(error) if !matches!(error, Error::Configuration { .. }) => {
                    tracing::warn!(transport = options.name, role = D::ROLE, error = %Escaped(&error), "not connected to RabbitMQ: retrying");
                    last = error;
                }
                opened => return opened,
            }
            pause(backoff.next_wait().min(options.startup_timeout / 16)).await;
        }
    };
    within(options.startup_timeout, attempts)
        .await
        .unwrap_or(Err(last))
}

async fn keep<D: Duty>(
    duty: &D,
    options: &RabbitMqOptions,
    stopping: &CancellationToken,
    mut opened: Result<D::Session>,
    mut attempt: usize,
) {
    let (transport, role) = (options.name.as_str(), D::ROLE);
    let mut backoff = options.reconnect_backoff;
    loop {
        let ended = match opened {
            Ok(session) => {
                tracing::info!(transport, role, "connected to RabbitMQ");
                backoff = options.reconnect_backoff;
                duty.serve(session).await
            }
            Err(error) => Err(error),
        };
        let Some(error) = ended.err().filter(|_| !stopping.is_cancelled()) else {
            return;
        };
        duty.went_down(&error);
        if !options.reconnect {
            tracing::error!(transport, role, error = %Escaped(&error), "not connected to RabbitMQ, and not retrying because `reconnect` is disabled");
            return;
        }
        let wait = backoff.next_wait().min(duty.max_wait());
        tracing::warn!(transport, role, error = %Escaped(&error), ?wait, "not connected to RabbitMQ: retrying");
        let again = async {
            pause(wait).await;
            open(duty, options, &mut attempt).await
        };
        match stopping.run_until_cancelled(again).await {
            Some(next) => opened = next,
            None => return,
        }
    }
}

async fn open<D: Duty>(
    duty: &D,
    options: &RabbitMqOptions,
    attempt: &mut usize,
) -> Result<D::Session> {
    let name = format!("relaybus {} {}", options.name, D::ROLE);
    let limit: Duration = options.startup_timeout;
    let per_node: Duration = if options.endpoint.may_vary() {
        limit / 4
    } else {
        limit
    };
    let number: usize = std::mem::replace(attempt, attempt.wrapping_add(1));
    let renewed: Option<Endpoint> = duty.take_renewed();
    let endpoint: &Endpoint = renewed.as_ref().unwrap_or(&options.endpoint);
    let opening = async {
        duty.prepare(Link::open(endpoint, number, &name, per_node).await?)
            .await
    };
    within(limit, Box::pin(opening))
        .await
        .unwrap_or_else(|| Err(silent(options)))
}

fn silent(options: &RabbitMqOptions) -> Error {
    let limit: Duration = options.startup_timeout;
    unavailable(format!(
        "RabbitMQ did not respond within {limit:?}: check its address, or raise `startup_timeout`"
    ))
}
