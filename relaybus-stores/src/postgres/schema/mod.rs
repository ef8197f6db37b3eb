//! The schema as a list of revisions, and the SQL that applies them.
//!
//! `sql/schema.sql` creates revision 1, and each entry of [`REVISIONS`] leads to the next revision. No
//! step removes what the previous release needs, so its workers keep running. Every step may run again, so an
//! interrupted upgrade can resume.
//!
//! Each step has two forms. [`schema_sql`] applies all steps in one transaction, which suits empty tables.
//! [`Step::online`] is for tables in use.

pub(super) mod error_ids;
mod exposure;
pub(super) mod handler_numbers;
mod indexes;
mod name;
mod row_security;
pub(super) mod search_path;
mod sequences;
mod setup;
mod upgrade;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Once, RwLock};

use relaybus::Result;
use sqlx::FromRow;
use sqlx::postgres::PgRow;

use self::handler_numbers::NumberCache;
use super::connection::Connections;
use super::encoding::args::Binds;
use super::encoding::decode::each_row;
use super::options::PostgresStoreBuilder;
use super::sql::{Names, Statements};
use crate::optional_steps::OptionalSteps;
use crate::revision::{FIRST_RECORDED, MINIMUM_READER};
use crate::statements::Statement;

/// The schema that holds the tables unless you choose another.
pub const DEFAULT_SCHEMA: &str = "public";
const TABLES: &str = include_str!("../sql/schema.sql");
pub(super) const HISTORY: &str = include_str!("../sql/history.sql");
const TIMERS_TABLE: &str = include_str!("../sql/timers_schema.sql").trim_ascii_end();
/// The revision that `sql/schema.sql` creates.
const FIRST_REVISION: i64 = 1;
/// Limits how long an upgrade step waits for a table lock, because publishers and workers queue behind it meanwhile.
const LOCK_TIMEOUT: &str = "SET LOCAL lock_timeout = '200ms'";

/// The schema changes that lead from one schema revision to the next.
pub(super) type Revision = Vec<Step>;

impl PostgresStoreBuilder {
    /// The schema steps that belong to no revision, including those that the enabled options require.
    fn optional_steps(&self) -> Vec<Step> {
        let mut steps = vec![Step::Alter(OPTIONAL_FUNCTIONS.as_str())];
        steps.extend(SCHEDULING.into_iter().filter(|_| self.scheduling));
        steps.extend(self.timers.then_some(TIMERS));
        steps
    }
}

/// Creates, verifies and upgrades the stored layout, and caches what this process has found in it.
#[derive(Debug)]
pub(crate) struct Schema {
    options: PostgresStoreBuilder,
    names: Arc<Names>,
    sql: Arc<Statements>,
    connections: Arc<Connections>,
    /// Whether the store may call the SQL function that completes deliveries (`sql/complete_function.sql`).
    has_complete_function: AtomicBool,
    /// Whether the store may also call the functions that complete by primary key, and that key exists. The sessions
    /// check this at every sweep.
    can_complete_by_id: AtomicBool,
    slow_completion_warning: Once,
    /// The cache that maps handler names to the small integers that stand for them in the tables.
    handlers: RwLock<NumberCache>,
    optional_steps: OptionalSteps,
}

impl Schema {
    pub(crate) fn new(
        options: PostgresStoreBuilder,
        names: Arc<Names>,
        sql: Arc<Statements>,
        connections: Arc<Connections>,
    ) -> Self {
        Self {
            options,
            names,
            sql,
            connections,
            has_complete_function: AtomicBool::new(false),
            can_complete_by_id: AtomicBool::new(false),
            slow_completion_warning: Once::new(),
            handlers: RwLock::default(),
            optional_steps: OptionalSteps::default(),
        }
    }

    pub(crate) fn has_complete_function(&self) -> bool {
        self.has_complete_function.load(Ordering::Relaxed)
    }

    pub(crate) fn can_complete_by_id(&self) -> bool {
        self.can_complete_by_id.load(Ordering::Relaxed)
    }

    pub(crate) fn set_can_complete_by_id(&self, can: bool) {
        self.can_complete_by_id.store(can, Ordering::Relaxed);
    }

    /// Runs a statement on the internal pool, and decodes each row as a tuple. `what` names the operation in errors.
    async fn fetch_as<T: for<'r> FromRow<'r, PgRow>>(
        &self,
        what: &str,
        statement: &Statement,
        binds: Binds,
    ) -> Result<Vec<T>> {
        let rows = self.connections.fetch(what, statement, binds).await?;
        each_row(what, &rows, |row| T::from_row(row))
    }

    /// Stops the upgrade steps that run in the background.
    pub(crate) fn cancel_optional_steps(&self) {
        self.optional_steps.cancel();
    }
}

/// One change to the schema.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    /// A quick DDL change, such as a new column, that briefly locks at most one existing table. The code does not run
    /// without it.
    Alter(&'static str),
    /// The primary key of the deliveries. Only logical replication needs it: PostgreSQL rejects updates and deletes on
    /// a published table without one.
    PrimaryKey,
    /// An index. The code runs without it, but its queries are slower.
    Index(Index),
    /// Drops an index that an earlier step has replaced. An online upgrade leaves it if its role does not own it.
    DropIndex(&'static str),
    /// Records in the table `meta` that this schema revision is applied, and raises the minimum reader with it.
    Record(i64),
}

/// The definition of an index.
#[derive(Clone, Copy, Debug)]
pub(super) struct Index {
    /// The placeholder for its name, such as `{moved}`.
    name: &'static str,
    /// What follows `ON` in `CREATE INDEX`.
    on: &'static str,
    /// `INDEX` or `UNIQUE INDEX`.
    kind: &'static str,
    /// An update of existing rows that fills the indexed column. It runs before the index is built, so a valid
    /// index proves that it is complete.
    backfill: Option<Backfill>,
}

impl Index {
    /// The statement that builds the index. `manner` is empty or `CONCURRENTLY` with a trailing space.
    fn create(self, manner: &str) -> String {
        let Self { name, on, kind, .. } = self;
        format!("CREATE {kind} {manner}IF NOT EXISTS {name} ON {on}")
    }
}

/// An update of existing rows that must precede an index build, in two equivalent forms.
#[derive(Clone, Copy, Debug)]
pub(super) struct Backfill {
    /// The update as a single statement, for a setup that runs in one transaction.
    in_one_transaction: &'static str,
    /// The update as a `DO` block for tables in use. It commits after each batch, and skips rows that are locked or
    /// already updated.
    in_batches: &'static str,
}

/// Sets `updated_at` on existing delayed deliveries without a key. Admin queries find an event's delayed deliveries
/// through a partial index on the rows that have that column set: see `operate/locate`.
const MOVED: Backfill = Backfill {
    in_one_transaction: "UPDATE {deliveries} d SET updated_at = e.created_at FROM {events} e \
        WHERE e.id = d.event_id AND d.updated_at IS NULL AND d.key IS NULL AND d.available_at <> e.created_at",
    in_batches: include_str!("../sql/backfill_moved.sql").trim_ascii_end(),
};

const PRIMARY_INDEX: &str = "{deliveries_key}";
const HAS_PRIMARY_KEY: &str =
    "EXISTS (SELECT FROM pg_index WHERE indrelid = '{deliveries}'::regclass AND indisprimary)";
/// A condition on a row of `pg_index`: the role may drop the index.
const IS_OWNED: &str =
    "(SELECT pg_has_role(relowner, 'USAGE') FROM pg_class WHERE oid = indexrelid)";

const fn index(name: &'static str, on: &'static str) -> Step {
    Step::Index(Index {
        name,
        on,
        kind: "INDEX",
        backfill: None,
    })
}

/// The indexes that are created together with their tables. They are parsed from the unindented, one-line
/// `CREATE INDEX` statements of the schema files.
pub(super) fn initial_indexes(history: bool, timers: bool) -> impl Iterator<Item = Step> {
    let history = if history { HISTORY } else { "" };
    let timers = if timers { TIMERS_TABLE } else { "" };
    let lines = [TABLES, history, timers].into_iter().flat_map(str::lines);
    lines.filter_map(|line| {
        let statement = line.strip_prefix("CREATE ")?.strip_suffix(';')?;
        let (kind, rest) = statement.split_once(" IF NOT EXISTS ")?;
        let (name, on) = rest.split_once(" ON ")?;
        kind.ends_with("INDEX").then_some(Step::Index(Index {
            name,
            on,
            kind,
            backfill: None,
        }))
    })
}

/// The schema changes of each revision from 2 on. `sql/schema.sql` creates revision 1.
pub(super) const REVISIONS: &[&[Step]] = &[
    &[
        // The size of the delivery's event in bytes, with which a claim limits how much it loads, or null for a small
        // event: see `sql/append.sql`.
        Step::Alter("ALTER TABLE {deliveries} ADD COLUMN IF NOT EXISTS size integer"),
        // `life` is the key of the session's liveness lock, `clock` identifies the monotonic clock that measures its
        // lease, `ahead` is how far `lease_expires_at` is ahead of that clock in microseconds, and `lease` is the lease
        // duration in milliseconds. Every dispatch cycle rewrites the row, so the columns are narrow.
        Step::Alter(
            "ALTER TABLE {sessions} ADD COLUMN IF NOT EXISTS life bigint, ADD COLUMN IF NOT EXISTS clock integer, \
             ADD COLUMN IF NOT EXISTS ahead bigint NOT NULL DEFAULT 0, ADD COLUMN IF NOT EXISTS lease integer",
        ),
        // A transaction that publishes with too many ordering keys for advisory locks locks rows of this table instead:
        // see `append/key_locks`. The table is unlogged, because locks mean nothing after a server crash.
        Step::Alter(
            "CREATE UNLOGGED TABLE IF NOT EXISTS {busy_keys} (slot integer PRIMARY KEY, owner xid8 NOT NULL)",
        ),
    ],
    &[
        Step::Alter(
            "ALTER TABLE {deliveries} ADD COLUMN IF NOT EXISTS error_id integer, ADD COLUMN IF NOT EXISTS failures text[]",
        ),
        Step::Alter(include_str!("../sql/version_3.sql").trim_ascii_end()),
    ],
    &[
        // The due time of a delayed event. A delivery that is added to the event later needs it, so as not to run
        // early.
        Step::Alter("ALTER TABLE {events} ADD COLUMN IF NOT EXISTS due_at timestamptz"),
        Step::Alter("ALTER TABLE {deliveries} ADD COLUMN IF NOT EXISTS parked boolean"),
        // The database stores these functions with their comments, and no upgrade replaces them. Do not edit the file.
        Step::Alter(include_str!("../sql/publish_function.sql").trim_ascii_end()),
        Step::Alter(include_str!("../sql/complete_function.sql").trim_ascii_end()),
        // This must be the last `Step::Alter` of its revision. It creates the sequence `subscriptions_version`, whose existence the
        // store takes as proof that all such steps are applied.
        Step::Alter(include_str!("../sql/subscriptions_schema.sql").trim_ascii_end()),
        // This must precede the next step, whose `backfill` updates deliveries. PostgreSQL rejects updates of a table
        // that is published for logical replication and has no primary key.
        Step::PrimaryKey,
        // Release 0.2.0 built the next four indexes as part of revision 3, so its tables already have them.
        //
        // Some index predicates spell `dead` as `dead > false`, and `NOT dead` as `dead < true`. The planner does not
        // treat the spellings as equivalent, and uses a partial index only for a statement with the same spelling. A
        // statement's spelling therefore decides which indexes the planner may use, whatever the table's statistics
        // say.
        Step::Index(Index {
            name: "{moved}",
            on: "{deliveries} (event_id) WHERE updated_at IS NOT NULL",
            kind: "INDEX",
            backfill: Some(MOVED),
        }),
        index(
            "{failing}",
            "{deliveries} (handler, available_at, id) WHERE attempts > 0 AND dead < true AND key IS NOT NULL",
        ),
        index(
            "{dead_kinds}",
            "{deliveries} (handler, coalesce(error_id, 0), updated_at, id) INCLUDE (error_id) WHERE dead > false",
        ),
        index(
            "{dead_order}",
            "{deliveries} (handler, coalesce(sequence, id), id) WHERE dead > false",
        ),
        index(
            "{parked}",
            "{deliveries} (handler, key, sequence) WHERE parked",
        ),
    ],
    &[
        // Lets a purge find old events. It replaces the BRIN index on `created_at`, which stops being selective once
        // new events reuse the pages of purged ones.
        index("{events_age}", "{events} (created_at)"),
        index("{sessions_expiry}", "{sessions} (lease_expires_at)"),
        // Indexes the keyed deliveries that were retried, released, requeued or added later. Such a delivery may
        // precede a completed delivery of its key, so a claim that skips the key's completed deliveries checks this
        // index in order not to miss it: see `scan/key_marks`.
        index(
            "{returned}",
            "{deliveries} (handler, key, sequence) WHERE dead < true AND key IS NOT NULL AND (claims > 0 OR updated_at IS NOT NULL)",
        ),
        Step::DropIndex("{events_created}"),
    ],
    &[
        // The publishing transaction, which a catch-up compares with its mark: see `sql/subscriptions.sql`. A default that
        // is set separately rewrites no row, and also serves the publishers of the previous release. An index would tax
        // every event. The arrays list the handlers whose deliveries went unhandled: see `record_removals`.
        Step::Alter(
            "ALTER TABLE {events} ADD COLUMN IF NOT EXISTS xid xid8, ADD COLUMN IF NOT EXISTS removed smallint[], \
             ADD COLUMN IF NOT EXISTS handed_over smallint[]; ALTER TABLE {events} ALTER xid SET DEFAULT pg_current_xact_id()",
        ),
        Step::Alter("ALTER TABLE {subscriptions} ADD COLUMN IF NOT EXISTS details text"),
        // The time of the death that was last announced: see `append/announced.rs`.
        Step::Alter("ALTER TABLE {deliveries} ADD COLUMN IF NOT EXISTS announced timestamptz"),
        index(
            "{unannounced}",
            "{deliveries} (updated_at, id) WHERE dead > false AND announced IS DISTINCT FROM updated_at",
        ),
        index("{unfinished}", "{actions} (number) WHERE NOT finished"),
    ],
];

/// The functions that complete deliveries by primary key, and the `_v2` variant of every completing function, which
/// also compares the timeline: see `settle/complete`. They only save time, so they do not change the revision. The
/// database stores their text, and no upgrade replaces that. Do not edit the files or the replacements.
///
/// The last statement adds the limits on source and nesting, and the check for an omitted key, to the stored `publish` function.
/// It keeps the function's attributes.
pub(super) static OPTIONAL_FUNCTIONS: LazyLock<String> = LazyLock::new(|| {
    let general = include_str!("../sql/complete_function.sql").trim_ascii_end();
    let by_id = include_str!("../sql/complete_by_id_functions.sql").trim_ascii_end();
    // This follows the `DELETE`, so that a standby reports a rejected write.
    let differs = "timeline <> ('x' || left(pg_walfile_name('0/1'), 8))::bit(32)::integer";
    let variants = format!("{general};\n{by_id}")
        .replace("}(handler_id", "_v2}(timeline integer, handler_id")
        .replace("IF NOT FOUND", &format!("IF {differs} OR NOT FOUND"))
        .replace("IF deleted <>", &format!("IF {differs} OR deleted <>"));
    let limits = include_str!("../sql/publish_limits.sql").trim_ascii_end();
    format!("{by_id};\n{variants};\n{limits}")
});

/// The objects for priorities, tenants and rate limits, which only `scheduling(true)` creates. They do not change the
/// revision. Older publishers omit the columns, which puts their deliveries into the default queue.
pub(super) const SCHEDULING: [Step; 3] = [
    Step::Alter(
        "ALTER TABLE {deliveries} ADD COLUMN IF NOT EXISTS queue text COLLATE \"C\" NOT NULL DEFAULT '1', \
         ADD COLUMN IF NOT EXISTS tenant text",
    ),
    index(
        "{queued}",
        "{deliveries} (handler, queue, available_at, id) WHERE dead < true AND key IS NULL",
    ),
    // This must be the last step. It creates the table `rate_limits`, whose existence the store takes as proof that the
    // columns `queue` and `tenant` exist.
    Step::Alter(include_str!("../sql/rate_limits_schema.sql").trim_ascii_end()),
];

/// The table of timers with its index, which only `timers(true)` creates. It does not change the revision, and older
/// releases ignore it.
pub(super) const TIMERS: Step = Step::Alter(TIMERS_TABLE);

/// One step of an online schema upgrade, for your own migration tool.
///
/// [`PostgresStoreBuilder::upgrade_steps`](super::PostgresStoreBuilder::upgrade_steps) lists them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UpgradeStep {
    /// The schema revision that this step belongs to.
    pub revision: i64,
    /// The SQL to run.
    pub sql: String,
    /// `true` if the SQL must run in a transaction of its own, `false` if it must run outside any transaction.
    pub in_transaction: bool,
    /// The qualified names of the tables that this step creates. The service's role needs `SELECT`, `INSERT`,
    /// `UPDATE` and `DELETE` on them.
    pub new_tables: Vec<String>,
}

impl UpgradeStep {
    fn transactional(revision: i64, sql: &str) -> Self {
        let new_tables = sql.split("TABLE IF NOT EXISTS ").skip(1);
        Self {
            revision,
            sql: format!("{LOCK_TIMEOUT};\n{sql}"),
            in_transaction: true,
            new_tables: new_tables
                .filter_map(|rest| rest.split(' ').next().map(str::to_owned))
                .collect(),
        }
    }
}

impl Step {
    fn in_one_transaction(self) -> String {
        match self {
            Self::Alter(sql) => format!("{sql};\n"),
            Self::DropIndex(name) => format!("DROP INDEX IF EXISTS {{schema}}.{name};\n"),
            Self::Record(revision) => record_sql(revision) + ";\n",
            Self::PrimaryKey => primary_key("").join(";\n") + ";\n",
            Self::Index(index) => {
                let mut statements =
                    Vec::from_iter(index.backfill.map(|one| one.in_one_transaction.to_owned()));
                statements.extend([drop_invalid_index(index.name), index.create("")]);
                statements.join(";\n") + ";\n"
            }
        }
    }

    /// The statements that apply this step while the tables are in use.
    pub(super) fn online(self, names: &Names, revision: i64) -> Vec<UpgradeStep> {
        let transactional = |sql: &str| UpgradeStep::transactional(revision, &names.fill(sql));
        let standalone = |sql: &str| UpgradeStep {
            revision,
            sql: names.fill(sql),
            in_transaction: false,
            new_tables: Vec::new(),
        };
        match self {
            Self::Alter(sql) => vec![transactional(&without_default_grants(sql))],
            Self::DropIndex(name) => vec![standalone(&drop_concurrently(name))],
            Self::Record(..FIRST_RECORDED) => Vec::new(),
            Self::Record(revision) => vec![transactional(&record_sql(revision))],
            Self::PrimaryKey => {
                let [drop_invalid, build, attach] = primary_key("CONCURRENTLY ");
                vec![
                    transactional(&drop_invalid),
                    standalone(&build),
                    transactional(&attach),
                ]
            }
            Self::Index(index) => {
                let drop_invalid = transactional(&drop_invalid_index(index.name));
                let backfill = index.backfill.map(|one| standalone(one.in_batches));
                let rest = [drop_invalid, standalone(&index.create("CONCURRENTLY "))];
                backfill.into_iter().chain(rest).collect()
            }
        }
    }

    /// The placeholder for the name of the index that this step builds.
    pub(super) fn index(self) -> Option<&'static str> {
        match self {
            Self::PrimaryKey => Some(PRIMARY_INDEX),
            Self::Index(index) => Some(index.name),
            _ => None,
        }
    }

    /// An SQL condition that holds if this step builds an index which is missing or invalid, or drops one which exists.
    pub(super) fn lacks_index_sql(self) -> String {
        match self {
            Self::PrimaryKey => format!("NOT {HAS_PRIMARY_KEY}"),
            Self::Index(index) => format!("NOT {}", index_exists(index.name, "indisvalid")),
            Self::DropIndex(name) => index_exists(name, IS_OWNED),
            _ => "false".to_owned(),
        }
    }
}

/// The statements that build a unique index on the deliveries' ids and make it their primary key. `manner` is
/// `"CONCURRENTLY "` or empty.
fn primary_key(manner: &str) -> [String; 3] {
    [
        drop_invalid_index(PRIMARY_INDEX),
        format!("CREATE UNIQUE INDEX {manner}IF NOT EXISTS {PRIMARY_INDEX} ON {{deliveries}} (id)"),
        format!(
            "DO $$ BEGIN IF NOT {HAS_PRIMARY_KEY} THEN ALTER TABLE {{deliveries}} ADD PRIMARY KEY USING INDEX {PRIMARY_INDEX}; END IF; END $$"
        ),
    ]
}

/// Returns SQL that drops the index `name` if it is invalid. An interrupted concurrent build leaves an invalid index,
/// which `CREATE INDEX IF NOT EXISTS` would accept.
fn drop_invalid_index(name: &str) -> String {
    let is_invalid = index_exists(name, "NOT indisvalid");
    format!("DO $$ BEGIN IF {is_invalid} THEN DROP INDEX {{schema}}.{name}; END IF; END $$")
}

pub(super) fn drop_concurrently(name: &str) -> String {
    format!("DROP INDEX CONCURRENTLY IF EXISTS {{schema}}.{name}")
}

pub(super) fn index_exists(name: &str, condition: &str) -> String {
    format!(
        "EXISTS (SELECT FROM pg_index WHERE indexrelid = to_regclass('{{schema}}.{name}') AND {condition})"
    )
}

fn record_sql(revision: i64) -> String {
    // Every release takes the minimum reader as proof of that revision, so it must not run ahead.
    let version = revision.min(MINIMUM_READER);
    format!(
        "INSERT INTO {{meta}} AS m (name, value) VALUES ('version', {version}), ('revision', {revision}) \
         ON CONFLICT (name) DO UPDATE SET value = EXCLUDED.value WHERE m.value < EXCLUDED.value"
    )
}

/// Pairs each entry of `revisions` with its revision number, starting at 2.
pub(super) fn numbered(revisions: &[Revision]) -> impl Iterator<Item = (i64, &Revision)> {
    (FIRST_REVISION + 1..).zip(revisions)
}

/// The number of the last revision in `revisions`.
pub(super) fn latest(revisions: &[Revision]) -> i64 {
    let last = numbered(revisions).last();
    last.map_or(FIRST_REVISION, |(number, _)| number)
}

/// The oldest schema revision that the code can run on: the last one in `revisions` that has a mandatory
/// [`Step::Alter`].
pub(super) fn required(revisions: &[Revision]) -> i64 {
    let alters = |steps: &Revision| steps.iter().any(|step| matches!(step, Step::Alter(_)));
    let last = numbered(revisions)
        .filter(|(_, steps)| alters(steps))
        .last();
    last.map_or(FIRST_REVISION, |(number, _)| number)
}

/// All steps that upgrade tables from the first schema revision while they are in use, followed by the optional steps,
/// which belong to no revision.
pub(super) fn upgrade_steps(names: &Names, options: &PostgresStoreBuilder) -> Vec<UpgradeStep> {
    let mut all: Vec<UpgradeStep> = Vec::new();
    for (number, steps) in numbered(&options.revisions) {
        all.extend(steps.iter().flat_map(|step| step.online(names, number)));
        all.extend(Step::Record(number).online(names, number));
    }
    for step in options.optional_steps() {
        all.extend(step.online(names, latest(&options.revisions)));
    }
    all
}

/// The statements that create the tables, or upgrade older ones, in one transaction.
pub(super) fn schema_sql(names: &Names, options: &PostgresStoreBuilder) -> String {
    let mut text = String::new();
    if names.schema != DEFAULT_SCHEMA {
        // `IF NOT EXISTS` would need the privilege to create schemas even if this one exists.
        text.push_str("DO $$ BEGIN IF to_regnamespace('{schema}') IS NULL THEN CREATE SCHEMA IF NOT EXISTS {schema}; END IF; END $$;\n");
    }
    text.push_str(TABLES);
    if options.history {
        text.push_str(HISTORY);
    }
    let mut steps: Vec<Step> = options.revisions.concat();
    steps.extend(options.optional_steps());
    steps.push(Step::Record(latest(&options.revisions)));
    text.extend(steps.into_iter().map(Step::in_one_transaction));
    names.fill(&(without_default_grants(&text) + ";\n"))
}

/// Extends `sql` so that the tables and sequences that it creates grant nothing to `PUBLIC` or to the roles of an HTTP
/// API. Those that already exist keep their grants.
fn without_default_grants(sql: &str) -> String {
    let created = ["TABLE IF NOT EXISTS ", "SEQUENCE IF NOT EXISTS "]
        .into_iter()
        .flat_map(|words| sql.split(words).skip(1))
        .filter_map(|rest| rest.split([' ', ';']).next());
    let objects = Vec::from_iter(created.map(|name| format!("'{name}'"))).join(", ");
    if objects.is_empty() {
        return sql.to_owned();
    }
    let before = include_str!("../sql/new_objects.sql").trim_ascii_end();
    let after = include_str!("../sql/revoke_defaults.sql").trim_ascii_end();
    let (before, sql) = (
        before.replace("{objects}", &objects),
        sql.trim_end_matches([';', '\n']),
    );
    format!("{before};\n{sql};\n{after}")
}

#[cfg(test)]
mod tests {
    use super::{REVISIONS, Revision, latest};
    use crate::revision::REVISION;

    #[test]
    fn the_revision_list_matches_the_current_revision() {
        let revisions: Vec<Revision> = REVISIONS.iter().map(|steps| steps.to_vec()).collect();
        assert_eq!(latest(&revisions), REVISION);
    }
}
