//! Receives notifications on one connection, outside all pools, which also holds the process's liveness lock
//! (`wakeups/liveness_lock`).
//!
//! After losing that connection, the store first listens again and then wakes its dispatchers, so that events committed
//! in between do not have to wait for a poll. The connection is tested whenever it has been silent for [`SILENCE_TIMEOUT`].
//!
//! A pooler in transaction mode delivers no notifications, but those sent through it reach direct listeners. Behind such a
//! pooler, the store therefore listens only on its `listen_url`.

use std::sync::{Arc, Weak};
use std::time::Duration;

use relaybus::Result;
use relaybus::store::{WakeUp, WatchGuard};
use sqlx::postgres::{PgConnectOptions, PgListener, PgPoolOptions};
use sqlx::{Executor, Row};

use super::Wakeups;
use super::liveness_lock::lock_key;
use crate::postgres::background::{SERVER_TIMEOUT, lock, sleep, spawn, timeout, within};
use crate::postgres::connection::pooler::connect;
use crate::postgres::error::sqlstate;
use crate::waking::WakeTargets;

/// How long the listening connection may be silent before it is tested.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);
/// The wait between two tries to reopen the connection that listens for notifications and holds the liveness lock.
///
/// The first `QUICK_TRIES` use the shorter `QUICK_RECONNECT`, to detect a server restart early. A worker that has lost
/// its liveness lock may soon have to cancel its handlers, because other workers could take over. A restart causes no
/// takeover, so a worker that detects the restart in time keeps its handlers running.
const RECONNECT: Duration = Duration::from_secs(1);
const QUICK_RECONNECT: Duration = Duration::from_millis(50);
const QUICK_TRIES: u32 = 20;

/// Registers `wake` to be called for this process's commits and, if notifications can be received, for those of other
/// processes.
pub(crate) async fn watch(wakeups: &Arc<Wakeups>, wake: WakeUp) -> Result<WatchGuard> {
    let registered = wakeups.listeners.watchers.add(wake);
    if wakeups.can_listen() {
        start_listening(wakeups).await?;
    }
    Ok(registered)
}

/// Starts the listening task unless it is running, and returns once its first try to connect has succeeded or failed.
/// The task runs until the store closes. Only a wrong `listen_url` is an error.
pub(crate) async fn start_listening(wakeups: &Arc<Wakeups>) -> Result {
    let _one = wakeups.starting.lock().await;
    if lock(&wakeups.listen_task)
        .as_ref()
        .is_some_and(|listen_task| !listen_task.is_finished())
    {
        return Ok(());
    }
    let first = match wakeups.listen_url() {
        Some(url) => url.listen(wakeups).await?,
        None => wakeups.listen().await,
    };
    *lock(&wakeups.listen_task) = Some(spawn(listen_loop(
        ListenGuard(Arc::downgrade(wakeups)),
        first,
    )));
    Ok(())
}

/// A drop guard for the task that listens for notifications, whose connection also holds the liveness lock. However
/// that task ends, even through a runtime shutdown, the guard records that the lock is lost.
struct ListenGuard(Weak<Wakeups>);

impl Drop for ListenGuard {
    fn drop(&mut self) {
        if let Some(wakeups) = self.0.upgrade() {
            wakeups.liveness_lock.lost();
        }
    }
}

async fn listen_loop(wakeups: ListenGuard, first: Option<PgListener>) {
    let mut listener = first;
    let (mut wait, mut tries) = (Duration::ZERO, 0);
    loop {
        let Some(open) = &mut listener else {
            sleep(wait).await;
            let Some(ours) = wakeups.0.upgrade() else {
                return;
            };
            if let Some(url) = ours.listen_url() {
                listener = url
                    .listen(&ours)
                    .await
                    .unwrap_or_else(|error| url.warn(&error));
            } else if ours.is_server_up().await {
                listener = ours.listen().await;
            }
            if listener.is_some() {
                (wait, tries) = (Duration::ZERO, 0);
                ours.listeners.watchers.wake();
            } else {
                tries += 1;
                wait = if tries < QUICK_TRIES && ours.listen_url().is_none() {
                    QUICK_RECONNECT
                } else {
                    RECONNECT
                };
            }
            continue;
        };
        let lives = match timeout(SILENCE_TIMEOUT, open.try_recv()).await {
            Some(Ok(Some(notification))) => {
                let Some(ours) = wakeups.0.upgrade() else {
                    return;
                };
                let (tag, targets) = notification.payload().split_once(' ').unwrap_or_default();
                // The tag identifies the store that sent the notification. Ignore this store's own, because it has
                // already woken its dispatchers directly at the commit.
                if ours.remote.as_ref().is_none_or(|remote| tag != remote.tag) {
                    ours.listeners.wake(&WakeTargets::from_text(targets));
                }
                true
            }
            Some(_) => false,
            None => {
                // The connection has been silent, so test it. A read-only connection counts as dead too, because it may
                // be listening to a former primary on which nothing is published.
                let shown = within(SERVER_TIMEOUT, open.fetch_one("SHOW transaction_read_only"));
                let value = shown.await.and_then(|row| row.try_get::<String, _>(0));
                value.is_ok_and(|value| value != "on")
            }
        };
        if !lives {
            listener = None;
            let Some(ours) = wakeups.0.upgrade() else {
                return;
            };
            ours.liveness_lock.lost();
        }
    }
}

impl Wakeups {
    /// Whether a connection can be opened. This connects directly, because a sqlx pool would retry and hide the error
    /// that shows that the server is restarting.
    async fn is_server_up(&self) -> bool {
        let opened = connect(&self.login.options()).await;
        if opened.as_ref().err().and_then(sqlstate).as_deref() == Some("57P03") {
            self.liveness_lock.note_restart();
        }
        opened.is_ok()
    }

    async fn listen(&self) -> Option<PgListener> {
        let locking = async {
            let mut listener = open(self.login.options()).await.ok()?;
            let lock = lock_key(&mut listener, &self.lock_key).await.ok()?;
            Some((lock, self.subscribe(listener).await.ok()?))
        };
        let (lock, listener) = timeout(SERVER_TIMEOUT, locking).await??;
        self.liveness_lock.acquired(lock);
        Some(listener)
    }

    pub(super) async fn subscribe(&self, mut listener: PgListener) -> sqlx::Result<PgListener> {
        if let Some(remote) = &self.remote {
            listener.listen(&remote.channel).await?;
        }
        Ok(listener)
    }
}

pub(super) async fn open(options: PgConnectOptions) -> sqlx::Result<PgListener> {
    let pool = PgPoolOptions::new()
        .max_connections(1)
        .max_lifetime(None)
        .idle_timeout(None)
        .connect_lazy_with(options);
    let mut listener = PgListener::connect_with(&pool).await?;
    // An automatic reconnect would hide that the connection was lost, and the liveness lock with it.
    listener.eager_reconnect(false);
    // Disable `idle_session_timeout`, because this connection is idle on purpose. PostgreSQL 13 lacks the setting.
    listener.execute("SELECT set_config(name, '0', false) FROM pg_settings WHERE name = 'idle_session_timeout'").await?;
    Ok(listener)
}
