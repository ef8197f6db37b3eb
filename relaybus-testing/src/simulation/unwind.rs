//! Leaves a handler from inside a synchronous fault point, without poisoning the mutexes that its fakes hold.
//!
//! Unwinding is the only way out of synchronous code. A mutex is not poisoned if it was locked while the thread was
//! already unwinding, so the handler is polled inside a destructor that an outer unwinding runs.

use std::cell::Cell;
use std::mem::DropGuard;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

thread_local! {
    static MAY_LEAVE: Cell<bool> = const { Cell::new(false) };
}

/// The payload of an unwinding that is not a panic.
struct Left;

/// Runs `work`, and returns `None` if it has called [`leave`].
pub(super) fn scope<T>(mut work: impl FnMut() -> T) -> Option<T> {
    if cfg!(panic = "abort") {
        return Some(work());
    }
    let mut result = None;
    let _ = catch_unwind(AssertUnwindSafe(|| {
        let _guard = DropGuard::new((), |()| {
            MAY_LEAVE.set(true);
            result = Some(catch_unwind(AssertUnwindSafe(&mut work)));
            MAY_LEAVE.set(false);
        });
        resume_unwind(Box::new(Left))
    }));
    match result? {
        Err(panic) if !panic.is::<Left>() => resume_unwind(panic),
        result => result.ok(),
    }
}

/// Unwinds to the enclosing [`scope`]. Returns if there is none, as in the task of a fake server.
pub(super) fn leave() {
    if MAY_LEAVE.take() {
        resume_unwind(Box::new(Left));
    }
}
