//! Measures how long PostgreSQL keeps the session of a dead or frozen worker. Unlike the restart of the session's
//! deliveries, its removal does not wait for a backlog.
//!
//! A thread polls the sessions, and times each lease from the first to the last poll that sees the same expiry. A late
//! poll can only shorten that time. An outage of the server restarts the measurement, because it prevents takeovers.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use relaybus::BoxError;
use sqlx::{Connection as _, PgConnection};

const INTERVAL: Duration = Duration::from_millis(200);
const LEASES: &str = "SELECT owner || lease_expires_at::text FROM relaybus_sessions";

/// Polls until it is dropped.
#[derive(Debug)]
pub(super) struct DeadSessions {
    longest_millis: Arc<AtomicU64>,
}

impl DeadSessions {
    pub(super) fn watch(url: String) -> std::io::Result<Self> {
        let longest_millis = Arc::default();
        let shared = Arc::downgrade(&longest_millis);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        std::thread::spawn(move || {
            // Polls fail until a process has set the store up, and while the server restarts.
            while runtime.block_on(poll(&url, &shared)).is_err() && shared.strong_count() > 0 {
                std::thread::sleep(INTERVAL);
            }
        });
        Ok(Self { longest_millis })
    }

    /// The longest time for which a session has existed without renewing its lease.
    pub(super) fn longest(&self) -> Duration {
        Duration::from_millis(self.longest_millis.load(Relaxed))
    }
}

async fn poll(url: &str, longest_millis: &Weak<AtomicU64>) -> Result<(), BoxError> {
    let mut connection = PgConnection::connect(url).await?;
    let mut first_seen: HashMap<String, Instant> = HashMap::new();
    while let Some(longest) = longest_millis.upgrade() {
        let sent = Instant::now();
        for lease in sqlx::query_scalar(LEASES)
            .fetch_all(&mut connection)
            .await?
        {
            let since = *first_seen.entry(lease).or_insert_with(Instant::now);
            let age = sent.saturating_duration_since(since);
            longest.fetch_max(age.as_millis().try_into()?, Relaxed);
        }
        tokio::time::sleep(INTERVAL).await;
    }
    Ok(())
}
