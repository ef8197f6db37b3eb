//! Sets and cancels timers. `crate::publish::firing` fires them, and documents the races.

use super::append::{append, check_routed};
use super::prepare::PublishSettings;
use super::target::{Target, elsewhere};
use crate::clock::Timestamp;
use crate::engine::{Appending, Engine, TimerBody};
use crate::error::{Error, Result};
use crate::event::{HandlerId, check_name};
use crate::store::timers::{TimerFound, TimerWrite, begin_for_timers, unsupported};
use crate::store::{AppendBatch, EventStore, HandleOf, NewEvent, StoreTransaction};

const MAX_NAME_BYTES: usize = 1_024;
/// A firing holds a page of timers in memory.
const MAX_EVENT_BYTES: usize = 256 << 10;
/// How often a timer's own transaction runs if it conflicts with others.
const MAX_RUNS: u32 = 20;

pub(super) fn check(store: &impl EventStore, name: &str) -> Result {
    if !store.parts().backend.capabilities().timers {
        return Err(unsupported(store.parts().backend.name()));
    }
    check_timer_name(name)
}

pub(crate) fn check_timer_name(name: &str) -> Result {
    check_name("a timer's name", name, MAX_NAME_BYTES)
}

/// Sets the timer to the batch's only event. If the result is [`TimerFound::Overdue`], the event was published instead.
pub(super) async fn set<S: EventStore, H: HandleOf<S::Family> + ?Sized>(
    engine: &Engine,
    mut target: Target<'_, S, H>,
    name: &str,
    settings: &PublishSettings,
    batch: &mut AppendBatch,
) -> Result<TimerFound> {
    batch.refuse_larger(MAX_EVENT_BYTES)?;
    let appending = Appending::published(engine, matches!(target, Target::Handle(..)));
    appending.address(batch);
    let has_handlers: bool = batch.events.iter().any(|event| !event.handlers.is_empty());
    if has_handlers && !engine.subscribers.known().is_read {
        // Otherwise a bus that was never started would record all its handlers as having no subscription.
        let read = Box::pin(target.subscriptions(batch)).await?;
        Box::pin(appending.address_again(batch, read)).await?;
    }
    check_routed(engine, &mut target, &appending, batch).await?;
    let [event] = &batch.events[..] else {
        return Err(Error::configuration("a timer has exactly one event"));
    };
    let body: String = TimerBody::encode(event, settings.occurred_at, unsubscribed(engine, event));
    let write = TimerWrite {
        body: Some(&body),
        event: Some(event),
        due_at: event.due_at,
        max_wait: settings.max_wait,
        // The store must not shift a point in time.
        by_store_clock: settings.at.is_none(),
        ..emptying(name, batch.now)
    };
    let store: &S = match target {
        Target::Handle(store, handle, _) => {
            return set_in(engine, store, handle, &write, batch).await;
        }
        Target::Alone(store) => store,
        Target::Elsewhere => return Err(elsewhere()),
    };
    if let Some(found) = store.parts().outbox.put_timer_alone(&write).await? {
        return Ok(found);
    }
    let mut run: u32 = 1;
    loop {
        let result = async {
            let mut transaction = begin_for_timers(store, None).await?;
            let found: TimerFound = set_in(engine, store, &mut transaction, &write, batch).await?;
            transaction.commit().await?;
            Ok(found)
        };
        match result.await {
            Err(Error::SerializationFailure { .. }) if run < MAX_RUNS => {
                engine.pause_after_conflict(run).await
            }
            result => return result,
        }
        run += 1;
    }
}

async fn set_in<S: EventStore, H: HandleOf<S::Family> + ?Sized>(
    engine: &Engine,
    store: &S,
    handle: &mut H,
    write: &TimerWrite<'_>,
    batch: &AppendBatch,
) -> Result<TimerFound> {
    let found: TimerFound = store.put_timer(H::handle(handle), write).await?;
    if found == TimerFound::Overdue {
        // While sets keep arriving, a firing would never get the row. If the append is rejected, the timer stays due.
        let mut batch: AppendBatch = batch.clone();
        batch.events[0].due_at = batch.now;
        append(
            engine,
            Target::Handle(store, &mut *handle, None),
            &mut batch,
        )
        .await?;
        store
            .put_timer(H::handle(handle), &emptying(write.name, batch.now))
            .await?;
    }
    Ok(found)
}

/// This bus's handlers and routes for the event that another bus cannot learn of from the subscriptions.
fn unsubscribed(engine: &Engine, event: &NewEvent) -> Vec<HandlerId> {
    let (known, event_type) = (engine.subscribers.known(), &event.envelope.event_type);
    let mut own: Vec<HandlerId> = engine.handlers.of(event_type).to_vec();
    own.retain(|id| {
        !known
            .subscriptions
            .iter()
            .any(|one| one.handler == *id && one.event_type == *event_type)
    });
    own
}

/// Cancels the timer in the caller's transaction, and returns whether it was pending.
pub(crate) async fn cancel_timer<S: EventStore, H: HandleOf<S::Family> + ?Sized>(
    store: &S,
    handle: &mut H,
    name: &str,
    now: Timestamp,
) -> Result<bool> {
    check(store, name)?;
    let Target::Handle(store, handle, _) = Target::of(store, handle) else {
        return Err(elsewhere());
    };
    Ok(store
        .put_timer(H::handle(handle), &emptying(name, now))
        .await?
        != TimerFound::Nothing)
}

pub(crate) fn emptying(name: &str, now: Timestamp) -> TimerWrite<'_> {
    TimerWrite {
        by_store_clock: true,
        ..TimerWrite::new(name, None, now)
    }
}
