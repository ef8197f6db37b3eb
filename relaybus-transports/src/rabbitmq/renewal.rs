//! Replaces a connection's OAuth 2 token before it expires.
//!
//! From 4.2.6 on, RabbitMQ closes a connection when its token expires. Earlier versions keep the connection and reject
//! its requests. Only the broker acts on an expiry, so a wrong local clock never ends a connection.

use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use relaybus::__private::Escaped;
use relaybus::Result;
use relaybus::clock::{Clock, SystemClock, Timestamp};

use super::connection::{Link, Url};
use super::error::unavailable;
use super::options::RabbitMqOptions;
use crate::shared::background::{sleep, within};

/// Renews each token at 80% of its remaining lifetime. Returns only if the connection must be replaced.
pub(super) async fn renew_tokens(options: &RabbitMqOptions, link: &Link) -> Result<()> {
    while let (Url::Asked(_), Some(expiry)) = (&options.endpoint.url, expiry_of(&link.password())) {
        let min_wait: Duration = options.reconnect_backoff.next;
        sleep((time_until(expiry) / 5 * 4).max(min_wait)).await;
        let token: String = next_token(options, link, expiry).await?;
        within(options.startup_timeout, link.update_token(token))
            .await
            .ok_or_else(|| unavailable("the broker did not respond to a new token"))??;
    }
    std::future::pending().await
}

/// Asks the application until it has another token than `link`.
async fn next_token(options: &RabbitMqOptions, link: &Link, expiry: Timestamp) -> Result<String> {
    let mut backoff = options.reconnect_backoff;
    loop {
        let urls = within(options.startup_timeout, options.endpoint.uris()).await;
        let timed_out = || Err(unavailable("the function that provides the URL timed out"));
        match urls.unwrap_or_else(timed_out) {
            // An application that caches its token returns the same one until shortly before the expiry.
            Ok(uris) => {
                if let Some(token) = link.new_token(uris)? {
                    return Ok(token);
                }
            }
            Err(error) => {
                tracing::warn!(transport = options.name, error = %Escaped(&error), "could not renew the RabbitMQ token: retrying");
            }
        }
        let (left, mut wait) = (time_until(expiry), backoff.next_wait());
        if !left.is_zero() {
            wait = wait.min((left / 2).max(options.reconnect_backoff.next));
        }
        sleep(wait).await;
    }
}

fn time_until(time: Timestamp) -> Duration {
    time.since(SystemClock::default().now())
}

/// Reads the `exp` claim. Returns `None` if the password is not a JSON Web Token that expires.
fn expiry_of(password: &str) -> Option<Timestamp> {
    let claims: &str = password.split('.').nth(1)?.trim_end_matches('=');
    let claims: Vec<u8> = BASE64_URL_SAFE_NO_PAD.decode(claims).ok()?;
    let claims: serde_json::Value = serde_json::from_slice(&claims).ok()?;
    let seconds = Duration::try_from_secs_f64(claims.get("exp")?.as_f64()?).ok()?;
    Some(Timestamp::EPOCH.after(seconds))
}
