//! Notices that a call waits for one of the application's own SQLite connections, which does not see a shared commit's writes.
//!
//! sqlx runs each connection on a thread, which wakes the caller. The store gives its own connections' threads another name.
//! The store shares no commit beside a connection that it has found, so this only has to notice one that the call closes again.
//! It misses a spawned task, another driver, and a call whose every response is ready before it is awaited.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

/// How sqlx begins the name of a connection's thread by default.
const THREAD_NAME: &str = "sqlx-sqlite-worker";

struct Watcher {
    task: Waker,
    has_waited: Arc<AtomicBool>,
}

impl Wake for Watcher {
    fn wake(self: Arc<Self>) {
        let thread = std::thread::current();
        if (thread.name()).is_some_and(|name| name.starts_with(THREAD_NAME)) {
            self.has_waited.store(true, Ordering::Relaxed);
        }
        self.task.wake_by_ref();
    }
}

/// Runs `call`, and sets `has_waited` if such a connection wakes it.
pub(super) fn watch<'a, F: Future>(
    mut call: Pin<&'a mut F>,
    has_waited: &'a Arc<AtomicBool>,
) -> impl Future<Output = F::Output> + 'a {
    let mut watcher: Option<Arc<Watcher>> = None;
    poll_fn(move |context| {
        watcher.take_if(|one| !one.task.will_wake(context.waker()));
        let watcher: &Arc<Watcher> = watcher.get_or_insert_with(|| {
            let (task, has_waited) = (context.waker().clone(), has_waited.clone());
            Arc::new(Watcher { task, has_waited })
        });
        let waker: Waker = watcher.clone().into();
        call.as_mut().poll(&mut Context::from_waker(&waker))
    })
}
