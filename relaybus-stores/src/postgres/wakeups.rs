//! Wakes dispatchers when deliveries may be due: directly in this process, and with `NOTIFY` in other processes.
//!
//! Invariant: a wake-up is only a hint, and has a bounded size. If it is lost, polling still finds every delivery.
//!
//! A notification's payload is a tag, a space and its [`Targets`]. Any other payload is for everything, such as that of
//! an older release or of `relaybus_publish`. Older releases take every payload but their own tag for everything.
//!
//! A `NOTIFY` inside a publishing transaction serializes all publishers on one server-wide lock. So when the store
//! commits a transaction itself, it notifies after the commit, on a dedicated connection, at most once per
//! [`PACE`].
//!
//! The store cannot observe the commit of a transaction that the application manages. There the `NOTIFY` is part of
//! the transaction, but a process lets only one transaction per [`PACE`] try to include it, and the server lets only a few
//! do so at a time (`notify` in `sql/append.sql`). The others can therefore share a flush. A transaction without
//! one may commit long after the store's next notification, so the store repeats its targets for a minute (`repeats`).
//!
//! Each commit wakes a process only once. The store's own commits wake this process directly, so their
//! notifications carry the store's tag, and the store ignores notifications with its own tag. Notifications that
//! every listener must act on have no tag.
//!
//! Each store has one listening connection, outside all pools, which also holds the process's liveness lock
//! (`lease/liveness_lock`). After losing that connection, the store first listens again and then wakes its
//! dispatchers, so that events committed in between do not have to wait for a poll. The connection is tested
//! whenever it has been silent for [`QUIET`]. A pooler in transaction mode delivers no notifications, so the store
//! does not listen behind one. Notifications sent through such a pooler still reach listeners that are connected
//! directly.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use relaybus::store::{WakeUp, WatchGuard};
use sqlx::postgres::{PgConnectOptions, PgConnection, PgListener, PgPoolOptions};
use sqlx::{AssertSqlSafe, ConnectOptions, Executor, Row};
use tokio::sync::Notify;

use super::background::{AbortOnDrop, SERVER_TIMEOUT, pause, spawn, within};
use super::connection::login::Login;
use super::connection::pooler::Way;
use super::connection::pooler::reached;
use super::error::sqlstate;
use super::lease::liveness_lock::{Mark, Signs, lock_key};
use super::options::WakeUpMode;
use super::repeats::Repeats;
use crate::background::instant;
use crate::statements::Statement;
use crate::waking::{Listeners, Targets};

/// At most one notification in this time.
const PACE: Duration = Duration::from_millis(10);
/// How long the listening connection may be silent before it is tested.
const QUIET: Duration = Duration::from_secs(30);
/// Wait between two tries to replace a lost listening connection. The first ones come soon: whether
/// it was lost with the server decides what becomes of the handlers that run.
const RECONNECT: Duration = Duration::from_secs(1);
const QUICK_RECONNECT: Duration = Duration::from_millis(50);
const QUICK_TRIES: u32 = 20;

/// Who is woken, and how others are told.
pub(super) struct Wakeups {
    pub(super) listeners: Listeners,
    way: Arc<Way>,
    /// Where notifications are sent; `None` in the mode without.
    remote: Option<Remote>,
    login: Login,
    /// The task with the listening connection, whose lock is the sign of life of this process.
    ear: Mutex<Option<AbortOnDrop>>,
    attending: tokio::sync::Mutex<()>,
    pub(super) signs: Signs,
    /// Locks the key that is the sign of life.
    lock_key: Statement,
}

struct Remote {
    channel: String,
    tag: Arc<str>,
    login: Login,
    wanted: Arc<Notify>,
    pending: Arc<Mutex<Pending>>,
    sender: Mutex<Option<AbortOnDrop>>,
    /// Whether the next transaction of the application tries to carry a notification: once in [`PACE`].
    inside: Arc<AtomicBool>,
}

/// What the next notification announces.
#[derive(Default)]
struct Pending {
    committed: Targets,
    /// Written in transactions of the application that may carry no notification.
    uncommitted: Targets,
}

impl Remote {
    fn pending(&self) -> MutexGuard<'_, Pending> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl std::fmt::Debug for Wakeups {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Wakeups")
            .field("remote", &self.remote.is_some())
            .finish_non_exhaustive()
    }
}

impl Wakeups {
    pub(super) fn new(
        channel: String,
        login: Login,
        mode: WakeUpMode,
        way: Arc<Way>,
        lock_key: Statement,
    ) -> Self {
        let remote = (mode == WakeUpMode::Notify).then(|| Remote {
            channel,
            tag: format!("{:016x}", RandomState::new().hash_one(std::process::id())).into(),
            login: login.clone(),
            wanted: Arc::default(),
            pending: Arc::default(),
            sender: Mutex::default(),
            inside: Arc::new(AtomicBool::new(true)),
        });
        let (ear, attending) = (Mutex::default(), tokio::sync::Mutex::default());
        Self {
            listeners: Listeners::default(),
            way,
            remote,
            login,
            ear,
            attending,
            signs: Signs::default(),
            lock_key,
        }
    }

    /// Whether others are told, and their word is heard here.
    pub(super) fn hears_others(&self) -> bool {
        self.remote.is_some() && self.way.reach().listens
    }

    /// Something due may have been committed anywhere: wakes this process now and the others soon.
    pub(super) fn published(&self) {
        self.committed(&Targets::everything());
    }

    /// The same for known deliveries.
    pub(super) fn committed(&self, targets: &Targets) {
        if targets.is_empty() {
            return;
        }
        self.listeners.wake(targets);
        if let Some(remote) = &self.remote {
            remote.pending().committed.add(targets);
            self.announce(remote);
        }
    }

    /// The payload with which a transaction of the application notifies all processes, if it needs one.
    pub(super) fn payload(&self, targets: &Targets) -> Option<String> {
        (self.remote.is_some() && !targets.is_empty()).then(|| payload("", targets))
    }

    /// Whether a transaction of the application may try to carry a notification now.
    pub(super) fn may_carry(&self) -> bool {
        self.remote.as_ref().is_some_and(|remote| {
            let may = remote.inside.swap(false, Ordering::AcqRel);
            if may {
                // The sending task allows the next one.
                self.announce(remote);
            }
            may
        })
    }

    /// Announces these deliveries repeatedly, because their transaction may commit without a notification.
    pub(super) fn repeat(&self, targets: &Targets) {
        if let Some(remote) = &self.remote {
            remote.pending().uncommitted.add(targets);
            self.announce(remote);
        }
    }

    fn announce(&self, remote: &Remote) {
        remote.wanted.notify_one();
        let mut sender = remote.sender.lock().unwrap_or_else(PoisonError::into_inner);
        if sender.is_none() {
            let task = Sending {
                channel: remote.channel.clone(),
                tag: Arc::clone(&remote.tag),
                login: remote.login.clone(),
                way: Arc::clone(&self.way),
                wanted: Arc::clone(&remote.wanted),
                pending: Arc::clone(&remote.pending),
                inside: Arc::clone(&remote.inside),
            };
            *sender = Some(spawn(task.run()));
        }
    }

    /// Stops telling others, and listening. A session that was not closed keeps its sign: its
    /// handlers may still run.
    pub(super) fn close(&self) {
        if !self.signs.are_needed() {
            *self.ear() = None;
        }
        if let Some(remote) = &self.remote {
            *remote.sender.lock().unwrap_or_else(PoisonError::into_inner) = None;
        }
    }
}

/// The task that sends notifications.
struct Sending {
    channel: String,
    tag: Arc<str>,
    login: Login,
    way: Arc<Way>,
    wanted: Arc<Notify>,
    pending: Arc<Mutex<Pending>>,
    inside: Arc<AtomicBool>,
}

fn payload(tag: &str, targets: &Targets) -> String {
    format!("{tag} {}", targets.to_text())
}

impl Sending {
    /// A lost notification costs a poll, so its commit need not wait for the disk.
    fn options(&self) -> PgConnectOptions {
        reached(
            self.login.options(),
            self.way.reach(),
            &[("synchronous_commit", "off")],
        )
    }

    async fn send(&self, connection: &mut Option<PgConnection>, payload: &str) {
        let was_open: bool = connection.is_some();
        self.send_once(connection, payload).await;
        // The server or a proxy may have closed the connection while it was idle.
        if was_open && connection.is_none() {
            self.send_once(connection, payload).await;
        }
    }

    async fn send_once(&self, connection: &mut Option<PgConnection>, payload: &str) {
        if connection.is_none() {
            *connection = within(SERVER_TIMEOUT, self.options().connect())
                .await
                .and_then(Result::ok);
        }
        let Some(open) = connection else { return };
        // Neither the name nor the payload can contain a quote. `pg_stat_statements` would keep an entry for each payload of
        // a `NOTIFY`, but it ignores the arguments of a function.
        let notify = sqlx::raw_sql(AssertSqlSafe(format!(
            "SELECT pg_notify('{}', '{payload}')",
            self.channel
        )));
        if !matches!(
            within(SERVER_TIMEOUT, notify.execute(open)).await,
            Some(Ok(_))
        ) {
            // The hint is lost: the poll finds what it was about.
            *connection = None;
        }
    }

    /// Sends at most one notification in [`PACE`], as long as there is something to
    /// announce or to repeat.
    async fn run(self) {
        let mut connection: Option<PgConnection> = None;
        let mut repeats = Repeats::new(PACE);
        loop {
            let is_new = match repeats.wait(instant()) {
                None => {
                    self.wanted.notified().await;
                    true
                }
                Some(wait) => within(wait, self.wanted.notified()).await.is_some(),
            };
            let Pending {
                committed: mut targets,
                uncommitted,
            } = std::mem::take(&mut *self.pending.lock().unwrap_or_else(PoisonError::into_inner));
            let repeated: Targets = repeats.take(uncommitted, is_new, instant());
            let tag: &str = if repeated.is_empty() { &self.tag } else { "" };
            targets.add(&repeated);
            if !targets.is_empty() {
                self.send(&mut connection, &payload(tag, &targets)).await;
            }
            pause(PACE).await;
            self.inside.store(true, Ordering::Release);
        }
    }
}

/// Adds `wake` to what this process commits and, where others tell, to their notifications.
pub(super) async fn watch(wakeups: &Arc<Wakeups>, wake: WakeUp) -> WatchGuard {
    let registered = wakeups.listeners.watchers.add(wake);
    if wakeups.hears_others() {
        attend(wakeups).await;
    }
    registered
}

/// Opens the listening connection, unless it is there, and returns when that has succeeded or
/// failed. It ends with the store.
pub(super) async fn attend(wakeups: &Arc<Wakeups>) {
    if !wakeups.way.reach().listens {
        return;
    }
    let _one = wakeups.attending.lock().await;
    if wakeups.ear().as_ref().is_some_and(|ear| !ear.is_finished()) {
        return;
    }
    let first = wakeups.listen().await;
    *wakeups.ear() = Some(spawn(hear(Deaf(Arc::downgrade(wakeups)), first)));
}

/// The task that listens. However it ends, with its runtime too, the sign of life ends with it.
struct Deaf(Weak<Wakeups>);

impl Drop for Deaf {
    fn drop(&mut self) {
        if let Some(wakeups) = self.0.upgrade() {
            wakeups.signs.lose();
        }
    }
}

async fn hear(wakeups: Deaf, first: Option<PgListener>) {
    let mut listener = first;
    let (mut wait, mut tries) = (Duration::ZERO, 0);
    loop {
        let Some(open) = &mut listener else {
            pause(wait).await;
            let Some(ours) = wakeups.0.upgrade() else {
                return;
            };
            if ours.is_server_there().await {
                listener = ours.listen().await;
            }
            if listener.is_some() {
                (wait, tries) = (Duration::ZERO, 0);
                ours.listeners.watchers.wake();
            } else {
                tries += 1;
                wait = if tries < QUICK_TRIES {
                    QUICK_RECONNECT
                } else {
                    RECONNECT
                };
            }
            continue;
        };
        let lives = match within(QUIET, open.try_recv()).await {
            Some(Ok(Some(told))) => {
                let Some(ours) = wakeups.0.upgrade() else {
                    return;
                };
                let (tag, targets) = told.payload().split_once(' ').unwrap_or_default();
                // What carries the tag of this store has woken it already.
                if ours
                    .remote
                    .as_ref()
                    .is_none_or(|remote| tag != &*remote.tag)
                {
                    ours.listeners.wake(&Targets::from_text(targets));
                }
                true
            }
            Some(_) => false,
            None => {
                // One that can write nothing may listen to a server that nobody publishes
                // on any more.
                let answer = within(SERVER_TIMEOUT, open.fetch_one("SHOW transaction_read_only"))
                    .await
                    .and_then(Result::ok);
                answer.is_some_and(|row| {
                    row.try_get::<String, _>(0)
                        .is_ok_and(|answer| answer != "on")
                })
            }
        };
        if !lives {
            listener = None;
            let Some(ours) = wakeups.0.upgrade() else {
                return;
            };
            ours.signs.lose();
        }
    }
}

impl Wakeups {
    fn ear(&self) -> MutexGuard<'_, Option<AbortOnDrop>> {
        self.ear.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a connection can be opened. A pool would keep to itself that the server is starting.
    async fn is_server_there(&self) -> bool {
        match within(SERVER_TIMEOUT, self.login.options().connect()).await {
            Some(Ok(_)) => true,
            Some(Err(error)) => {
                if sqlstate(&error).is_some_and(|code| code == "57P03") {
                    self.signs.note_restart();
                }
                false
            }
            None => false,
        }
    }

    async fn listen(&self) -> Option<PgListener> {
        let (listener, mark) = within(SERVER_TIMEOUT, self.try_listen())
            .await
            .and_then(Result::ok)?;
        self.signs.begin(mark);
        Some(listener)
    }

    async fn try_listen(&self) -> Result<(PgListener, Mark), sqlx::Error> {
        let pool = PgPoolOptions::new()
            .max_connections(1)
            .max_lifetime(None)
            .idle_timeout(None)
            .connect_lazy_with(self.login.options());
        let mut listener = PgListener::connect_with(&pool).await?;
        // It would hide that it lost its connection, and with it the lock.
        listener.eager_reconnect(false);
        // It is idle on purpose. PostgreSQL 13 lacks the setting.
        listener.execute("SELECT set_config(name, '0', false) FROM pg_settings WHERE name = 'idle_session_timeout'").await?;
        let mark = lock_key(&mut listener, &self.lock_key).await?;
        if let Some(remote) = &self.remote {
            listener.listen(&remote.channel).await?;
        }
        Ok((listener, mark))
    }
}
