//! A cache of the overview that all viewers share. However many viewers there are, only one query runs at a
//! time, and at most one every few seconds. The last result is kept while the store is unavailable.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use relaybus::{Error, Result};
use tokio::time::{Instant, timeout};

/// How long a cached result is served without being refreshed.
const FRESH: Duration = Duration::from_secs(4);
/// Up to this age, a request waits at most [`MOMENT`] for a refresh before it uses the cached result.
const RECENT: Duration = Duration::from_secs(15);
const MOMENT: Duration = Duration::from_millis(30);
/// How long a request waits for a refresh if the cached result is older than that.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout for a query to the store.
const LIMIT: Duration = Duration::from_secs(20);

pub(crate) struct Shared<T> {
    state: Mutex<State<T>>,
    reader: tokio::sync::Mutex<()>,
}

struct State<T> {
    reading: Reading<T>,
    /// When the last attempt ended, unless an action has come since it began.
    tried_at: Option<Instant>,
    actions: u64,
}

/// The last successful result, and the error if the latest refresh failed.
pub(crate) struct Reading<T> {
    pub(crate) value: Option<Arc<T>>,
    pub(crate) error: Option<Arc<Error>>,
}

impl<T> Reading<T> {
    pub(crate) fn current(self) -> Result<Arc<T>, Arc<Error>> {
        match (self.value, self.error) {
            (Some(value), None) => Ok(value),
            (_, error) => Err(error.unwrap_or_else(|| silence().into())),
        }
    }
}

impl<T> Default for Shared<T> {
    fn default() -> Self {
        let reading = Reading {
            value: None,
            error: None,
        };
        Self {
            state: Mutex::new(State {
                reading,
                tried_at: None,
                actions: 0,
            }),
            reader: tokio::sync::Mutex::default(),
        }
    }
}

impl<T: Send + Sync + 'static> Shared<T> {
    pub(crate) async fn read(
        self: &Arc<Self>,
        ask: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Reading<T> {
        let mut is_late = false;
        if !self.is_within(FRESH) {
            let has_value = self.lock().reading.value.is_some();
            let wait = match (has_value, self.is_within(RECENT)) {
                (true, true) => MOMENT,
                (true, false) => REFRESH_TIMEOUT,
                (false, _) => LIMIT,
            };
            // A task of its own, so that a viewer who leaves does not waste it.
            is_late = timeout(wait, tokio::spawn(self.clone().renew(ask)))
                .await
                .is_err()
                && wait > MOMENT;
        }
        let Reading { value, error } = &self.lock().reading;
        Reading {
            value: value.clone(),
            error: error.clone().or_else(|| is_late.then(|| silence().into())),
        }
    }

    /// Invalidates the cache after an action, so that the user sees its effect.
    pub(crate) fn outdate(&self) {
        let mut state = self.lock();
        state.actions += 1;
        state.tried_at = None;
    }

    async fn renew(self: Arc<Self>, ask: impl Future<Output = Result<T>>) {
        let _alone = self.reader.lock().await;
        if self.is_within(FRESH) {
            return;
        }
        let actions = self.lock().actions;
        let answer = in_time(ask).await;
        let mut state = self.lock();
        state.tried_at = (state.actions == actions).then(Instant::now);
        match answer {
            Ok(value) => {
                state.reading = Reading {
                    value: Some(value.into()),
                    error: None,
                }
            }
            Err(error) => state.reading.error = Some(error.into()),
        }
    }

    fn is_within(&self, age: Duration) -> bool {
        self.lock().tried_at.is_some_and(|at| at.elapsed() < age)
    }

    fn lock(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) async fn in_time<T, E: From<Error>>(
    ask: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    timeout(LIMIT, ask)
        .await
        .unwrap_or_else(|_| Err(silence().into()))
}

fn silence() -> Error {
    Error::store("the query to the store timed out", None)
}
