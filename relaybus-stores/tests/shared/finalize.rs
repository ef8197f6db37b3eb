//! Finalizing an upgrade, which works the same way on every store.

use std::time::Duration;

use relaybus::Result;
use relaybus::clock::{Clock, SystemClock, Timestamp};
use relaybus::store::{EventStore, SessionRequest};

async fn open<S: EventStore>(store: &S, owner: &str) -> S::Session {
    let now = store.server_time().await.unwrap();
    let now = now.unwrap_or_else(|| SystemClock::default().now());
    let mut request = SessionRequest::new(owner, Vec::new(), Duration::from_secs(3_600), now);
    request.steady = Timestamp::EPOCH.after(SystemClock::default().monotonic());
    store.open_session(&request).await.unwrap()
}

/// Checks that only sessions of older releases prevent finalizing. `forget_revisions` makes the open sessions look like
/// those of release 0.2.0. `minimum_reader` returns the oldest schema revision that may read the store.
pub(crate) async fn only_older_sessions_prevent_it<S: EventStore>(
    store: &S,
    finalize: impl AsyncFn() -> Result<()>,
    forget_revisions: impl AsyncFn(),
    minimum_reader: impl AsyncFn() -> i64,
) {
    let older = open(store, "older").await;
    forget_revisions().await;
    let current = open(store, "current").await;
    let latest = open(store, "latest").await;

    let error = finalize().await.unwrap_err();
    assert_eq!(error.code(), "RELAYBUS_CONFIGURATION");
    assert!(error.to_string().contains("(`older`)"), "{error}");
    assert_eq!(minimum_reader().await, 3);

    store
        .close_session(older, SystemClock::default().now())
        .await
        .unwrap();
    finalize().await.unwrap();
    assert_eq!(minimum_reader().await, 5);
    store.setup().await.unwrap();
    store.verify().await.unwrap();
    assert_eq!(minimum_reader().await, 5, "`setup` lowers no number");
    for session in [current, latest] {
        let closed = store.close_session(session, SystemClock::default().now());
        closed.await.unwrap();
    }
}
