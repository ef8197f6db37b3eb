//! Gives the store's internal connections the current connect options of the transaction pool.
//!
//! An application can rotate passwords and tokens at runtime with the pool's `set_connect_options`. If the store
//! kept the options from startup, it could not replace a lost connection after a rotation.

use std::sync::{Arc, Mutex, Weak};

use sqlx::postgres::{PgConnectOptions, PgPool};

use crate::background::lock;

/// Provides the pool's current connect options, including the credentials. Clones share their state.
#[derive(Clone, Debug)]
pub(crate) struct CurrentOptions {
    pool: PgPool,
    /// The options that the previous call of [`CurrentOptions::if_changed`] saw. The reference is weak, so `Debug` does
    /// not show their password.
    last: Arc<Mutex<Weak<PgConnectOptions>>>,
}

impl CurrentOptions {
    pub(crate) fn of_pool(pool: &PgPool) -> Self {
        Self {
            pool: pool.clone(),
            last: Arc::default(),
        }
    }

    pub(crate) fn options(&self) -> PgConnectOptions {
        self.pool.connect_options().as_ref().clone()
    }

    /// Calls `take` with the pool's connect options if the application has replaced them since the previous call, for
    /// example to rotate a password. Concurrent callers wait until `take` returns, so that none of them connects with
    /// the old options.
    pub(crate) fn if_changed(&self, take: impl FnOnce(PgConnectOptions)) {
        let now = self.pool.connect_options();
        let mut last = lock(&self.last);
        if !last.ptr_eq(&Arc::downgrade(&now)) {
            take(now.as_ref().clone());
            *last = Arc::downgrade(&now);
        }
    }
}
