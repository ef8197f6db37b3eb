//! The commands and their arguments.

use std::io::{read_to_string, stdin};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use mail_outbox::{MailRequested, NewJob, Result, StoreOptions, Templates, WorkOptions};
use relaybus::event::Priority;
use serde_json::Value;

#[derive(Parser)]
#[command(version, about, long_about = None)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) command: Command,
    #[command(flatten, next_help_heading = "Options of all commands")]
    pub(crate) store: StoreOptions,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Create the tables and indexes that are missing
    Setup,
    /// Add a mail to the queue
    Enqueue(Enqueue),
    /// Send mail until SIGTERM or Ctrl-C
    Work(WorkOptions),
    /// Count the jobs and show the pauses
    Stats,
    /// Show one job
    Get {
        /// The job's id
        id: String,
    },
    /// List the failed jobs
    Failed {
        /// The page size
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=1000))]
        limit: u16,
        /// The `next` cursor of the previous page
        #[arg(long, value_name = "CURSOR")]
        after: Option<String>,
    },
    /// Give a failed job all its attempts again
    Retry {
        /// The job's id
        id: String,
        /// Send the mail even if it may have been sent already
        #[arg(long)]
        force: bool,
    },
    /// End all pauses early
    Resume,
    /// Show the audit trail of a correlation id
    Audit {
        /// The correlation id, which defaults to the job's id
        correlation_id: String,
    },
}

#[derive(Args)]
pub(crate) struct Enqueue {
    /// The idempotency key, which names the request and must not contain a secret
    #[arg(long)]
    key: String,
    /// The name of the template
    #[arg(long, value_name = "NAME")]
    template: String,
    /// The template's variables as a JSON object, or `-` to read them from standard input
    #[arg(long, value_name = "JSON", default_value = "{}")]
    context: String,
    /// The sender
    #[arg(long, value_name = "ADDRESS")]
    from: String,
    /// The recipient
    #[arg(long, value_name = "ADDRESS")]
    to: String,
    /// The customer on whose behalf the mail is sent
    #[arg(long, default_value = "default")]
    tenant: String,
    /// `high`, `normal` or `low`
    #[arg(long, default_value = "normal")]
    priority: Priority,
    /// How long to wait before sending, such as `10m`
    #[arg(long, value_name = "DURATION", value_parser = delay)]
    delay: Option<Duration>,
    /// Groups the audit entries of related jobs
    #[arg(long, value_name = "ID")]
    correlation_id: Option<String>,
    /// Reject the job unless it renders with the templates in this folder
    #[arg(long, env = "MAIL_TEMPLATES", value_name = "FOLDER")]
    templates: Option<PathBuf>,
}

impl Enqueue {
    pub(crate) fn into_job(self) -> Result<NewJob> {
        let json: String = match self.context.as_str() {
            "-" => read_to_string(stdin())
                .map_err(|error| format!("cannot read the context ({error}): pass it as UTF-8"))?,
            _ => self.context,
        };
        // Parsing into `Value` yields only syntax errors, which do not quote the input.
        let context: serde_json::Result<Value> =
            serde_json::from_str(json.trim_start_matches('\u{feff}'));
        let fix: &str = r#"write a JSON object, such as `{"name": "Ada"}`"#;
        let context = match context {
            Ok(Value::Object(context)) => context,
            Ok(_) => return Err(format!("the context is not an object: {fix}").into()),
            Err(error) => return Err(format!("the context is not JSON ({error}): {fix}").into()),
        };
        let mail = MailRequested {
            priority: self.priority,
            tenant: self.tenant,
            template: self.template,
            context,
            from: self.from,
            to: self.to,
        };
        if let Some(folder) = &self.templates {
            Templates::load(folder)?.compose(&mail, "check")?;
        }
        Ok(NewJob {
            key: self.key,
            mail,
            delay: self.delay,
            correlation_id: self.correlation_id,
        })
    }
}

fn delay(text: &str) -> Result<Duration, &'static str> {
    let delay: Option<Duration> = humantime::parse_duration(text).ok();
    delay
        .filter(|delay| delay.as_secs() <= 365 * 24 * 3600)
        .ok_or("write a duration of at most `365d`, such as `30s` or `5m`")
}
