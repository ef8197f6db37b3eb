//! A handler that records its events, so that a test can wait for them instead of sleeping.

use std::fmt;
use std::future::{Ready, ready};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use relaybus::{Envelope, Error, Event, HandlerContext, Result};
use tokio::sync::watch;

/// A test handler that records the events it receives. A test can make it fail, and can wait until it has handled a
/// given number of events. Clones are cheap and share the same recording.
///
/// ```
/// use relaybus::bus::Handler;
/// use relaybus::memory::MemoryStore;
/// use relaybus::{Event, RelayBus};
/// use relaybus_testing::{FakeClock, Recorder};
/// use serde::{Deserialize, Serialize};
/// use std::time::Duration;
///
/// #[derive(Event, Serialize, Deserialize, Clone)]
/// #[event("order.placed.v1")]
/// struct OrderPlaced {
///     order_id: String,
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), relaybus::Error> {
/// let clock = FakeClock::new("2026-01-01T00:00:00Z");
/// let shipping = Recorder::<OrderPlaced>::new();
/// shipping.fail_next(1);
/// let bus = RelayBus::builder(MemoryStore::new())
///     .source("shop")
///     .clock(clock.clone())
///     .handler(Handler::new("shipping.ship", shipping.handler()))
///     .build()?;
/// bus.publish_detached(OrderPlaced { order_id: "o-1".to_owned() }).await?;
/// bus.drain().await?; // the first attempt fails
/// clock.advance(Duration::from_secs(60)).await; // make the retry due
/// bus.drain().await?;
/// assert_eq!((shipping.calls(), shipping.handled().len()), (2, 1));
/// assert_eq!(shipping.handled()[0].payload.order_id, "o-1");
/// # Ok(())
/// # }
/// ```
#[doc(alias("spy", "MockHandler"))]
pub struct Recorder<E>(Arc<Shared<E>>);

struct Shared<E> {
    state: Mutex<State<E>>,
    handled: watch::Sender<usize>,
}

struct State<E> {
    handled: Vec<Envelope<E>>,
    calls: usize,
    failures: usize,
}

impl<E> Clone for Recorder<E> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<E> Default for Recorder<E> {
    fn default() -> Self {
        Self::new()
    }
}

impl<E> fmt::Debug for Recorder<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.0.lock();
        f.debug_struct("Recorder")
            .field("handled", &state.handled.len())
            .field("calls", &state.calls)
            .finish()
    }
}

impl<E> Shared<E> {
    fn lock(&self) -> MutexGuard<'_, State<E>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn call(&self, event: Envelope<E>) -> Result<()> {
        let mut state = self.lock();
        state.calls += 1;
        if state.failures > 0 {
            state.failures -= 1;
            return Err(Error::Handler {
                source: "the recorder was told to fail".into(),
            });
        }
        state.handled.push(event);
        let handled = state.handled.len();
        drop(state);
        self.handled.send_replace(handled);
        Ok(())
    }
}

impl<E> Recorder<E> {
    /// Creates an empty recorder.
    #[must_use]
    pub fn new() -> Self {
        let state = State {
            handled: Vec::new(),
            calls: 0,
            failures: 0,
        };
        Self(Arc::new(Shared {
            state: Mutex::new(state),
            handled: watch::Sender::new(0),
        }))
    }

    /// Makes the next `count` calls fail with a retryable error.
    pub fn fail_next(&self, count: usize) {
        self.0.lock().failures = count;
    }

    /// Returns the number of times that the handler was called, including failed calls.
    #[must_use]
    pub fn calls(&self) -> usize {
        self.0.lock().calls
    }

    /// Waits until at least `count` events have been handled successfully.
    ///
    /// # Cancel safety
    /// Dropping the future has no side effects.
    pub async fn wait_for(&self, count: usize) {
        let mut handled = self.0.handled.subscribe();
        // The sender lives in `self`, so this ends only when there are as many.
        let _ = handled.wait_for(|handled| *handled >= count).await.is_ok();
    }
}

impl<E: Event + Clone> Recorder<E> {
    /// Returns the handler function to pass to [`Handler::new`](relaybus::bus::Handler::new).
    pub fn handler(
        &self,
    ) -> impl Fn(Envelope<E>, HandlerContext) -> Ready<Result<()>> + Send + Sync + 'static {
        let shared = Arc::clone(&self.0);
        move |event, _context| ready(shared.call(event))
    }

    /// Returns the events that were handled successfully, in order.
    #[must_use]
    pub fn handled(&self) -> Vec<Envelope<E>> {
        self.0.lock().handled.clone()
    }
}
