//! The command-line arguments. clap generates the help text from these doc comments.

use std::net::SocketAddr;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use relaybus::Result;
use relaybus::admin::{ErrorId, HandlerId};
use relaybus::event::{EventType, OrderingKey};
use relaybus_web::input::{Moment, count, duration};

#[derive(Args, Clone)]
#[command(next_help_heading = "Store and output")]
pub(crate) struct Options {
    /// The store to open: a SQLite file, `postgres://..` or `mongodb://..`. Defaults to `DATABASE_URL`. Other
    /// users can see command-line arguments, so put a URL that contains a password in the environment.
    #[arg(long, global = true, env = "RELAYBUS_STORE", hide_env_values = true)]
    pub(super) store: Option<String>,
    /// The PostgreSQL schema or MongoDB database that contains the store.
    #[arg(long, global = true, env = "RELAYBUS_SCHEMA")]
    pub(super) schema: Option<String>,
    /// The prefix of the store's table or collection names.
    #[arg(
        long,
        global = true,
        env = "RELAYBUS_TABLE_PREFIX",
        default_value = "relaybus_"
    )]
    pub(super) table_prefix: String,
    /// Pass this to `setup` and `purge` if the store keeps completed deliveries (completion history).
    #[arg(long, global = true)]
    pub(super) completion_history: bool,
    /// Pass this to `setup` to add what priorities, tenants and shared rate limits need.
    #[arg(long, global = true)]
    pub(super) scheduling: bool,
    /// Pass this to `setup` to add the table that timers need.
    #[arg(long, global = true)]
    pub(super) timers: bool,
    /// Comma-separated payload and header fields to redact, in addition to the usual names of credentials and
    /// the fields in `RELAYBUS_HIDE`.
    #[arg(long, global = true, value_delimiter = ',')]
    pub(super) hide: Vec<String>,
    /// Accept the id of a handler that has never run, for example to pause it before its first deployment.
    #[arg(long, global = true)]
    pub(super) allow_unknown_handler: bool,
    /// Print JSON instead of text.
    #[arg(long, global = true)]
    pub(super) json: bool,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    #[command(flatten)]
    Question(Question),
    /// Show a live, interactive view of the store in the terminal.
    Top {
        /// Disable the keyboard shortcuts that change the store.
        #[arg(long)]
        read_only: bool,
    },
    /// List the dead-letter queue by error group, or requeue, discard or save dead letters.
    Dead {
        #[command(subcommand)]
        command: Option<DeadCommand>,
        #[command(flatten)]
        listing: DeadListing,
    },
    /// List pending timers, with the earliest due time first, or cancel one.
    Timers {
        #[command(subcommand)]
        command: Option<TimersCommand>,
        /// The maximum number of timers per page, up to 100.
        #[arg(long, default_value_t = 50)]
        limit: usize,
        /// Continue from the cursor that the previous page printed.
        #[arg(long)]
        after: Option<String>,
    },
    #[command(flatten)]
    Action(ActionCommand),
    /// Show the audit log of admin actions, or continue or abandon an interrupted action.
    Actions {
        #[command(subcommand)]
        command: Option<ActionsCommand>,
        /// List only actions with a number lower than this one.
        #[arg(long)]
        before: Option<u64>,
        /// The maximum number of actions to list.
        #[arg(long, default_value_t = 20)]
        limit: usize,
    },
    /// Create or upgrade the store's tables.
    Setup {
        /// Print the SQL statements instead of running them.
        #[arg(long)]
        print: bool,
        /// Print the steps of an online upgrade as a script for `psql`, and change nothing (PostgreSQL).
        #[arg(long, conflicts_with = "print")]
        print_steps: bool,
    },
    /// Serve the web dashboard and print the link to open it.
    Web(Web),
}

#[derive(Subcommand)]
pub(crate) enum Question {
    /// Show the problems that need attention. Exits with 1 if there are any.
    Status {
        /// Refresh at this interval, such as `2s`.
        #[arg(long, value_parser = duration, conflicts_with = "quiet")]
        watch: Option<Duration>,
        /// Print nothing; report the result only through the exit code.
        #[arg(long)]
        quiet: bool,
        /// Count exactly instead of stopping at 10,000. This can be slow on a large backlog.
        #[arg(long)]
        exact: bool,
    },
    /// List handlers with their backlog, throughput, run time and concurrency slots.
    Handlers {
        /// Show only this handler, with its options, next deliveries and error groups.
        #[arg(value_parser = handler)]
        id: Option<HandlerId>,
    },
    /// List durable subscriptions: the event types that each handler gets from every publisher.
    Subscriptions {
        /// List only this handler's subscriptions.
        #[arg(value_parser = handler)]
        handler: Option<HandlerId>,
    },
    /// List the schedules of recurring events, with their last and next ticks.
    Recurring,
    /// List workers with their versions, concurrency slots and session leases.
    Workers {
        /// List the last 100 workers that stopped or died instead.
        #[arg(long)]
        ended: bool,
    },
    /// List ordering keys that are blocked by a failing delivery.
    Keys(Paging),
    /// List deliveries. By default, lists those that are pending or processing.
    List {
        #[command(flatten)]
        paging: Paging,
        #[command(flatten)]
        filter: Filter,
        /// List only deliveries with this status.
        #[arg(long)]
        status: Option<Status>,
        /// Print all pages. With `--json`, prints one line per delivery.
        #[arg(long)]
        all: bool,
    },
    /// Show one delivery with its event, payload and failure history.
    Show(Named),
    /// Explain the state of a delivery, such as why it has not run. Exits with 1 unless it is running or done.
    Explain(Named),
    /// Search for an event id, ordering key, handler, trace id, or text in payloads.
    Find {
        /// The text to search for.
        text: String,
        /// Continue from the cursor `next` in the JSON output of the previous search.
        #[arg(long)]
        after: Option<String>,
        /// Search all events. By default, the search stops after 20 matches, or at the event whose id the text is.
        #[arg(long)]
        all: bool,
    },
    /// List the timers and events of one ordering key, with each handler's status. Exits with 1 if there are none.
    Timeline(Key),
}

#[derive(Args)]
pub(crate) struct Key {
    /// The ordering key, such as a customer's id.
    #[arg(value_parser = key)]
    pub(super) key: OrderingKey,
}

#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Status {
    Pending,
    /// Pending after a failed attempt.
    Retrying,
    Processing,
    Dead,
}

#[derive(Args)]
pub(crate) struct Named {
    /// The delivery, as `<handler>#<event id>`. The event id alone is enough if it is unambiguous.
    pub(super) id: String,
}

#[derive(Args)]
pub(crate) struct Paging {
    /// List only entries for this handler.
    #[arg(long, value_parser = handler)]
    pub(super) handler: Option<HandlerId>,
    /// The approximate number of entries per page.
    #[arg(long, default_value_t = 50)]
    pub(super) limit: usize,
    /// Continue from the cursor that the previous page printed.
    #[arg(long)]
    pub(super) after: Option<String>,
}

#[derive(Args)]
pub(crate) struct Filter {
    /// Select only this error group. `relaybus dead` lists the ids.
    #[arg(long, value_parser = |text: &str| text.trim().parse::<ErrorId>())]
    pub(super) error: Option<ErrorId>,
    /// Select only deliveries whose last error contains this text, in any case.
    #[arg(long, value_parser = message)]
    pub(super) message: Option<String>,
    /// Select only events of this type.
    #[arg(long = "type", value_parser = |text: &str| EventType::new(text.trim()))]
    pub(super) event_type: Option<EventType>,
    /// Select only events with this ordering key.
    #[arg(long, value_parser = key)]
    pub(super) key: Option<OrderingKey>,
    /// Select only deliveries stored (for dead letters: dead-lettered) at or after this time. Give an age such
    /// as `2h`, or a time such as `2026-01-01 14:00`.
    #[arg(long, value_parser = Moment::parse)]
    pub(super) since: Option<Moment>,
    /// Select only deliveries stored (for dead letters: dead-lettered) at or before this time. Takes the same
    /// formats as `--since`.
    #[arg(long, value_parser = Moment::parse)]
    pub(super) until: Option<Moment>,
}

#[derive(Args)]
pub(crate) struct Selection {
    /// A handler id, or a single delivery as `<handler>#<event id>`.
    pub(super) of: String,
    #[command(flatten)]
    pub(super) filter: Filter,
}

#[derive(Args)]
pub(crate) struct DeadListing {
    /// List only this handler's dead letters.
    #[arg(value_parser = handler)]
    pub(super) handler: Option<HandlerId>,
    /// The maximum number of error groups to list [default: 20].
    #[arg(long)]
    pub(super) limit: Option<usize>,
    /// List the dead letters whose error contains this text, instead of the error groups.
    #[arg(long, value_parser = message, conflicts_with = "limit")]
    pub(super) message: Option<String>,
}

#[derive(Subcommand)]
pub(crate) enum DeadCommand {
    /// List the error groups, as `relaybus dead` does.
    List(DeadListing),
    #[command(flatten)]
    Action(DeadAction),
    /// Export dead letters with their events to standard output, one JSON object per line.
    Save {
        #[command(flatten)]
        selection: Selection,
        /// Include the values of redacted fields.
        #[arg(long)]
        unhidden: bool,
    },
}

#[derive(Subcommand)]
pub(crate) enum DeadAction {
    /// Retry dead letters, with their attempt counts reset.
    Requeue {
        #[command(flatten)]
        deed: Deed<Selection>,
        /// Requeue only this many of the earliest dead letters, to test whether they now succeed.
        #[arg(long, value_parser = count)]
        first: Option<u64>,
        /// Spread the deliveries evenly over this duration, such as `10m`.
        #[arg(long, value_parser = duration)]
        spread: Option<Duration>,
    },
    /// Delete dead letters permanently.
    Discard(Deed<Selection>),
}

#[derive(Subcommand)]
pub(crate) enum TimersCommand {
    /// Cancel a timer, so that its event is never published. Exits with 1 if it was not pending.
    Cancel(Deed<TimerName>),
}

#[derive(Args)]
pub(crate) struct TimerName {
    /// The timer's exact name, as listed by `relaybus timers`. Put `--` before a name that starts with a dash.
    pub(super) name: String,
}

#[derive(Args)]
pub(crate) struct RetentionSetting {
    /// The setting as `relaybus status` lists it, such as `completed=30d`.
    pub(super) setting: String,
}

#[derive(Subcommand)]
pub(crate) enum ActionCommand {
    /// Run a handler's scheduled retries now, or one retry or delayed delivery.
    RunNow {
        #[command(flatten)]
        deed: Deed<Selection>,
        /// Run only this many retries, to test whether they now succeed.
        #[arg(long, value_parser = count)]
        first: Option<u64>,
        /// Spread the retries evenly over this duration, such as `10m`.
        #[arg(long, value_parser = duration)]
        spread: Option<Duration>,
    },
    /// Dead-letter a handler's retries, or one pending delivery. The handler's `on_dead` decides whether that parks their keys.
    GiveUp {
        #[command(flatten)]
        deed: Deed<Selection>,
        /// Let later deliveries with the same keys run, even if the handler parks keys.
        #[arg(long)]
        release: bool,
    },
    /// Deliver a stored event to a handler that it was not published for, or with `--again` to one that has handled it.
    Deliver {
        #[command(flatten)]
        deed: Deed<Named>,
        /// Run a handled delivery once more. Its writes repeat, and its idempotency key stays the same.
        #[arg(long)]
        again: bool,
    },
    /// Pause a handler, or one of its ordering keys, so that no new attempts start.
    Pause(Deed<Target>),
    /// Resume a paused handler or ordering key.
    Resume(Deed<Target>),
    /// Reassign the deliveries of a renamed handler to its new id.
    HandOver(Deed<Rename>),
    /// Remove the durable subscriptions of a handler that no worker runs, so that its backlog stops growing.
    Unsubscribe(Deed<Unsubscribe>),
    /// Deliver the stored events that a subscribed handler never had. The handler is paused meanwhile.
    Backfill(Deed<Backfill>),
    /// End a worker's session as if the worker had died, so that its deliveries are retried.
    EndSession(Deed<Session>),
    /// Delete old completed events or old dead letters permanently.
    Purge(Deed<Ages>),
    /// Remove a recorded retention setting that no service needs any more.
    ClearRetention(Deed<RetentionSetting>),
    /// Erase the payloads, headers and errors of one ordering key permanently.
    Erase(Deed<Erase>),
}

#[derive(Args)]
pub(crate) struct Deed<T: Args> {
    #[command(flatten)]
    pub(super) on: T,
    #[command(flatten)]
    pub(super) consent: Consent,
    /// The reason for the action, recorded in the audit log.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(super) reason: String,
}

#[derive(Args)]
pub(crate) struct Consent {
    /// Do not ask for confirmation.
    #[arg(long)]
    pub(super) yes: bool,
    /// Print what the action would do, without changing anything.
    #[arg(long)]
    pub(super) dry_run: bool,
}

#[derive(Args)]
pub(crate) struct Target {
    /// The handler id.
    #[arg(value_parser = handler)]
    pub(super) handler: HandlerId,
    /// Apply to this ordering key only, instead of the whole handler.
    #[arg(long, value_parser = key)]
    pub(super) key: Option<OrderingKey>,
}

#[derive(Args)]
pub(crate) struct Rename {
    /// The handler's old id.
    #[arg(value_parser = handler)]
    pub(super) from: HandlerId,
    /// The handler's new id.
    #[arg(value_parser = handler)]
    pub(super) to: HandlerId,
}

#[derive(Args)]
pub(crate) struct Unsubscribe {
    /// The handler or route, as listed by `relaybus subscriptions`.
    #[arg(value_parser = handler)]
    pub(super) handler: HandlerId,
    /// Remove only the subscription to this event type.
    #[arg(long = "type", value_parser = |text: &str| EventType::new(text.trim()))]
    pub(super) event_type: Option<EventType>,
    /// Also delete the pending deliveries and dead letters of these subscriptions permanently.
    #[arg(long)]
    pub(super) discard: bool,
}

#[derive(Args)]
pub(crate) struct Erase {
    #[command(flatten)]
    pub(super) of: Key,
    /// Erase only the events and timers of this type. Repeat it for several types.
    #[arg(long = "type", value_name = "TYPE", value_parser = |text: &str| EventType::new(text.trim()))]
    pub(super) types: Vec<EventType>,
    /// Also delete the key's unfinished deliveries, dead letters and timers. Without this, the erasure changes nothing
    /// if there are any.
    #[arg(long)]
    pub(super) discard: bool,
}

#[derive(Args)]
pub(crate) struct Backfill {
    /// The handler, as listed by `relaybus subscriptions`.
    #[arg(value_parser = handler)]
    pub(super) handler: HandlerId,
    /// Deliver only events stored at or after this time. Give an age such as `7d`, or a time such as
    /// `2026-01-01 14:00`.
    #[arg(long, value_parser = Moment::parse)]
    pub(super) since: Option<Moment>,
    /// Deliver nothing: answer that the handler does not need the events that were waiting when it subscribed.
    #[arg(long, conflicts_with = "since")]
    pub(super) none: bool,
    /// Also repeat the events that the handler has handled, for example after a faulty release. It needs `--since`.
    #[arg(long, conflicts_with = "none")]
    pub(super) again: bool,
}

#[derive(Args)]
pub(crate) struct Session {
    /// The session id, or the id of a worker that has one session, as listed by `relaybus workers`.
    pub(super) session: String,
}

#[derive(Args)]
pub(crate) struct Ages {
    /// Delete events whose deliveries all completed at least this long ago, such as `7d`.
    #[arg(long, value_parser = duration)]
    pub(super) completed: Option<Duration>,
    /// Delete deliveries that were dead-lettered at least this long ago, such as `30d`.
    #[arg(long, value_parser = duration)]
    pub(super) dead: Option<Duration>,
}

#[derive(Subcommand)]
pub(crate) enum ActionsCommand {
    /// Finish an action that was interrupted.
    Continue(Begun),
    /// Stop an unfinished action. The changes that it has already made are kept.
    Abandon(Begun),
}

#[derive(Args)]
pub(crate) struct Begun {
    /// The number of the action, as listed by `relaybus actions`.
    pub(super) number: u64,
    #[command(flatten)]
    pub(super) consent: Consent,
}

#[derive(Args)]
pub(crate) struct Web {
    /// The address to listen on. A non-loopback address requires `--basic` or `--token`.
    #[arg(long, default_value = "127.0.0.1:7878")]
    pub(super) listen: SocketAddr,
    /// Require HTTP Basic authentication with this `name:password`.
    #[arg(long, env = "RELAYBUS_WEB_BASIC", hide_env_values = true)]
    pub(super) basic: Option<String>,
    /// Require this bearer token. Together with `--basic`, either one is enough.
    #[arg(long, env = "RELAYBUS_WEB_TOKEN", hide_env_values = true)]
    pub(super) token: Option<String>,
    /// A host name that browsers use to reach the dashboard; may be repeated. `localhost` and IP addresses are
    /// always allowed.
    #[arg(long)]
    pub(super) host: Vec<String>,
    /// The path prefix that a reverse proxy removes, such as `/shop`. Defaults to the header `X-Forwarded-Prefix`.
    #[arg(long, env = "RELAYBUS_WEB_BASE_PATH")]
    pub(super) base_path: Option<String>,
    /// A URL template for links to your tracing UI, with `{trace_id}` as the placeholder.
    #[arg(long)]
    pub(super) trace_link: Option<String>,
    /// Disable all actions that change the store.
    #[arg(long)]
    pub(super) read_only: bool,
}

/// Parses a handler id. Trims white space and a byte order mark, which an id read from a file may carry.
pub(super) fn handler(text: &str) -> Result<HandlerId> {
    let text: &str = text.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}');
    // Reject URLs here. The usual error would quote a truncated URL, whose password could no longer be masked.
    if text.contains("://") && text.contains('@') {
        return Err(relaybus::Error::configuration(
            "this is a URL, not a handler id: pass it with `--store`",
        ));
    }
    HandlerId::new(text)
}

fn key(text: &str) -> Result<OrderingKey> {
    OrderingKey::new(text)
}

/// Rejects an empty `--message`, so that an unset variable in a script does not select every delivery.
fn message(text: &str) -> Result<String, &'static str> {
    match text.trim() {
        "" => Err("give a part of the error message"),
        text => Ok(text.to_owned()),
    }
}
