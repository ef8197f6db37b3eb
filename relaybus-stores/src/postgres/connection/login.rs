//! Gives the store's internal connections the current connect options of the transaction pool.
//!
//! An application can rotate passwords and tokens at runtime with the pool's `set_connect_options`. If the store
//! kept the options from startup, it could not replace a lost connection after a rotation.

use std::sync::{Arc, Mutex, PoisonError};

use sqlx::postgres::{PgConnectOptions, PgPool};

/// Knows the options for the next connection. Clones share it.
#[derive(Clone)]
pub(crate) struct Login {
    pool: PgPool,
    /// What the last call of [`Login::changed`] found.
    last: Arc<Mutex<Option<Arc<PgConnectOptions>>>>,
}

/// Hides the password in the options.
impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Login").finish_non_exhaustive()
    }
}

impl Login {
    pub(crate) fn as_in(pool: &PgPool) -> Self {
        Self {
            pool: pool.clone(),
            last: Arc::default(),
        }
    }

    pub(crate) fn options(&self) -> PgConnectOptions {
        self.pool.connect_options().as_ref().clone()
    }

    /// Gives the options to `take` when they are others than the last time. Who calls meanwhile waits,
    /// so that nobody connects with the old ones.
    pub(crate) fn changed(&self, take: impl FnOnce(PgConnectOptions)) {
        let now = self.pool.connect_options();
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if !last.as_ref().is_some_and(|last| Arc::ptr_eq(last, &now)) {
            take(now.as_ref().clone());
            *last = Some(now);
        }
    }
}
