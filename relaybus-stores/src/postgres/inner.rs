//! The state that all clones of a store share: SQL statements, connections and in-process caches.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock, RwLock};

use relaybus::Result;
use relaybus::store::Share;
use relaybus::store::subscriptions::Versioned;
use sqlx::PgPool;
use tokio::sync::Semaphore;

use super::append::contended_keys::HeldKeys;
use super::append::own_locks::OwnLocks;
use super::append::shared_connections::Publishing;
use super::background::{AbortOnDrop, spawn};
use super::connection::login::Login;
use super::connection::own_statements::trim;
use super::connection::pooler::Way;
use super::connection::read_only::replace;
use super::connection::reuse::Kept;
use super::connection::second_connection::WaitingSince;
use super::connection::shares::Shares;
use super::connection::spare::Spare;
use super::encoding::handler_numbers::Remembered;
use super::error::address_of;
use super::options::{PostgresStoreBuilder, WORK_CONNECTIONS};
use super::retention::candidates::Candidates;
use super::scan::low_water_marks::Marks;
use super::sql::{Names, Statements};
use super::wakeups::Wakeups;
use crate::lanes::expired_leases::Sightings;
use crate::optional_steps::OptionalSteps;

#[derive(Debug)]
pub(super) struct Inner {
    pub(super) builder: PostgresStoreBuilder,
    pub(super) names: Names,
    pub(super) sql: Statements,
    /// The connection pool for transactions, which is either supplied by the application or owned by the store.
    pub(super) pool: PgPool,
    pub(super) owns_pool: bool,
    /// See [`Inner::watch_supplied_pool`].
    pub(super) pool_watch: OnceLock<AbortOnDrop>,
    pub(super) kept: Arc<Kept>,
    /// Whether the store may call the SQL function that completes deliveries (`sql/complete_function.sql`).
    pub(super) has_complete_function: AtomicBool,
    pub(super) login: Login,
    /// The connection pool for the store's internal statements that belong to no session.
    pub(super) work_pool: PgPool,
    /// Limits admin queries to half of the connections of `work_pool`.
    pub(super) questions: Arc<Semaphore>,
    /// Limits how many transactions of admin actions run at the same time, each on its own connection.
    pub(super) steps: Arc<Semaphore>,
    pub(super) spare: Arc<Spare>,
    pub(super) publishing: Arc<Publishing>,
    pub(super) held_keys: HeldKeys,
    pub(super) own_locks: Arc<OwnLocks>,
    pub(super) shares: Shares,
    pub(super) way: Arc<Way>,
    pub(super) lock_class: i32,
    /// The database's name and the server's address, for error messages.
    pub(super) address: String,
    /// The cache that maps handler names to their numbers.
    pub(super) handlers: RwLock<Remembered>,
    /// The subscriptions that were last read for a publisher whose transaction could not read them.
    pub(super) subscriptions: tokio::sync::Mutex<Option<Versioned>>,
    pub(super) waiting_since: WaitingSince,
    pub(super) wakeups: Arc<Wakeups>,
    /// What this process has observed of other sessions' leases, from which it decides when they have expired.
    pub(super) sightings: Mutex<Sightings>,
    /// The candidates for deletion that an unfinished purge has found and not yet deleted.
    pub(super) purge_candidates: Mutex<Option<Candidates>>,
    /// Whether `erase` can find every delivery by an index lookup from its event. `None` until that has been checked.
    pub(super) lookup_finds_all: Mutex<Option<bool>>,
    /// See [`Inner::count_marks`].
    pub(super) marks: Mutex<Option<Marks>>,
    pub(super) share: Share,
    pub(super) optional_steps: OptionalSteps,
    /// The background task that replaces read-only connections after a failover.
    _replacing: AbortOnDrop,
    _trimming: AbortOnDrop,
}

impl Inner {
    pub(super) fn open(builder: PostgresStoreBuilder) -> Result<Self> {
        let names = builder.names();
        let sql = Statements::new(&names, builder.history);
        let way = Arc::new(Way::new(builder.prepared));
        let (pool, owns_pool) = builder.pool(&way)?;
        let login = Login::as_in(&pool);
        let work_pool = builder.work_pool(&way, login.options());
        let pools = vec![pool.clone(), work_pool.clone()];
        let replacing = replace(Arc::clone(&way), pools, login.clone());
        Ok(Self {
            _replacing: spawn(replacing),
            _trimming: spawn(trim(work_pool.clone())),
            work_pool,
            kept: Kept::new(pool.clone()),
            has_complete_function: AtomicBool::new(false),
            questions: Arc::new(Semaphore::new(WORK_CONNECTIONS as usize / 2)),
            steps: Arc::new(Semaphore::new(2)),
            spare: Arc::default(),
            purge_candidates: Mutex::default(),
            lookup_finds_all: Mutex::default(),
            lock_class: names.lock_class(),
            address: address_of(&login.options()),
            publishing: Publishing::new(login.clone(), Arc::clone(&way)),
            held_keys: HeldKeys::default(),
            own_locks: Arc::default(),
            shares: Shares::of(pool.options().get_max_connections()),
            wakeups: Arc::new(Wakeups::new(
                names.channel(),
                login.clone(),
                builder.wake_up,
                Arc::clone(&way),
                sql.lock_key.clone(),
            )),
            sql,
            names,
            way,
            pool,
            owns_pool,
            pool_watch: OnceLock::new(),
            login,
            handlers: RwLock::default(),
            subscriptions: tokio::sync::Mutex::default(),
            waiting_since: WaitingSince::default(),
            sightings: Mutex::default(),
            marks: Mutex::default(),
            share: Share::default(),
            optional_steps: OptionalSteps::default(),
            builder,
        })
    }
}
