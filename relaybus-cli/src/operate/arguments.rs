//! The command line. The doc comments are its help.

use std::net::SocketAddr;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use relaybus::Result;
use relaybus::admin::{ErrorId, HandlerId};
use relaybus::clock::{Timestamp, parse_duration};
use relaybus::event::{EventType, OrderingKey};

#[derive(Args)]
#[command(next_help_heading = "Store and output")]
pub(crate) struct Options {
    /// A SQLite file, `postgres://..` or `mongodb://..`; else `DATABASE_URL`. Others see arguments: give a
    /// password in the environment.
    #[arg(long, global = true, env = "RELAYBUS_STORE", hide_env_values = true)]
    pub(super) store: Option<String>,
    /// The schema on PostgreSQL, the database on MongoDB.
    #[arg(long, global = true, env = "RELAYBUS_SCHEMA")]
    pub(super) schema: Option<String>,
    /// What the names of the tables begin with.
    #[arg(
        long,
        global = true,
        env = "RELAYBUS_TABLE_PREFIX",
        default_value = "relaybus_"
    )]
    pub(super) table_prefix: String,
    /// The store keeps completed deliveries: `setup` and `purge` must know.
    #[arg(long, global = true)]
    pub(super) completion_history: bool,
    /// Fields of payloads to hide, beside password, secret, token, authorization, card and `RELAYBUS_HIDE`.
    #[arg(long, global = true, value_delimiter = ',')]
    pub(super) hide: Vec<String>,
    /// Print JSON.
    #[arg(long, global = true)]
    pub(super) json: bool,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    #[command(flatten)]
    Question(Question),
    /// The live view.
    Top {
        /// Without the keys that change something.
        #[arg(long)]
        read_only: bool,
    },
    /// Dead letters by the kind of their error; requeue, discard or save them.
    Dead {
        #[command(subcommand)]
        command: Option<DeadCommand>,
        /// Only of this handler.
        #[arg(value_parser = handler)]
        handler: Option<HandlerId>,
        /// Most kinds [default: 20].
        #[arg(long)]
        limit: Option<usize>,
    },
    #[command(flatten)]
    Action(ActionCommand),
    /// Who did what, and why.
    Actions {
        #[command(subcommand)]
        command: Option<ActionsCommand>,
        /// Only those with a lower number.
        #[arg(long)]
        before: Option<u64>,
        /// Most actions.
        #[arg(long, default_value_t = 20)]
        limit: usize,
    },
    /// Create or upgrade the tables.
    Setup {
        /// Print their SQL instead.
        #[arg(long)]
        print: bool,
        /// Print the steps of an online upgrade for your own migration tool, and change nothing (PostgreSQL).
        #[arg(long, conflicts_with = "print")]
        print_steps: bool,
        /// Also stop older releases from starting, which rules out a rollback. Fails while one of their workers
        /// is running. Processes that only publish are not detected: upgrade them first.
        #[arg(long, conflicts_with_all = ["print", "print_steps"])]
        finalize: bool,
    },
    /// Serve the dashboard, and print a link that signs in.
    Web(Web),
}

#[derive(Subcommand)]
pub(crate) enum Question {
    /// What needs you. Exits with 1 when something does.
    Status {
        /// Again and again, such as `2s`.
        #[arg(long, value_parser = parse_duration, conflicts_with = "quiet")]
        watch: Option<Duration>,
        /// Print nothing.
        #[arg(long)]
        quiet: bool,
        /// Count beyond 10,000, however long that takes.
        #[arg(long)]
        exact: bool,
    },
    /// Backlog, rate, run time and slots; of one handler also its options and errors.
    Handlers {
        #[arg(value_parser = handler)]
        id: Option<HandlerId>,
    },
    /// Workers with their versions, slots and leases.
    Workers {
        /// The last hundred that have ended instead.
        #[arg(long)]
        ended: bool,
    },
    /// Keys that are held up by a delivery that fails.
    Keys(Paging),
    /// Deliveries that are pending or processing, or those of another status.
    List {
        #[command(flatten)]
        paging: Paging,
        #[command(flatten)]
        filter: Filter,
        /// Only of this status.
        #[arg(long)]
        status: Option<Status>,
        /// Every page; with `--json`, a line for each delivery.
        #[arg(long)]
        all: bool,
    },
    /// One delivery with its payload and its story.
    Show(Named),
    /// Why a delivery is where it is. Exits with 1 unless it runs or is done.
    Explain(Named),
    /// Look for an id, a key, a handler, a trace, or text in payloads.
    Find {
        text: String,
        /// Go on where the last search ended.
        #[arg(long)]
        after: Option<String>,
    },
}

#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Status {
    Pending,
    Processing,
    Dead,
}

#[derive(Args)]
pub(crate) struct Named {
    /// `<handler>#<event id>`; a UUID may be shortened.
    pub(super) id: String,
}

#[derive(Args)]
pub(crate) struct Paging {
    /// Only of this handler.
    #[arg(long, value_parser = handler)]
    pub(super) handler: Option<HandlerId>,
    /// About so many.
    #[arg(long, default_value_t = 50)]
    pub(super) limit: usize,
    /// Go on where the last page ended.
    #[arg(long)]
    pub(super) after: Option<String>,
}

#[derive(Args)]
pub(crate) struct Filter {
    /// Only dead letters of this kind.
    #[arg(long)]
    pub(super) error: Option<ErrorId>,
    /// Only of this type of event.
    #[arg(long = "type", value_parser = |text: &str| EventType::new(text))]
    pub(super) event_type: Option<EventType>,
    /// Only of this ordering key.
    #[arg(long, value_parser = key)]
    pub(super) key: Option<OrderingKey>,
    /// Stored, or dead, since: `2h` ago, or `2026-01-01T14:00:00Z`.
    #[arg(long, value_parser = Moment::parse)]
    pub(super) since: Option<Moment>,
    /// The same, until.
    #[arg(long, value_parser = Moment::parse)]
    pub(super) until: Option<Moment>,
}

#[derive(Args)]
pub(crate) struct Selection {
    /// A handler, or one dead letter as `<handler>#<event id>`.
    pub(super) of: String,
    #[command(flatten)]
    pub(super) filter: Filter,
}

#[derive(Subcommand)]
pub(crate) enum DeadCommand {
    #[command(flatten)]
    Action(DeadAction),
    /// Print them with their events, a line of JSON each.
    Save {
        #[command(flatten)]
        selection: Selection,
        /// With the hidden fields too.
        #[arg(long)]
        unhidden: bool,
    },
}

#[derive(Subcommand)]
pub(crate) enum DeadAction {
    /// Run them again, with all their attempts.
    Requeue {
        #[command(flatten)]
        deed: Deed<Selection>,
        /// Only so many, to see how they end.
        #[arg(long)]
        first: Option<u64>,
        /// One after another over this time, such as `10m`.
        #[arg(long, value_parser = parse_duration)]
        spread: Option<Duration>,
    },
    /// Delete them for good.
    Discard(Deed<Selection>),
}

#[derive(Subcommand)]
pub(crate) enum ActionCommand {
    /// Make a retry or a delayed delivery due.
    RunNow(Deed<Named>),
    /// Make a waiting delivery a dead letter, so that the next of its key runs.
    GiveUp(Deed<Named>),
    /// Give an event to a handler that it never had.
    Deliver(Deed<Named>),
    /// Let nothing of a handler or key start.
    Pause(Deed<Target>),
    /// End a pause.
    Resume(Deed<Target>),
    /// Give the deliveries of a renamed handler to its new id.
    HandOver(Deed<Rename>),
    /// Take a session over as if its worker had died.
    EndSession(Deed<Session>),
    /// Delete what has ended.
    Purge(Deed<Ages>),
}

#[derive(Args)]
pub(crate) struct Deed<T: Args> {
    #[command(flatten)]
    pub(super) on: T,
    #[command(flatten)]
    pub(super) consent: Consent,
    /// Why, for the record of actions.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(super) reason: String,
}

#[derive(Args)]
pub(crate) struct Consent {
    /// Do not ask.
    #[arg(long)]
    pub(super) yes: bool,
    /// Print the plan, and change nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
}

#[derive(Args)]
pub(crate) struct Target {
    #[arg(value_parser = handler)]
    pub(super) handler: HandlerId,
    /// Only this ordering key.
    #[arg(long, value_parser = key)]
    pub(super) key: Option<OrderingKey>,
}

#[derive(Args)]
pub(crate) struct Rename {
    #[arg(value_parser = handler)]
    pub(super) from: HandlerId,
    #[arg(value_parser = handler)]
    pub(super) to: HandlerId,
}

#[derive(Args)]
pub(crate) struct Session {
    /// As `workers` names it.
    pub(super) session: String,
}

#[derive(Args)]
pub(crate) struct Ages {
    /// Events that were completed at least so long ago, such as `7d`.
    #[arg(long, value_parser = parse_duration)]
    pub(super) completed: Option<Duration>,
    /// Dead letters that died at least so long ago.
    #[arg(long, value_parser = parse_duration)]
    pub(super) dead: Option<Duration>,
}

#[derive(Subcommand)]
pub(crate) enum ActionsCommand {
    /// Do the rest of one that was interrupted.
    Continue(Begun),
    /// End one where it is. What it has done stays.
    Abandon(Begun),
}

#[derive(Args)]
pub(crate) struct Begun {
    pub(super) number: u64,
    #[command(flatten)]
    pub(super) consent: Consent,
}

#[derive(Args)]
pub(crate) struct Web {
    /// Where to listen. Beyond this machine it needs `--basic` or `--token`.
    #[arg(long, default_value = "127.0.0.1:7878")]
    pub(super) listen: SocketAddr,
    /// Ask for this `name:password`.
    #[arg(
        long,
        env = "RELAYBUS_WEB_BASIC",
        hide_env_values = true,
        conflicts_with = "token"
    )]
    pub(super) basic: Option<String>,
    /// Ask for this bearer token.
    #[arg(long, env = "RELAYBUS_WEB_TOKEN", hide_env_values = true)]
    pub(super) token: Option<String>,
    /// A name under which browsers reach it.
    #[arg(long)]
    pub(super) host: Vec<String>,
    /// Where a trace is shown: an address with `{trace_id}` in it.
    #[arg(long)]
    pub(super) trace_link: Option<String>,
    /// Nobody may act.
    #[arg(long)]
    pub(super) read_only: bool,
}

#[derive(Clone, Copy)]
pub(super) enum Moment {
    Ago(Duration),
    At(Timestamp),
}

impl Moment {
    fn parse(text: &str) -> Result<Self> {
        if text.contains('-') {
            text.parse().map(Self::At)
        } else {
            parse_duration(text).map(Self::Ago)
        }
    }

    pub(super) fn at(self, now: Timestamp) -> Timestamp {
        match self {
            Self::Ago(span) => now.before(span).max(Timestamp::EPOCH),
            Self::At(at) => at,
        }
    }
}

fn handler(text: &str) -> Result<HandlerId> {
    HandlerId::new(text)
}

fn key(text: &str) -> Result<OrderingKey> {
    OrderingKey::new(text)
}
