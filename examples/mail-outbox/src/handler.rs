//! The handler: one attempt to send a job's mail, without ever sending it a second time.
//!
//! The bus delivers a job at least once, so it cannot prevent a second send by itself. With `attempts = 1`, a job
//! whose handler is cancelled by a shutdown still runs again. `redelivered()` does not help either, because it is also
//! true after an ordinary retry. The handler therefore commits a [`Key`] before it contacts the SMTP server.

use std::sync::Arc;
use std::time::Duration;

use relaybus::clock::Timestamp;
use relaybus::{BoxError, Envelope, Error, HandlerContext, RelayBus, State, consumer};

use crate::Result;
use crate::audit::{Entry, Kind};
use crate::failure::Failure;
use crate::job::{JobRef, MailRequested};
use crate::keys::Key;
use crate::options::{RateLimitScope, WorkOptions};
use crate::smtp::{Receipt, SendError, Server, Smtp};
use crate::tables::Tables;
use crate::templates::Templates;

/// How often the handler tries to record the outcome of a send, and how long it waits between tries.
const RECORD_TRIES: u32 = 20;
const RECORD_DELAY: Duration = Duration::from_secs(1);

/// What a worker needs to send mail.
pub(crate) struct Sender {
    templates: Templates,
    smtp: Smtp,
    options: WorkOptions,
}

impl Sender {
    pub(crate) fn new(options: &WorkOptions) -> Result<Self> {
        let server = Server::new(&options.smtp, options.smtp_ca.as_deref())?;
        Ok(Self {
            templates: Templates::load(&options.templates)?,
            smtp: Smtp::new(server, options.smtp_timeout),
            options: options.clone(),
        })
    }
}

/// Every process registers this handler, so that publishing creates its delivery. Only a worker has a `Sender`.
#[consumer(MailRequested, id = "mail.send")]
pub(crate) async fn send_mail(
    event: &Envelope<MailRequested>,
    context: &HandlerContext,
    bus: State<RelayBus>,
    tables: State<Arc<dyn Tables>>,
    sender: State<Option<Sender>>,
) -> Result {
    let Some(sender) = &*sender else {
        return Err("this process has no SMTP server: open the outbox with `WorkOptions`".into());
    };
    let attempt = Attempt {
        job: JobRef::new(event.id.as_str(), event.occurred_at),
        event,
        context,
        bus: &bus,
        tables: &**tables,
        sender,
    };
    attempt.run().await
}

struct Attempt<'a> {
    job: JobRef,
    event: &'a Envelope<MailRequested>,
    context: &'a HandlerContext,
    bus: &'a RelayBus,
    tables: &'a dyn Tables,
    sender: &'a Sender,
}

/// What an attempt does with the job's key when it ends.
#[derive(Clone, Copy)]
enum KeyChange<'a> {
    Keep,
    Release(&'a Key),
    RecordSent(&'a Key),
}

impl Attempt<'_> {
    async fn run(&self) -> Result {
        // Rendering comes first, so that a crash in a template does not leave the key reserved.
        let templates: &Templates = &self.sender.templates;
        let message = templates.compose(&self.event.payload, &self.job.unique_id());

        let entry: Entry = self.entry(Kind::Sending, self.now().await?);
        let key = Key {
            job: self.job.clone(),
            claim: entry.claim,
            deadline: entry.at.after(self.sender.options.reservation),
            receipt: None,
        };
        if let Some(earlier) = self.reserve(&key, &entry).await? {
            return self.follow(earlier, entry.at).await;
        }
        let sent: Result<Receipt, SendError> = match message {
            Ok(message) => self.sender.smtp.send(&message).await,
            Err(failure) => Err(SendError::Permanent(failure)),
        };
        match sent {
            Ok(receipt) => {
                let receipt: Option<Receipt> = Some(receipt);
                let key = Key { receipt, ..key };
                self.record(Kind::Sent, None, KeyChange::RecordSent(&key))
                    .await
            }
            Err(error) => self.fail(error, &key).await,
        }
    }

    /// Commits the reservation, or returns the key of an earlier attempt.
    async fn reserve(&self, key: &Key, entry: &Entry) -> Result<Option<Key>> {
        let tables: &dyn Tables = self.tables;
        self.bus
            .transaction(async |tx| -> Result<Option<Key>> {
                let earlier: Option<Key> = tables.reserve(tx, key).await?;
                if earlier.is_none() {
                    tables.append(tx, entry).await?;
                }
                Ok(earlier)
            })
            .await
    }

    /// Ends this attempt without sending, according to what an earlier attempt did.
    async fn follow(&self, earlier: Key, now: Timestamp) -> Result {
        if earlier.receipt.is_some() {
            return self
                .record(Kind::AlreadySent, None, KeyChange::RecordSent(&earlier))
                .await;
        }
        if now < earlier.deadline {
            self.record(Kind::Postponed, None, KeyChange::Keep).await?;
            return Err(Error::postponed(earlier.deadline.since(now)).into());
        }
        let failure =
            Failure::unknown_delivery("an earlier attempt started to send and recorded no result");
        self.fail(SendError::Unknown(failure), &earlier).await
    }

    /// Records a failed send, and returns the error that tells the bus what to do with the job.
    async fn fail(&self, error: SendError, key: &Key) -> Result {
        let options: &WorkOptions = &self.sender.options;
        let permanent = |failure: &Failure| Error::non_retryable(failure.to_string()).into();
        let (kind, verdict, failure): (Kind, BoxError, Failure) = match error {
            SendError::Unknown(failure) => (Kind::UnknownDelivery, permanent(&failure), failure),
            SendError::Permanent(failure) => (Kind::Failed, permanent(&failure), failure),
            SendError::Transient(failure) if self.context.is_last_attempt() => {
                (Kind::Failed, failure.clone().into(), failure)
            }
            SendError::Transient(failure) => (Kind::Deferred, failure.clone().into(), failure),
            SendError::RateLimited(failure) => {
                let limit: Error = match options.rate_limit_scope {
                    RateLimitScope::Queue => Error::rate_limited(options.rate_limit_pause),
                    RateLimitScope::Tenant => Error::tenant_rate_limited(options.rate_limit_pause),
                };
                (Kind::RateLimited, limit.into(), failure)
            }
        };
        if matches!(kind, Kind::Deferred | Kind::RateLimited) {
            // The bus warns only about jobs that have failed permanently.
            tracing::warn!(%failure, "the mail was not sent and will be retried");
        }
        let change: KeyChange<'_> = match kind {
            Kind::UnknownDelivery => KeyChange::Keep,
            _ => KeyChange::Release(key),
        };
        self.record(kind, Some(failure), change).await?;
        Err(verdict)
    }

    /// Commits the attempt's last audit entry together with the change to the idempotency key.
    ///
    /// Retries after a database error, because later attempts would otherwise not know whether the mail was
    /// sent.
    async fn record(&self, kind: Kind, failure: Option<Failure>, change: KeyChange<'_>) -> Result {
        for _ in 1..RECORD_TRIES {
            match self.try_record(kind, failure.clone(), change).await {
                Ok(()) => return Ok(()),
                Err(error) => {
                    tracing::warn!(%error, "could not record the attempt's outcome: trying again")
                }
            }
            // sleep: the database gives no signal when it is available again.
            tokio::time::sleep(RECORD_DELAY).await;
        }
        self.try_record(kind, failure, change).await
    }

    async fn try_record(
        &self,
        kind: Kind,
        failure: Option<Failure>,
        change: KeyChange<'_>,
    ) -> Result {
        let tables: &dyn Tables = self.tables;
        let mut entry: Entry = self.entry(kind, self.now().await?);
        entry.failure = failure;
        if let KeyChange::RecordSent(key) = change {
            entry.result.clone_from(&key.receipt);
        }
        self.bus
            .transaction(async |tx| -> Result {
                match change {
                    KeyChange::Keep => {}
                    KeyChange::Release(key) => tables.release(tx, key).await?,
                    KeyChange::RecordSent(key) => tables.record_sent(tx, key).await?,
                }
                tables.append(tx, &entry).await
            })
            .await
    }

    fn entry(&self, kind: Kind, at: Timestamp) -> Entry {
        Entry {
            attempt: self.context.attempt(),
            claim: self.context.fencing_token().claims,
            redelivered: self.context.redelivered(),
            ..Entry::new(at, kind, &self.job, &self.event.correlation_id)
        }
    }

    /// Returns the store's time, on which all workers agree even if their own clocks differ.
    async fn now(&self) -> relaybus::Result<Timestamp> {
        self.bus.admin().now().await
    }
}
