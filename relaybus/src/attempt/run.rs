//! Runs one attempt of a local handler for a claimed delivery.

use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;

use futures_util::FutureExt;
use tracing::Instrument;

use super::handler::Attempt;
use super::outcome::{Ending, Failure};
use super::reports;
use super::transactional::{Chain, run_in_transaction};
use super::verdict::{exhausted, misdirected};
use crate::cancel::Cancel;
use crate::context::HandlerContext;
use crate::engine::{Engine, HandlerSpec};
use crate::panics::panicked;
use crate::registry::States;
use crate::store::{Claimed, RunPart};
use crate::trace;

/// Runs one attempt in its own tracing span. The handler's future has been dropped when this returns.
pub(crate) async fn run_delivery(
    engine: &Engine,
    states: &Arc<States>,
    spec: &Arc<HandlerSpec>,
    claimed: &Claimed,
    part: RunPart,
    chain: &mut Chain,
    cancel: &Cancel,
) -> Ending {
    let event_type = &claimed.event.event_type;
    if let Some(error) = misdirected(spec, event_type) {
        let lookup = Box::pin(engine.has_successor(&spec.id, event_type));
        // If the store cannot tell, the delivery waits too: a later attempt can still dead-letter it.
        return Ending::Failed(match lookup.await {
            Ok(false) => Failure::of(&error),
            Ok(true) | Err(_) => Failure::for_successor(event_type),
        });
    }
    if let Some(error) = exhausted(spec, claimed.attempts) {
        return Ending::Failed(Failure::of(&error));
    }
    let readable = match engine.readable(claimed) {
        Ok(readable) => readable,
        Err(error) => return Ending::Failed(Failure::kept(error, &engine.store)),
    };
    let claimed: &Claimed = &readable;
    let info = claimed.info();
    let attempt = async {
        let context =
            HandlerContext::new(claimed, spec.retry.attempts, cancel.clone(), states.clone());
        let started = reports::started(engine, spec, std::slice::from_ref(claimed));
        let mut span = None;
        let ending = {
            let work = pin!(async {
                let tracer = engine.tracer.as_ref();
                span = tracer.map(|tracer| tracer.process(&spec.id, info.number, &claimed.event));
                let attempt = Attempt {
                    engine,
                    states,
                    spec,
                    claimed,
                    others: &[],
                    context: &context,
                    cancel,
                    span: span.as_deref(),
                };
                if spec.transactional {
                    run_in_transaction(&attempt, part, chain).await
                } else {
                    attempt.run().await
                }
            });
            // The handler's own panics are caught where it is polled. This catches panics in the tracer and in
            // destructors of the handler's future, which must not end the slot either.
            AssertUnwindSafe(work).catch_unwind().await
        };
        let ending = ending.unwrap_or_else(|panic| Ending::Failed(panicked(panic)));
        trace::finish(span, ending.error());
        reports::finished(engine, spec, claimed, started, ending.error());
        ending.kept(&engine.store)
    };
    // Pin first: the futures are kilobytes in size, and each wrapper would otherwise copy them for every delivery.
    pin!(attempt).instrument(info.span()).await
}
