//! A mail job: its event, its id and the validation of its fields.

use std::time::Duration;

use lettre::message::Mailbox;
use relaybus::Event;
use relaybus::admin::words::is_deceptive;
use relaybus::clock::Timestamp;
use relaybus::event::{Priority, TENANT_LENGTH};
use relaybus::registry::HandlerId;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use sha2::{Digest, Sha256};
use uuid::Uuid;

use crate::Result;
use crate::failure::Failure;

/// The id of the handler that sends mail.
pub const HANDLER: HandlerId = HandlerId::from_static("mail.send");

const MAX_NAME_BYTES: usize = 255;

/// The data of a job. It has no `Debug` implementation, because the context may contain secrets.
#[derive(Clone, Event, Serialize, Deserialize)]
#[event("mail.requested.v1", priority = priority, tenant = tenant)]
pub struct MailRequested {
    /// Jobs with a higher priority start first.
    pub priority: Priority,
    /// The customer on whose behalf the mail is sent. Tenants take turns.
    pub tenant: String,
    /// The name of the template.
    pub template: String,
    /// The template's variables.
    pub context: Map<String, Value>,
    /// The sender, as `ada@example.com` or `Ada <ada@example.com>`.
    pub from: String,
    /// The recipient, in the same format.
    pub to: String,
}

/// A job to enqueue.
#[derive(Clone)]
pub struct NewJob {
    /// The idempotency key. It names the request, as in `reset-password:<request id>`, and must not contain a secret.
    pub key: String,
    /// The mail to send.
    pub mail: MailRequested,
    /// How long the job waits before its first attempt.
    pub delay: Option<Duration>,
    /// Groups the audit entries of related jobs. Defaults to the job's id.
    pub correlation_id: Option<String>,
}

/// Identifies a job permanently. The id alone does not, because it is reused when an expired key is enqueued again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JobRef {
    /// The job's id.
    pub id: String,
    /// When the job was enqueued.
    #[serde(with = "rfc3339")]
    pub enqueued_at: Timestamp,
}

/// Derives a job's id, which is a version 8 UUID.
#[must_use]
pub fn job_id(namespace: &str, tenant: &str, key: &str) -> String {
    let mut hash = Sha256::new();
    for part in [namespace, tenant, key] {
        // The length keeps ("ab", "c") apart from ("a", "bc").
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    let mut bytes: [u8; 16] = [0; 16];
    bytes.copy_from_slice(&hash.finalize()[..16]);
    Uuid::new_v8(bytes).to_string()
}

impl MailRequested {
    /// Returns the SHA-256 hash of the data, in hexadecimal.
    pub(crate) fn hash(&self) -> Result<String> {
        let hash = Sha256::digest(serde_json::to_vec(self)?);
        Ok(hash.iter().map(|byte| format!("{byte:02x}")).collect())
    }

    /// Parses the sender and the recipient.
    pub(crate) fn mailboxes(&self) -> Result<(Mailbox, Mailbox), Failure> {
        Ok((mailbox("from", &self.from)?, mailbox("to", &self.to)?))
    }
}

impl NewJob {
    pub(crate) fn validate(&self) -> Result {
        self.mail.mailboxes()?;
        check_name("idempotency key", &self.key)?;
        check_name("tenant", &self.mail.tenant)?;
        if self.mail.tenant.chars().count() > TENANT_LENGTH {
            return Err(
                format!("the tenant is too long: use at most {TENANT_LENGTH} characters").into(),
            );
        }
        check_name("template name", &self.mail.template)?;
        match &self.correlation_id {
            Some(id) => check_name("correlation id", id),
            None => Ok(()),
        }
    }
}

impl JobRef {
    pub(crate) fn new(id: &str, enqueued_at: Timestamp) -> Self {
        Self {
            id: id.to_owned(),
            enqueued_at,
        }
    }

    /// Returns both fields as one string, for use in primary keys.
    pub(crate) fn unique_id(&self) -> String {
        format!("{}.{}", self.id, self.enqueued_at.as_micros())
    }
}

fn mailbox(field: &str, text: &str) -> Result<Mailbox, Failure> {
    // The first line of a saved list may start with a byte order mark.
    let text: &str = text.trim_start_matches('\u{feff}');
    let problem: &str = if text.contains(char::is_control) {
        "contains a line break or another control character"
    } else if let Ok(mailbox) = text.parse::<Mailbox>() {
        // Display names may need joiners and direction marks. Addresses do not.
        if !mailbox.email.to_string().contains(is_invisible) {
            return Ok(mailbox);
        }
        "contains an invisible character"
    } else if text.contains(is_deceptive) {
        "contains an invisible character"
    } else {
        "is not a mail address"
    };
    Err(Failure::new(
        "ADDRESS",
        format!(
            "the `{field}` address `{text}` {problem}: write one address, as `ada@example.com` or `Ada <ada@example.com>`, \
             and quote a name that has punctuation, as in `\"Example, Inc.\" <ada@example.com>`"
        ),
    ))
}

fn is_invisible(character: char) -> bool {
    is_deceptive(character)
        || (character.is_whitespace() && character != ' ')
        || matches!(character, '\u{200c}' | '\u{200d}' | '\u{fe00}'..='\u{fe0f}')
}

fn check_name(what: &str, name: &str) -> Result {
    if name.is_empty() || name.len() > MAX_NAME_BYTES || name.contains(is_deceptive) {
        return Err(format!(
            "the {what} is not valid: use 1 to {MAX_NAME_BYTES} bytes without control or invisible characters"
        )
        .into());
    }
    Ok(())
}

/// Serializes a timestamp as RFC 3339 text instead of a number.
pub(crate) mod rfc3339 {
    use relaybus::clock::Timestamp;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(crate) fn serialize<S: Serializer>(at: &Timestamp, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(at)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Timestamp, D::Error> {
        String::deserialize(from)?.parse().map_err(D::Error::custom)
    }
}
