//! Replaces a consumer's expired token on its open connection.
//!
//! The broker keeps delivering after an expiry. Reconnecting would return the prefetched messages, and members that
//! reconnect one after another could use up their delivery limit.

use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use lapin::Channel;
use lapin::options::BasicConsumeOptions;
use lapin::types::{FieldTable, ShortString};
use relaybus::__private::Escaped;
use relaybus::Result;

use super::connection::{Endpoint, Link};
use super::error::{PRECONDITION_FAILED, cannot, reply_code, token_expired, unavailable};
use super::message::text;
use super::options::RabbitMqOptions;
use super::settle::Settler;
use crate::shared::background::{pause, within};

/// How long the next batch waits for a token's replacement, so that a failing issuer does not stop the consumer.
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// Replaces each expired token of `link`, and then calls `declare` to restore the bindings. When that fails, it returns
/// the endpoint to reconnect to.
pub(super) async fn renew_tokens<F: Future<Output = Result<Channel>>>(
    settler: &Settler,
    link: &Link,
    declare: impl Fn() -> F,
) -> Endpoint {
    let options: &RabbitMqOptions = &settler.options;
    loop {
        link.token_expiry().await;
        // A refused token closes the connection, which would return the current batch.
        let between_batches = settler.settling.lock().await;
        settler.awaits_token.store(true, Relaxed);
        let mut renewal = pin!(async {
            let renewed: Endpoint = wait_for_token(options, link).await;
            let update = update(link, &renewed, &settler.topology.queue, declare());
            let updated = within(options.startup_timeout, update).await;
            let silent = || Err(unavailable("the broker did not respond"));
            (renewed, updated.unwrap_or_else(silent))
        });
        let prompt = within(MAX_PAUSE, &mut renewal).await;
        drop(between_batches);
        let (renewed, updated) = match prompt {
            Some(outcome) => outcome,
            None => renewal.await,
        };
        settler.awaits_token.store(false, Relaxed);
        if let Err(error) = updated {
            tracing::info!(transport = options.name, error = %Escaped(&error), "could not replace the consumer's token on its connection: reconnecting");
            return renewed;
        }
    }
}

/// Asks the application until it has another token than `link`.
async fn wait_for_token(options: &RabbitMqOptions, link: &Link) -> Endpoint {
    let mut backoff = options.reconnect_backoff;
    let max_wait: Duration = options.rebind_every().unwrap_or(Duration::MAX);
    loop {
        let error = match within(options.startup_timeout, options.endpoint.renewed(link)).await {
            Some(Ok(endpoint)) => return endpoint,
            Some(Err(error)) => error,
            None => unavailable("the function that provides the URL has timed out"),
        };
        tracing::warn!(transport = options.name, error = %Escaped(&error), "could not replace the consumer's expired token: retrying");
        pause(backoff.next_wait().min(max_wait)).await;
    }
}

async fn update(
    link: &Link,
    renewed: &Endpoint,
    queue: &ShortString,
    declare: impl Future<Output = Result<Channel>>,
) -> Result<()> {
    link.update_token(renewed).await?;
    check_read_access(link, queue).await?;
    // The broker's caching authorization backend ignores a new token, and `declare` tolerates some rejections.
    tokio::select! {
        biased;
        () = link.token_expiry() => Err(token_expired()),
        declared = declare => declared.map(drop),
    }
}

/// Fails if the new token may not read `queue`.
///
/// The broker checks this permission only for a new subscription, which would take messages. So this request has an
/// invalid argument, which the broker rejects after the check. The argument's value explains the error in the logs.
async fn check_read_access(link: &Link, queue: &ShortString) -> Result<()> {
    let mut arguments = FieldTable::default();
    arguments.insert("x-priority".into(), text("relaybus checks a new token"));
    let subscribe = async {
        let (tag, options) = (ShortString::default(), BasicConsumeOptions::default());
        let channel: Channel = link.channel().await?;
        channel
            .basic_consume(queue.clone(), tag, options, arguments)
            .await
    };
    match subscribe.await {
        Err(error) if reply_code(&error) != Some(PRECONDITION_FAILED) => {
            Err(cannot(&format!("consume `{queue}`"), &error))
        }
        _ => Ok(()),
    }
}
