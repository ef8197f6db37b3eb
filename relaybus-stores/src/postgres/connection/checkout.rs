//! A drop guard that cleans up or closes a pooled connection. Without it, the pool could take the connection back with
//! a transaction still open.

use std::ops::{Deref, DerefMut};

const PRESENT: &str = "only `release` and `drop` take the connection";

/// A pooled connection that is passed to the cleanup function `close` on drop, unless `release` was called.
#[allow(
    unreachable_pub,
    reason = "it is an associated type of the pool of diesel-async"
)]
#[derive(Debug)]
pub struct Checkout<T> {
    connection: Option<T>,
    close: fn(T),
}

impl<T> Checkout<T> {
    pub(crate) fn new(connection: T, close: fn(T)) -> Self {
        Self {
            connection: Some(connection),
            close,
        }
    }

    /// Returns the connection without the guard. Its own `Drop` then returns it to its pool or closes it.
    #[allow(clippy::expect_used, reason = "both takers consume the guard")]
    pub(crate) fn release(mut self) -> T {
        self.connection.take().expect(PRESENT)
    }
}

#[allow(clippy::expect_used, reason = "both takers consume the guard")]
impl<T> Deref for Checkout<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.connection.as_ref().expect(PRESENT)
    }
}

#[allow(clippy::expect_used, reason = "both takers consume the guard")]
impl<T> DerefMut for Checkout<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.connection.as_mut().expect(PRESENT)
    }
}

impl<T> Drop for Checkout<T> {
    fn drop(&mut self) {
        if let Some(connection) = self.connection.take() {
            (self.close)(connection);
        }
    }
}
