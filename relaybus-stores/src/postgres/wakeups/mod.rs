//! Wakes dispatchers when deliveries may be due: directly in this process, and with `NOTIFY` in other processes.
//!
//! Invariant: a wake-up is only a hint, and has a bounded size. If it is lost, polling still finds every delivery.
//!
//! A notification's payload is a tag that identifies the sending store, a space, and its [`Targets`]: the handlers and
//! lanes to wake. Any other payload wakes all dispatchers, such as that of an older release or of `relaybus_publish`.
//! Older releases wake all their dispatchers for every payload except their own tag.
//!
//! A `NOTIFY` inside a publishing transaction serializes all publishers on one server-wide lock. So when the store
//! commits a transaction itself, it notifies after the commit, on a dedicated connection, at most once per
//! [`PACE`].
//!
//! The store cannot observe the commit of a transaction that the application manages. There the `NOTIFY` is part of the
//! transaction, but a process lets only one transaction per [`PACE`] try to include it, and the server lets only a few
//! do so at a time (`notify` in `sql/append.sql`). The other transactions can therefore share a WAL flush. A
//! transaction without a `NOTIFY` may commit long after the store's next notification, so the store repeats that
//! transaction's targets for a minute (`repeats`).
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

mod repeats;

use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use relaybus::store::{WakeUp, WatchGuard};
use sqlx::postgres::{PgConnectOptions, PgConnection, PgListener, PgPoolOptions};
use sqlx::{AssertSqlSafe, ConnectOptions, Executor, Row};
use tokio::sync::Notify;

use self::repeats::Repeats;
use super::background::{AbortOnDrop, SERVER_TIMEOUT, pause, spawn, within};
use super::connection::login::Login;
use super::connection::pooler::Way;
use super::connection::pooler::reached;
use super::error::sqlstate;
use super::lease::liveness_lock::{Mark, Signs, lock_key};
use super::options::WakeUpMode;
use crate::background::instant;
use crate::statements::Statement;
use crate::waking::{Listeners, Targets};

/// The minimum interval between two notifications from the sending task.
const PACE: Duration = Duration::from_millis(10);
/// How long the listening connection may be silent before it is tested.
const QUIET: Duration = Duration::from_secs(30);
/// The wait between two tries to replace a lost listening connection. The first `QUICK_TRIES` use the shorter
/// `QUICK_RECONNECT`, because the worker must learn quickly whether the server has restarted. After a restart, the lost
/// liveness lock is no reason to cancel running handlers.
const RECONNECT: Duration = Duration::from_secs(1);
const QUICK_RECONNECT: Duration = Duration::from_millis(50);
const QUICK_TRIES: u32 = 20;

/// Wakes the dispatchers of this process, and exchanges notifications with other processes.
pub(super) struct Wakeups {
    pub(super) listeners: Listeners,
    way: Arc<Way>,
    /// The state for sending notifications, or `None` with [`WakeUpMode::Poll`].
    remote: Option<Remote>,
    login: Login,
    /// The task that owns the listening connection, which also holds this process's liveness lock.
    ear: Mutex<Option<AbortOnDrop>>,
    attending: tokio::sync::Mutex<()>,
    pub(super) signs: Signs,
    /// The statement that takes the liveness lock.
    lock_key: Statement,
}

struct Remote {
    channel: String,
    tag: Arc<str>,
    login: Login,
    wanted: Arc<Notify>,
    pending: Arc<Mutex<Pending>>,
    sender: Mutex<Option<AbortOnDrop>>,
    /// Whether the next transaction of the application may try to include a `NOTIFY`. One may do so per [`PACE`].
    inside: Arc<AtomicBool>,
}

/// The handlers and lanes that the next notification will wake.
#[derive(Default)]
struct Pending {
    committed: Targets,
    /// Targets that were published in transactions of the application without a `NOTIFY`. Those transactions may still
    /// be open, so these targets are repeated.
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

    /// Whether this process receives notifications from other processes.
    pub(super) fn hears_others(&self) -> bool {
        self.remote.is_some() && self.way.reach().listens
    }

    /// Wakes all dispatchers, because any delivery may have become due: those of this process now, and the others with
    /// the next notification.
    pub(super) fn published(&self) {
        self.committed(&Targets::everything());
    }

    /// Wakes the dispatchers for committed deliveries: those of this process now, and the others with the next
    /// notification.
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

    /// The payload for a `NOTIFY` inside a transaction of the application, or `None` if none is needed. It has no tag,
    /// so it wakes this process too.
    pub(super) fn payload(&self, targets: &Targets) -> Option<String> {
        (self.remote.is_some() && !targets.is_empty()).then(|| payload("", targets))
    }

    /// Whether a transaction of the application may try to include a `NOTIFY` now. A result of `true` uses up the
    /// permission for the current [`PACE`].
    pub(super) fn may_carry(&self) -> bool {
        self.remote.as_ref().is_some_and(|remote| {
            let may = remote.inside.swap(false, Ordering::AcqRel);
            if may {
                // Wake the sending task, which renews the permission after `PACE`.
                self.announce(remote);
            }
            may
        })
    }

    /// Sends repeated notifications for these deliveries, because their transaction may commit later without a
    /// `NOTIFY`.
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

    /// Stops sending notifications, and closes the listening connection. That connection stays open while any session
    /// has not been closed, because it holds the liveness lock and the session's handlers may still be running.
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
    /// The connect options of the sending connection. It commits asynchronously, because a lost notification only
    /// delays deliveries until the next poll.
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
        // Neither the channel name nor the payload can contain a quote, so both are safe to inline. This uses
        // `pg_notify`, because `pg_stat_statements` would keep an entry for each payload of a `NOTIFY`, but ignores the
        // arguments of a function.
        let notify = sqlx::raw_sql(AssertSqlSafe(format!(
            "SELECT pg_notify('{}', '{payload}')",
            self.channel
        )));
        if !matches!(
            within(SERVER_TIMEOUT, notify.execute(open)).await,
            Some(Ok(_))
        ) {
            // Drop the connection. If the notification is lost, workers find the deliveries at their next poll.
            *connection = None;
        }
    }

    /// Sends the pending and repeated targets, with at most one notification per [`PACE`].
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

/// Registers `wake` to be called for this process's commits and, if notifications can be received, for those of other
/// processes.
pub(super) async fn watch(wakeups: &Arc<Wakeups>, wake: WakeUp) -> WatchGuard {
    let registered = wakeups.listeners.watchers.add(wake);
    if wakeups.hears_others() {
        attend(wakeups).await;
    }
    registered
}

/// Starts the listening task unless it is running, and returns once its first try to connect has succeeded or failed.
/// The task runs until the store closes.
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

/// A drop guard that the listening task owns. However that task ends, even through a runtime shutdown, the guard
/// records that the liveness lock is lost.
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
                // Ignore a notification with this store's own tag, because the commit has already woken this process.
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
                // The connection has been silent, so test it. A read-only connection counts as dead too, because it may
                // be listening to a former primary on which nothing is published.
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

    /// Whether a connection can be opened. This connects directly, because a sqlx pool would retry and hide the error
    /// that shows that the server is restarting.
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
        // An automatic reconnect would hide that the connection was lost, and the liveness lock with it.
        listener.eager_reconnect(false);
        // Disable `idle_session_timeout`, because this connection is idle on purpose. PostgreSQL 13 lacks the setting.
        listener.execute("SELECT set_config(name, '0', false) FROM pg_settings WHERE name = 'idle_session_timeout'").await?;
        let mark = lock_key(&mut listener, &self.lock_key).await?;
        if let Some(remote) = &self.remote {
            listener.listen(&remote.channel).await?;
        }
        Ok((listener, mark))
    }
}
