//! A clock for tests. Its wall-clock time is frozen until the test advances it, and it can also control timers.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::Future;
use std::io::{self, Write};
use std::panic::Location;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_util::future::BoxFuture;
use relaybus::clock::{Clock, Timestamp};

/// A time that a [`FakeClock`] can start at or be set to: a [`Timestamp`], or an RFC 3339 string in UTC.
pub trait PointInTime {
    /// Converts the value to a timestamp.
    ///
    /// # Panics
    /// Panics if the value is a string that is not an RFC 3339 timestamp in UTC.
    fn timestamp(self) -> Timestamp;
}

impl PointInTime for Timestamp {
    fn timestamp(self) -> Timestamp {
        self
    }
}

impl PointInTime for &str {
    #[allow(
        clippy::panic,
        reason = "a typo in a test's constant is best reported where it is"
    )]
    fn timestamp(self) -> Timestamp {
        match self.parse() {
            Ok(timestamp) => timestamp,
            Err(error) => panic!("{error}"),
        }
    }
}

/// A mock clock whose wall-clock time changes only when the test advances or sets it. Clones are cheap and share the
/// same clock.
///
/// By default, timers (for polling, heartbeats and timeouts) still use real time. A clock created with
/// [`FakeClock::controlling_timers`] controls the timers too, so the bus does no timer-driven work until the test
/// advances the clock.
///
/// `advance` does not wait for a store that works on background threads, such as the SQLite store. With such a store,
/// call `bus.drain()` after advancing the clock, or wait for the handler's effect. Alternatively, use the in-memory
/// store, which responds immediately.
///
/// **The PostgreSQL and MongoDB stores do not follow this clock**, because their server's clock decides when a delivery
/// is due. The first `start`, `drain` or `run_once` on such a store prints a warning to standard error, even in a passing
/// test. To skip a delay there, use [`Action::RunNow`](relaybus::admin::Action::RunNow).
///
/// ```
/// use std::time::Duration;
/// use relaybus::clock::Clock;
/// use relaybus_testing::FakeClock;
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// let clock = FakeClock::controlling_timers("2026-01-01T00:00:00Z");
/// let alarm = tokio::spawn({
///     let clock = clock.clone();
///     async move {
///         clock.sleep(Duration::from_secs(30)).await;
///         clock.now()
///     }
/// });
/// tokio::task::yield_now().await;
/// assert_eq!(clock.pending_timers(), 1);
/// clock.advance(Duration::from_secs(60)).await;
/// assert_eq!(alarm.await.unwrap().to_string(), "2026-01-01T00:00:30.000000Z");
/// # }
/// ```
#[doc(alias("MockClock", "TestClock"))]
#[derive(Clone)]
pub struct FakeClock(Arc<Inner>);

struct Inner {
    created_at: &'static Location<'static>,
    /// Real time that passes counts too while the timers are real.
    real_since: Option<tokio::time::Instant>,
    state: Mutex<State>,
}

struct State {
    wall: Timestamp,
    monotonic: Duration,
    /// Timers that wait, by deadline and in the order they were made.
    waiting: BTreeMap<(Duration, u64), Option<Waker>>,
    /// Timers whose task was woken and did not look yet.
    woken: BTreeSet<u64>,
    made: u64,
}

/// How long `advance` lets other tasks run after a timer, in turns of the scheduler: a task that
/// was woken usually needs one to run and a few for what it sets off.
const TURNS_AFTER_A_TIMER: usize = 16;

/// How long `advance` waits for a woken task to look at its timer, in turns of the scheduler.
const TURNS_FOR_A_LOOK: usize = 10_000;

impl FakeClock {
    /// Creates a clock that starts at `start` and uses real timers.
    ///
    /// # Panics
    /// Panics if `start` is a string that is not an RFC 3339 timestamp in UTC.
    #[must_use]
    #[track_caller]
    pub fn new(start: impl PointInTime) -> Self {
        Self::starting(start.timestamp(), Some(tokio::time::Instant::now()))
    }

    /// Creates a clock that starts at `start` and controls its timers. A timer fires only when [`FakeClock::advance`]
    /// reaches its deadline.
    ///
    /// # Panics
    /// Panics if `start` is a string that is not an RFC 3339 timestamp in UTC.
    #[must_use]
    #[track_caller]
    pub fn controlling_timers(start: impl PointInTime) -> Self {
        Self::starting(start.timestamp(), None)
    }

    #[track_caller]
    fn starting(wall: Timestamp, real_since: Option<tokio::time::Instant>) -> Self {
        let state = State {
            wall,
            monotonic: Duration::ZERO,
            waiting: BTreeMap::new(),
            woken: BTreeSet::new(),
            made: 0,
        };
        Self(Arc::new(Inner {
            created_at: Location::caller(),
            real_since,
            state: Mutex::new(state),
        }))
    }

    /// Advances both the wall-clock time and the monotonic time by `duration`.
    ///
    /// If the clock controls its timers, they fire in order, each with the clock set to its deadline. This includes
    /// timers that are created during the call and are due within `duration`. The method yields to other tasks at the
    /// start, after each timer, and at the end. On a single-threaded runtime, those tasks run until they wait again; on
    /// a multi-threaded runtime, this is likely but not guaranteed.
    ///
    /// # Cancel safety
    /// If the future is dropped, the clock stays at the time that it had reached: the start, the end, or the deadline
    /// of a timer in between.
    pub async fn advance(&self, duration: Duration) {
        // Whatever was spawned before gets to make its timers first.
        self.let_the_woken_run().await;
        let end = self.0.lock().monotonic.saturating_add(duration);
        while let Some(deadline) = self.next_deadline(end) {
            self.pass_until(deadline);
            self.let_the_woken_run().await;
        }
        self.pass_until(end);
        self.let_the_woken_run().await;
    }

    /// Makes the wall-clock time jump forward or backward, as a manual change or an NTP correction would. Monotonic
    /// time and timers are not affected.
    ///
    /// # Panics
    /// Panics if `to` is a string that is not an RFC 3339 timestamp in UTC.
    pub fn set(&self, to: impl PointInTime) {
        let to = to.timestamp();
        self.0.lock().wall = to;
    }

    /// Returns the number of timers that have not fired yet. Always zero for a clock with real timers.
    #[must_use]
    pub fn pending_timers(&self) -> usize {
        self.0.lock().waiting.len()
    }

    /// Returns the time until the next timer is due, or `None` if the clock has no pending timers.
    #[must_use]
    pub fn next_timer(&self) -> Option<Duration> {
        let state = self.0.lock();
        state
            .waiting
            .keys()
            .next()
            .map(|(deadline, _)| deadline.saturating_sub(state.monotonic))
    }

    fn next_deadline(&self, end: Duration) -> Option<Duration> {
        let state = self.0.lock();
        state
            .waiting
            .keys()
            .next()
            .map(|(deadline, _)| *deadline)
            .filter(|deadline| *deadline <= end)
    }

    /// Moves time and wakes the timers that are due then.
    fn pass_until(&self, monotonic: Duration) {
        let mut wakers = Vec::new();
        let mut state = self.0.lock();
        state.wall = state.wall.after(monotonic.saturating_sub(state.monotonic));
        state.monotonic = state.monotonic.max(monotonic);
        while let Some(timer) = state.waiting.first_entry()
            && timer.key().0 <= monotonic
        {
            let ((_, number), waker) = timer.remove_entry();
            // A timer that nobody has polled yet finds its time when it is.
            if let Some(waker) = waker {
                state.woken.insert(number);
                wakers.push(waker);
            }
        }
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
    }

    async fn let_the_woken_run(&self) {
        for _ in 0..TURNS_FOR_A_LOOK {
            if self.0.lock().woken.is_empty() {
                break;
            }
            tokio::task::yield_now().await;
        }
        for _ in 0..TURNS_AFTER_A_TIMER {
            tokio::task::yield_now().await;
        }
    }
}

impl Inner {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for FakeClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.0.lock();
        f.debug_struct("FakeClock")
            .field("now", &state.wall)
            .field("pending_timers", &state.waiting.len())
            .finish()
    }
}

impl Clock for FakeClock {
    fn now(&self) -> Timestamp {
        self.0.lock().wall
    }

    fn monotonic(&self) -> Duration {
        let advanced = self.0.lock().monotonic;
        self.0
            .real_since
            .map_or(advanced, |since| advanced.saturating_add(since.elapsed()))
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        if self.0.real_since.is_some() {
            return Box::pin(tokio::time::sleep(duration));
        }
        let mut state = self.0.lock();
        state.made += 1;
        let (deadline, number) = (state.monotonic.saturating_add(duration), state.made);
        state.waiting.insert((deadline, number), None);
        drop(state);
        Box::pin(Sleep {
            clock: Arc::clone(&self.0),
            deadline,
            number,
        })
    }

    fn __ignored_by_store(&self, store: &'static str) {
        // A shared fixture or a simulation creates many clocks on one line, which needs only one warning.
        static REPORTED: Mutex<BTreeSet<&Location<'_>>> = Mutex::new(BTreeSet::new());
        let place: &Location<'_> = self.0.created_at;
        if !REPORTED
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(place)
        {
            return;
        }
        let warning: String = format!(
            "warning: the {store} store uses its server's clock, so the `FakeClock` created at {place} does not make delayed events \
             or retries due: run them with `Action::RunNow` of `bus.admin()`, or test them on `MemoryStore` or SQLite\n"
        );
        // The test harness would hide the output of `eprintln!` in a passing test, and most tests have no log subscriber.
        drop(io::stderr().write_all(warning.as_bytes()));
    }
}

/// A timer of a clock that owns its timers.
struct Sleep {
    clock: Arc<Inner>,
    deadline: Duration,
    number: u64,
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let mut state = self.clock.lock();
        if state.monotonic >= self.deadline {
            state.waiting.remove(&(self.deadline, self.number));
            state.woken.remove(&self.number);
            return Poll::Ready(());
        }
        state
            .waiting
            .insert((self.deadline, self.number), Some(context.waker().clone()));
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        let mut state = self.clock.lock();
        state.waiting.remove(&(self.deadline, self.number));
        state.woken.remove(&self.number);
    }
}
