//! Sends one message over SMTP, and reports whether the server has it.
//!
//! This module issues the SMTP commands itself instead of using lettre's transport, whose errors do not say how far
//! the conversation got. A lost connection is harmless before the message is transmitted, and an unknown delivery
//! after that.

mod server;

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use lettre::Message;
use lettre::address::Envelope;
use lettre::transport::smtp::Error;
use lettre::transport::smtp::client::AsyncSmtpConnection;
use lettre::transport::smtp::commands::{Data, Mail, Rcpt};
use lettre::transport::smtp::extension::{Extension, MailParameter};
use lettre::transport::smtp::response::Response;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::failure::Failure;
pub(crate) use server::Server;

/// A firewall may silently drop a connection that has been idle for longer.
const MAX_IDLE: Duration = Duration::from_secs(30);

/// SMTP has no reply code for a rate limit, so a 4xx reply counts as one if it contains one of these phrases.
const RATE_LIMIT_PHRASES: [&str; 6] = [
    "4.7.28",
    "rate limit",
    "ratelimit",
    "throttl",
    "too many messages",
    "too much mail",
];

/// Providers also report an exhausted quota of the sending account with a 5xx reply, which contains one of these phrases.
const SENDING_QUOTA_PHRASES: [&str; 5] = [
    "sending quota",
    "sending limit",
    "relay limit",
    "submissionquotaexceeded",
    "daily message quota",
];

/// The reply codes that ask for a login or for encryption, or reject the login (RFC 4954).
const LOGIN_CODES: [u16; 4] = [530, 534, 535, 538];

/// The provider's confirmation that it accepted a mail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Receipt {
    /// The host name of the SMTP server.
    pub provider: String,
    /// The id after `queued as` in the server's reply, or else the whole reply.
    pub provider_message_id: String,
}

/// Why a send returned no receipt. Only after `Unknown` can the server have the mail.
pub(crate) enum SendError {
    Transient(Failure),
    Permanent(Failure),
    RateLimited(Failure),
    Unknown(Failure),
}

/// An SMTP client that reuses its connections.
pub(crate) struct Smtp {
    server: Server,
    timeout: Duration,
    idle: Mutex<Vec<(AsyncSmtpConnection, Instant)>>,
}

impl Smtp {
    pub(crate) fn new(server: Server, timeout: Duration) -> Self {
        Self {
            server,
            timeout,
            idle: Mutex::default(),
        }
    }

    /// Sends a message. The timeout applies once to the commands before the message, and once to the message.
    pub(crate) async fn send(&self, message: &Message) -> Result<Receipt, SendError> {
        let (envelope, bytes): (&Envelope, Vec<u8>) = (message.envelope(), message.formatted());
        let late = || format!("the SMTP server did not reply within {:?}", self.timeout);
        let mut connection = timeout(self.timeout, self.begin(envelope, bytes.is_ascii()))
            .await
            .map_err(|_| SendError::Transient(Failure::new("SMTP_TIMEOUT", late())))??;
        let unknown = |cause: &str| SendError::Unknown(Failure::unknown_delivery(cause));
        match timeout(self.timeout, connection.message(&bytes)).await {
            Ok(Ok(response)) => {
                // Only a connection whose last reply has been read is safe to reuse.
                self.idle().push((connection, Instant::now()));
                Ok(self.receipt(&response, envelope))
            }
            Ok(Err(error)) if error.status().is_some() => Err(not_sent(&error, envelope)),
            Ok(Err(error)) => Err(unknown(&format!(
                "the SMTP server's reply was lost ({error})"
            ))),
            Err(_) => Err(unknown(&late())),
        }
    }

    /// Returns a connection on which the server has accepted the envelope and waits for the message.
    async fn begin(
        &self,
        envelope: &Envelope,
        is_ascii: bool,
    ) -> Result<AsyncSmtpConnection, SendError> {
        let failed = |error: Error| not_sent(&error, envelope);
        let mut connection = self
            .connection()
            .await
            .map_err(|error| match failed(error) {
                // A rejected greeting or login is not the fault of this mail.
                SendError::Permanent(failure) => SendError::Transient(failure),
                other => other,
            })?;
        let mut parameters: Vec<MailParameter> = Vec::new();
        if !is_ascii {
            if !connection
                .server_info()
                .supports_feature(Extension::SmtpUtfEight)
            {
                return Err(SendError::Permanent(Failure::new(
                    "ADDRESS",
                    "the SMTP server does not support non-ASCII addresses (SMTPUTF8): use an ASCII address",
                )));
            }
            parameters.push(MailParameter::SmtpUtfEight);
        }
        let mail = Mail::new(envelope.from().cloned(), parameters);
        connection.command(mail).await.map_err(failed)?;
        for recipient in envelope.to() {
            let command = Rcpt::new(recipient.clone(), Vec::new());
            connection.command(command).await.map_err(failed)?;
        }
        connection.command(Data).await.map_err(failed)?;
        Ok(connection)
    }

    async fn connection(&self) -> Result<AsyncSmtpConnection, Error> {
        let reused: Option<(AsyncSmtpConnection, Instant)> = {
            let mut idle = self.idle();
            idle.retain(|(_, since)| since.elapsed() < MAX_IDLE);
            idle.pop()
        };
        if let Some((mut connection, _)) = reused
            && connection.test_connected().await
        {
            return Ok(connection);
        }
        self.server.connect().await
    }

    fn idle(&self) -> MutexGuard<'_, Vec<(AsyncSmtpConnection, Instant)>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn receipt(&self, response: &Response, envelope: &Envelope) -> Receipt {
        let reply: String = without_addresses(response.first_line().unwrap_or_default(), envelope);
        let id: &str = reply.split_once("queued as ").map_or(&reply, |(_, id)| id);
        Receipt {
            provider: self.server.host.clone(),
            provider_message_id: id.to_owned(),
        }
    }
}

/// Classifies an error after which the server certainly does not have the mail.
fn not_sent(error: &Error, envelope: &Envelope) -> SendError {
    let Some(status) = error.status() else {
        return SendError::Transient(Failure::new(
            "SMTP_CONNECTION",
            format!(
                "the connection to the SMTP server failed ({error}): check the server and the SMTP URL"
            ),
        ));
    };
    let reply: String = without_addresses(&error.to_string(), envelope);
    let failure = Failure::new(format!("SMTP_{status}"), &reply);
    let reply: String = reply.to_lowercase();
    // A limit on one mailbox must not pause the mail to all others. Status codes 4.2.x concern the mailbox.
    let is_about_recipient: bool = reply.contains(" 4.2.") || reply.contains("recipient");
    let has_any = |phrases: &[&str]| phrases.iter().any(|phrase| reply.contains(phrase));
    let needs_login: bool =
        LOGIN_CODES.contains(&status.into()) || reply.contains("authentication required");
    if has_any(&SENDING_QUOTA_PHRASES) {
        SendError::RateLimited(failure)
    } else if error.is_permanent() && !needs_login {
        SendError::Permanent(failure)
    } else if !is_about_recipient && has_any(&RATE_LIMIT_PHRASES) {
        SendError::RateLimited(failure)
    } else {
        SendError::Transient(failure)
    }
}

/// Removes the addresses that a reply quotes. The audit must not keep them, and an address such as
/// `throttle@example.com` must not look like a rate limit.
fn without_addresses(reply: &str, envelope: &Envelope) -> String {
    let addresses = envelope.to().iter().chain(envelope.from());
    addresses.fold(reply.to_owned(), |reply, address| {
        reply.replace(&address.to_string(), "[address]")
    })
}
