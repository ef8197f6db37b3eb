//! Keeps the writers of a connection within the number of channels that the broker allows.
//!
//! A writer keeps its channel until another writer needs one. An idle writer then gives its channel up at once, and a
//! busy one after its next confirm. A writer whose queue does not answer is therefore never waited for.

use tokio::sync::{Semaphore, SemaphorePermit};

pub(super) struct Channels {
    free: Semaphore,
    /// One permit for each writer that waits for a channel.
    requests: Semaphore,
}

impl Channels {
    /// `channel_max` is the negotiated limit, where 0 means none.
    pub(super) fn new(channel_max: u16) -> Self {
        let count: u16 = if channel_max == 0 {
            u16::MAX
        } else {
            // lapin never reuses the channel id that it assigned last, so one id must stay spare.
            (channel_max - 1).max(1)
        };
        Self {
            free: Semaphore::new(count.into()),
            requests: Semaphore::new(0),
        }
    }

    /// Waits for the right to open a channel.
    pub(super) async fn reserve(&self) -> Option<SemaphorePermit<'_>> {
        if let Ok(permit) = self.free.try_acquire() {
            return Some(permit);
        }
        self.requests.add_permits(1);
        self.free.acquire().await.ok()
    }

    /// Resolves when the caller must give its channel up.
    pub(super) async fn requested(&self) {
        if let Ok(request) = self.requests.acquire().await {
            request.forget();
        }
    }

    /// Whether the caller must give its channel up.
    pub(super) fn take_request(&self) -> bool {
        self.requests.forget_permits(1) == 1
    }
}
