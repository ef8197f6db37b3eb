//! Runs a handler's future with three protections: a panic becomes a failed attempt, a timeout is enforced, and
//! cancellation drops the future.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::task::{Context, Poll};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, OptionFuture, poll_immediate};

use super::outcome::Ending;
use super::work::Runner;
use crate::error::{Error, Result};
use crate::panics::{dropped, panicked};
use crate::trace::TraceSpan;

/// Polls `future` until it completes, the handler's timeout expires or the attempt is cancelled. The future is dropped
/// before this function returns, so a retry can never overlap with an abandoned attempt. The outer error says why
/// the future did not complete.
///
/// No timer is created for a handler that completes on its first poll.
pub(super) async fn guarded(
    runner: &Runner<'_>,
    mut future: BoxFuture<'_, Result>,
    span: Option<&dyn TraceSpan>,
) -> Result<Result, Ending<Error>> {
    let (clock, cancel) = (&runner.engine.clock, &runner.cancel.token);
    let mut caught = poll_fn(|context| poll_caught(&mut future, span, context));
    let answer: Result = match poll_immediate(&mut caught).await {
        Some(answer) => answer,
        None => {
            let expiry = |timeout| clock.sleep(timeout).map(move |()| timeout);
            tokio::select! {
                biased;
                answer = &mut caught => answer,
                () = cancel.cancelled() => return Err(Ending::of_cancelled(runner.cancel)),
                Some(timeout) = OptionFuture::from(runner.spec.timeout.map(expiry)) => return Err(Ending::Failed(Error::HandlerTimeout { timeout })),
            }
        }
    };
    // An error that a handler returns after cancellation counts as a cancellation, so that a shutdown fails no attempt.
    if answer.is_err() && cancel.is_cancelled() {
        return Err(Ending::of_cancelled(runner.cancel));
    }
    Ok(answer)
}

fn poll_caught(
    future: &mut BoxFuture<'_, Result>,
    span: Option<&dyn TraceSpan>,
    context: &mut Context<'_>,
) -> Poll<Result> {
    let mut answer = Poll::Pending;
    // After a panic the future is never polled again: its owner drops it.
    let polled = catch_unwind(AssertUnwindSafe(|| {
        let mut poll = || answer = future.as_mut().poll(context);
        match span {
            None => poll(),
            Some(span) => span.in_scope(&mut poll),
        }
    }));
    match polled {
        // If the tracer panics after the handler has finished, the handler's result still counts.
        Err(panic) if answer.is_pending() => Poll::Ready(Err(panicked(panic))),
        Err(panic) => {
            dropped(panic);
            answer
        }
        Ok(()) => answer,
    }
}
