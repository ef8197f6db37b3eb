//! Wake-ups: hints that a delivery may be due. Several wake-ups merge into one until the dispatcher takes it. Polling
//! guarantees progress if a hint is lost.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use tokio::sync::Notify;

use crate::event::HandlerId;
use crate::panics::lock;

/// A wake-up that is remembered until it is taken. Cloning shares it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Wake(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    woken: AtomicBool,
    is_for_all: AtomicBool,
    named: Mutex<HashSet<HandlerId>>,
    notify: Notify,
}

impl Wake {
    /// Wakes for all handlers.
    pub(crate) fn wake(&self) {
        self.0.is_for_all.store(true, Ordering::Release);
        self.ring();
    }

    pub(crate) fn wake_for(&self, handler: &HandlerId) {
        lock(&self.0.named).insert(handler.clone());
        self.ring();
    }

    fn ring(&self) {
        if !self.0.woken.swap(true, Ordering::AcqRel) {
            self.0.notify.notify_one();
        }
    }

    /// Takes a wake-up that came since the last call.
    pub(crate) fn take(&self) -> bool {
        self.0.woken.swap(false, Ordering::AcqRel)
    }

    /// Takes the handlers that the wake-ups were for, or `None` for all handlers. Call this after [`take`](Self::take).
    pub(crate) fn take_handlers(&self) -> Option<HashSet<HandlerId>> {
        let named = std::mem::take(&mut *lock(&self.0.named));
        (!self.0.is_for_all.swap(false, Ordering::AcqRel)).then_some(named)
    }

    /// Resolves at a wake-up that was not taken yet. May resolve once too often.
    pub(crate) async fn woken(&self) {
        self.0.notify.notified().await;
    }
}
