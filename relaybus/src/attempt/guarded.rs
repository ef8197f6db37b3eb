//! Runs a handler's future with three protections: a panic becomes a failed attempt, a timeout is enforced, and
//! cancellation drops the future.

use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::error::Result;
use crate::panics::{dropped, panicked};
use crate::trace::TraceSpan;

/// Why a guarded future was dropped before it completed.
#[derive(Debug)]
pub(crate) enum Interrupted {
    /// The timeout expired.
    TimedOut(Duration),
    /// It was cancelled from outside.
    Cancelled,
}

/// Polls `future` until it completes, its timeout expires or `cancel` fires. The future is dropped before this function
/// returns, so a retry can never overlap with an abandoned attempt.
///
/// No timer is created for a handler that completes on its first poll.
pub(crate) async fn guarded<F>(
    future: F,
    timeout: Option<Duration>,
    clock: &dyn Clock,
    cancel: &CancellationToken,
    span: Option<&dyn TraceSpan>,
) -> std::result::Result<Result<()>, Interrupted>
where
    F: Future<Output = Result<()>> + Send + Unpin,
{
    let mut caught = Caught { future, span };
    let first =
        std::future::poll_fn(|context| Poll::Ready(Pin::new(&mut caught).poll(context))).await;
    if let Poll::Ready(answer) = first {
        return unless_cancelled(answer, cancel);
    }
    let Some(timeout) = timeout else {
        return tokio::select! {
            biased;
            answer = &mut caught => unless_cancelled(answer, cancel),
            () = cancel.cancelled() => Err(Interrupted::Cancelled),
        };
    };
    let timer = clock.sleep(timeout);
    tokio::select! {
        biased;
        answer = &mut caught => unless_cancelled(answer, cancel),
        () = cancel.cancelled() => Err(Interrupted::Cancelled),
        () = timer => Err(Interrupted::TimedOut(timeout)),
    }
}

/// Treats an error that a handler returns after cancellation as a cancellation, so that a shutdown does not count as a
/// failed attempt.
fn unless_cancelled(
    answer: Result<()>,
    cancel: &CancellationToken,
) -> std::result::Result<Result<()>, Interrupted> {
    if answer.is_err() && cancel.is_cancelled() {
        Err(Interrupted::Cancelled)
    } else {
        Ok(answer)
    }
}

struct Caught<'a, F> {
    future: F,
    span: Option<&'a dyn TraceSpan>,
}

impl<F: Future<Output = Result<()>> + Unpin> Future for Caught<'_, F> {
    type Output = Result<()>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        let Self { future, span } = &mut *self;
        let mut answer = Poll::Pending;
        // After a panic the future is never polled again: its owner drops it.
        let polled = catch_unwind(AssertUnwindSafe(|| {
            let mut poll = || answer = Pin::new(&mut *future).poll(context);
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
}
