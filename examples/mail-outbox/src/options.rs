//! The settings of the outbox and of a worker, which are also the CLI's flags.
//!
//! They have no `Debug` implementation, because URLs and keys are secret.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use humantime::parse_duration;
use relaybus::bus::{RetainPayloads, RetentionOptions};
use relaybus::{DispatcherOptions, RetryPolicy};

/// The time that a shutdown allows for a send's database writes.
const WRITE_ALLOWANCE: Duration = Duration::from_secs(4);

/// The settings that all processes of one outbox share.
#[derive(Args, Clone)]
pub struct StoreOptions {
    /// The database: `sqlite://<path>` or `mongodb://<host>/<database>?replicaSet=<name>`
    #[arg(
        long,
        env = "MAIL_STORE",
        hide_env_values = true,
        global = true,
        value_name = "URL",
        default_value = "sqlite://mail.db"
    )]
    pub store: String,
    /// Separates the idempotency keys of applications that share the database
    #[arg(long, env = "MAIL_NAMESPACE", global = true, default_value = "mail")]
    pub namespace: String,
    /// Keys that encrypt job data, as `<id>:<base64>,..`; the first seals new jobs
    #[arg(
        long,
        env = "MAIL_SEAL_KEYS",
        hide_env_values = true,
        global = true,
        value_name = "KEYS"
    )]
    pub seal_keys: Option<String>,
}

/// The settings of a worker.
#[derive(Args, Clone)]
pub struct WorkOptions {
    /// The SMTP server: `smtps://..` (TLS), `smtp://..?tls=required` (STARTTLS) or `smtp://..` (plain text)
    #[arg(
        long,
        env = "MAIL_SMTP_URL",
        hide_env_values = true,
        value_name = "URL"
    )]
    pub smtp: String,
    /// A PEM file with an additional certificate authority to trust
    #[arg(long, value_name = "FILE")]
    pub smtp_ca: Option<PathBuf>,
    /// The timeout for the commands before a message, and again for the message
    #[arg(long, value_parser = duration, value_name = "DURATION", default_value = "30s")]
    pub smtp_timeout: Duration,
    /// The folder with one subfolder per template
    #[arg(
        long,
        env = "MAIL_TEMPLATES",
        value_name = "FOLDER",
        default_value = "templates"
    )]
    pub templates: PathBuf,
    /// How many mails this worker sends at once
    #[arg(long, value_name = "NUMBER", default_value_t = 5)]
    pub concurrency: usize,
    /// How many attempts a job gets
    #[arg(long, value_name = "NUMBER", default_value_t = 5)]
    pub attempts: u32,
    /// The longest delay before the first retry; it grows fourfold with each failure, up to an hour
    #[arg(long, value_parser = duration, value_name = "DURATION", default_value = "1m")]
    pub retry_delay: Duration,
    /// Which jobs a provider's rate limit pauses
    #[arg(long, value_enum, value_name = "SCOPE", default_value = "queue")]
    pub rate_limit_scope: RateLimitScope,
    /// How long a provider's rate limit pauses them
    #[arg(long, value_parser = duration, value_name = "DURATION", default_value = "1m")]
    pub rate_limit_pause: Duration,
    /// How long an unfinished send is awaited before its job fails as an unknown delivery; keep it above twice the
    /// SMTP timeout
    #[arg(long, value_parser = duration, value_name = "DURATION", default_value = "2m")]
    pub reservation: Duration,
    /// How long an unresponsive worker keeps its jobs
    #[arg(long, value_parser = duration, value_name = "DURATION", default_value = "60s")]
    pub lease: Duration,
    /// How often an idle worker checks for due jobs
    #[arg(long, value_parser = duration, value_name = "DURATION", default_value = "1s")]
    pub poll: Duration,
    /// How long a completed job is kept, and its key is a duplicate
    #[arg(long, value_parser = duration, value_name = "DURATION", default_value = "1d")]
    pub retain_completed: Duration,
    /// How long a failed job is kept
    #[arg(long, value_parser = duration, value_name = "DURATION", default_value = "7d")]
    pub retain_failed: Duration,
    /// Which finished jobs keep their data
    #[arg(long, value_enum, value_name = "JOBS", default_value = "failed")]
    pub retain_data: RetainData,
    /// How often expired jobs and keys are deleted
    #[arg(long, value_parser = duration, value_name = "DURATION", default_value = "10m")]
    pub purge_interval: Duration,
}

/// The jobs that a rate limit pauses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum RateLimitScope {
    /// All jobs
    Queue,
    /// The jobs of the rejected mail's tenant
    Tenant,
}

/// The finished jobs that keep their data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum RetainData {
    /// Completed and failed jobs
    All,
    /// Failed jobs, so that they can be retried
    Failed,
    /// No finished job
    None,
}

impl WorkOptions {
    pub(crate) fn dispatcher(&self) -> DispatcherOptions {
        // A shutdown cancels handlers after four fifths of its timeout. The outcome of a cancelled send is
        // unknown, so the timeout must let even the slowest send finish.
        let slowest_send: Duration = self.smtp_timeout * 2 + WRITE_ALLOWANCE;
        DispatcherOptions::default()
            .concurrency(self.concurrency)
            .lease(self.lease)
            .poll_interval(self.poll)
            .shutdown_timeout(slowest_send * 5 / 4)
    }

    pub(crate) fn retry(&self) -> RetryPolicy {
        RetryPolicy {
            attempts: Some(self.attempts),
            initial_delay: self.retry_delay,
            factor: 4.0,
            max_delay: self.retry_delay.max(Duration::from_secs(3600)),
        }
    }

    pub(crate) fn retention(&self) -> RetentionOptions {
        RetentionOptions::default()
            .completed(self.retain_completed)
            .dead(self.retain_failed)
            .interval(self.purge_interval)
            .payloads(match self.retain_data {
                RetainData::All => RetainPayloads::All,
                RetainData::Failed => RetainPayloads::Dead,
                RetainData::None => RetainPayloads::None,
            })
    }
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    let allowed = Duration::from_millis(1)..=Duration::from_secs(365 * 24 * 3600);
    parse_duration(text)
        .ok()
        .filter(|duration| allowed.contains(duration))
        .ok_or("write a duration between `1ms` and `365d`, such as `30s` or `5m`")
}
