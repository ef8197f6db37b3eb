//! Wakes dispatchers when deliveries may be due: directly in this process, and with `NOTIFY` in other processes.
//!
//! Invariant: a wake-up is only a hint, and has a bounded size. If it is lost, polling still finds every delivery.
//!
//! A notification's payload is a tag that identifies the sending store, a space, and its [`WakeTargets`]: the handlers
//! and lanes to wake. Any other payload wakes all dispatchers, such as that of an older release or of
//! `relaybus_publish`. Older releases wake all their dispatchers for every payload except their own tag.
//!
//! A `NOTIFY` inside a publishing transaction serializes all publishers on one server-wide lock. So when the store
//! commits a transaction itself, it notifies after the commit, on a dedicated connection, at most once per
//! [`NOTIFY_INTERVAL`]. It sends nothing for lanes that its own sessions own (see `waking`).
//!
//! The store cannot observe the commit of a transaction that the application manages. There the `NOTIFY` has to be part
//! of the transaction. To keep the server-wide lock from slowing all commits, only some of these transactions include
//! one: on average one per process and [`NOTIFY_INTERVAL`], and only a few at a time on the server (`notify` in
//! `sql/append.sql`). The others can therefore share a WAL flush, and the store sends their notification itself. It
//! does not know when they commit, so it repeats the notification for a minute (`repeats`).
//!
//! Each commit wakes a process only once. The store's own commits wake this process directly, so their
//! notifications carry the store's tag, and the store ignores notifications with its own tag. Notifications that
//! every listener must act on have no tag.

mod allowance;
mod listen_url;
mod listener;
pub(super) mod liveness_lock;
mod repeats;

use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use relaybus::Result;
use sqlx::AssertSqlSafe;
use sqlx::postgres::PgConnection;
use tokio::sync::Notify;

use self::allowance::Allowance;
use self::listen_url::ListenUrl;
pub(super) use self::listener::{start_listening, watch};
use self::liveness_lock::LivenessLock;
use self::repeats::{NOTIFY_INTERVAL, Repeats};
use super::background::{AbortOnDrop, SERVER_TIMEOUT, sleep, spawn, timeout, within};
use super::connection::Connections;
use super::connection::login::CurrentOptions;
use super::connection::pooler::{ServerLink, adapt_options, connect};
use super::options::{PostgresStoreBuilder, WakeUpMode};
use crate::background::instant;
use crate::postgres::background::lock;
use crate::statements::Statement;
use crate::waking::{Listeners, WakeTargets};

/// Wakes the dispatchers of this process, and exchanges notifications with other processes.
pub(super) struct Wakeups {
    listeners: Listeners,
    link: Arc<ServerLink>,
    /// The state for sending notifications, or `None` with [`WakeUpMode::Poll`].
    remote: Option<Arc<Sending>>,
    /// The task that sends the notifications.
    sender: Mutex<Option<AbortOnDrop>>,
    login: CurrentOptions,
    listen_url: Option<ListenUrl>,
    /// The task that owns the listening connection, which also holds this process's liveness lock.
    listen_task: Mutex<Option<AbortOnDrop>>,
    starting: tokio::sync::Mutex<()>,
    liveness_lock: LivenessLock,
    /// The statement that takes the liveness lock.
    lock_key: Statement,
}

/// The handlers and lanes that the next notification will wake.
#[derive(Default)]
struct Pending {
    committed: WakeTargets,
    /// The handlers and lanes of events that were published in transactions of the application without a `NOTIFY`. The
    /// store cannot see when those transactions commit, so it notifies for them repeatedly.
    uncommitted: WakeTargets,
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
        options: &PostgresStoreBuilder,
        connections: &Connections,
        lock_key: Statement,
    ) -> Result<Self> {
        let (login, link) = (connections.login(), connections.link());
        let remote = (options.wake_up == WakeUpMode::Notify).then(|| {
            Arc::new(Sending {
                channel: options.names().channel(),
                tag: format!("{:016x}", RandomState::new().hash_one(std::process::id())),
                login: login.clone(),
                link: Arc::clone(link),
                has_pending: Notify::new(),
                pending: Mutex::default(),
                allowance: Mutex::new(Allowance::new(instant())),
                has_committed: AtomicBool::new(false),
            })
        });
        let (listen_task, starting) = (Mutex::default(), tokio::sync::Mutex::default());
        Ok(Self {
            listeners: Listeners::default(),
            link: Arc::clone(link),
            remote,
            sender: Mutex::default(),
            login: login.clone(),
            listen_url: options.listen_options()?.map(ListenUrl::new),
            listen_task,
            starting,
            liveness_lock: LivenessLock::default(),
            lock_key,
        })
    }

    pub(crate) fn listeners(&self) -> &Listeners {
        &self.listeners
    }

    pub(crate) fn liveness_lock(&self) -> &LivenessLock {
        &self.liveness_lock
    }

    /// Whether this process receives notifications from other processes.
    pub(super) fn receives_notifications(&self) -> bool {
        self.can_listen() && self.listen_url().is_none_or(ListenUrl::is_listening)
    }

    fn can_listen(&self) -> bool {
        self.remote.is_some() && (self.link.features().keeps_sessions || self.listen_url.is_some())
    }

    /// The `listen_url`, unless the store's own connections can listen.
    fn listen_url(&self) -> Option<&ListenUrl> {
        let is_needed = !self.link.features().keeps_sessions;
        self.listen_url.as_ref().filter(|_| is_needed)
    }

    /// Wakes all dispatchers, because any delivery may have become due: those of this process now, and the others with
    /// the next notification.
    pub(super) fn wake_all(&self) {
        self.committed(&WakeTargets::everything());
    }

    /// Wakes the dispatchers for committed deliveries: those of this process now, and the others with the next
    /// notification.
    pub(super) fn committed(&self, targets: &WakeTargets) {
        if targets.is_empty() {
            return;
        }
        self.listeners.wake(targets);
        if let Some(remote) = &self.remote {
            remote.has_committed.store(true, Ordering::SeqCst);
            if !self.listeners.own(targets) {
                self.notify_others(targets);
            }
        }
    }

    /// Wakes other processes for lanes that this process does not own, or may no longer own.
    pub(super) fn notify_others(&self, targets: &WakeTargets) {
        if let Some(remote) = &self.remote
            && !targets.is_empty()
            && remote.has_committed.load(Ordering::SeqCst)
        {
            lock(&remote.pending).committed.add(targets);
            self.wake_sender(remote);
        }
    }

    /// The payload for a `NOTIFY` inside a transaction of the application, or `None` if none is needed. The store
    /// cannot see that commit, so this process needs the notification too. The payload therefore omits the sender's
    /// tag, by which a store recognizes and ignores its own notifications.
    pub(super) fn payload(&self, targets: &WakeTargets) -> Option<String> {
        (self.remote.is_some() && !targets.is_empty()).then(|| payload("", targets))
    }

    /// Whether a publish in the application's transaction may try a `NOTIFY` now. PostgreSQL serializes the commits of
    /// notifying transactions, so this returns `true` only once per [`NOTIFY_INTERVAL`] on average.
    pub(super) fn take_notify_permit(&self) -> bool {
        self.remote
            .as_ref()
            .is_some_and(|remote| lock(&remote.allowance).take(instant()))
    }

    /// Notifies repeatedly, for about a minute, for deliveries that were published in a transaction of the application.
    /// That transaction includes no `NOTIFY` of its own, and the store cannot see when it commits.
    pub(super) fn repeat(&self, targets: &WakeTargets) {
        if let Some(remote) = &self.remote {
            lock(&remote.allowance).rejected(instant());
            lock(&remote.pending).uncommitted.add(targets);
            self.wake_sender(remote);
        }
    }

    fn wake_sender(&self, remote: &Arc<Sending>) {
        remote.has_pending.notify_one();
        lock(&self.sender).get_or_insert_with(|| spawn(Arc::clone(remote).run()));
    }

    /// Stops sending notifications, and closes the listening connection. That connection stays open while any session
    /// has not been closed, because it holds the liveness lock and the session's handlers may still be running.
    pub(super) fn close(&self) {
        if !self.liveness_lock.is_needed() {
            *lock(&self.listen_task) = None;
        }
        *lock(&self.sender) = None;
    }
}

/// The task that sends notifications.
struct Sending {
    channel: String,
    tag: String,
    login: CurrentOptions,
    link: Arc<ServerLink>,
    has_pending: Notify,
    pending: Mutex<Pending>,
    allowance: Mutex<Allowance>,
    /// Until the first commit, no notification can be owed, so a pure worker opens no connection to send one.
    has_committed: AtomicBool,
}

fn payload(tag: &str, targets: &WakeTargets) -> String {
    format!("{tag} {}", targets.to_text())
}

impl Sending {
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
            // Commit asynchronously, because a lost notification only delays deliveries until the next poll.
            let settings = [("synchronous_commit", "off")];
            let options = adapt_options(self.login.options(), self.link.features(), &settings);
            *connection = connect(&options).await.ok();
        }
        let Some(open) = connection else { return };
        // Neither the channel name nor the payload can contain a quote, so both are safe to inline. This uses
        // `pg_notify`, because `pg_stat_statements` would keep an entry for each payload of a `NOTIFY`, but ignores the
        // arguments of a function.
        let notify = sqlx::raw_sql(AssertSqlSafe(format!(
            "SELECT pg_notify('{}', '{payload}')",
            self.channel
        )));
        if within(SERVER_TIMEOUT, notify.execute(open)).await.is_err() {
            // Drop the connection. If the notification is lost, workers find the deliveries at their next poll.
            *connection = None;
        }
    }

    /// Sends at most one notification per [`NOTIFY_INTERVAL`]. Each names the handlers and lanes that have newly
    /// committed deliveries. It also repeats the handlers and lanes of earlier publishes in the application's
    /// transactions, because the store cannot see when those transactions commit.
    async fn run(self: Arc<Self>) {
        let mut connection: Option<PgConnection> = None;
        let mut repeats = Repeats::default();
        loop {
            let is_new = match repeats.wait(instant()) {
                None => {
                    self.has_pending.notified().await;
                    true
                }
                Some(wait) => timeout(wait, self.has_pending.notified()).await.is_some(),
            };
            let Pending {
                committed: mut targets,
                uncommitted,
            } = std::mem::take(&mut *lock(&self.pending));
            let repeated: WakeTargets = repeats.take(uncommitted, is_new, instant());
            let tag: &str = if repeated.is_empty() { &self.tag } else { "" };
            targets.add(&repeated);
            if !targets.is_empty() {
                self.send(&mut connection, &payload(tag, &targets)).await;
            }
            sleep(NOTIFY_INTERVAL).await;
        }
    }
}
