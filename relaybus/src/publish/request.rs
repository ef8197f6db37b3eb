//! The builders that `publish` and `publish_all` return. Awaiting one writes the events.

use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;

use super::append::append;
use super::batch::EventBatch;
use super::draft::Draft;
use super::prepare::{PublishSettings, prepare};
use super::target::Target;
use super::timer;
use crate::clock::IntoDuration;
use crate::engine::{Announcement, Engine};
use crate::error::{Error, Result};
use crate::event::{Envelope, EventId, EventType, OrderingKey};
use crate::observe::Interest;
use crate::store::timers::TimerFound;
use crate::store::{AppendOutcome, EventStore, HandleOf};
use crate::trace;

/// The result of publishing an event: its id, and whether it was a duplicate.
///
/// A receipt can stand in for its [`EventId`]: it dereferences to the id, displays as the id,
/// compares with an id and converts into one.
///
/// ```
/// # use relaybus::{memory::MemoryStore, Event, RelayBus, Result};
/// # use serde::{Deserialize, Serialize};
/// # #[derive(Event, Serialize, Deserialize)] #[event("order.placed.v1")] struct OrderPlaced {}
/// # async fn example(bus: RelayBus<MemoryStore>) -> Result<()> {
/// let receipt = bus.publish_detached(OrderPlaced {}).id("order-1").await?;
/// if receipt.is_known() {
///     println!("{} was published before", receipt.id);
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PublishReceipt {
    /// The event's id.
    pub id: EventId,
    pub(crate) event_type: EventType,
    /// The former names of the event's type.
    pub(crate) formerly: &'static [EventType],
    pub(crate) key: Option<OrderingKey>,
    /// The transaction of the bus in which the event was published.
    pub(crate) transaction: Option<u64>,
    is_known: bool,
    /// What the publish found under its timer's name, if it has one.
    timer: Option<TimerFound>,
}

impl PublishReceipt {
    /// Whether the event was a duplicate, because an event with this id was already stored. A duplicate is not stored
    /// again. It is delivered only to handlers that never had a delivery of this event, such as newly added ones.
    /// Duplicates occur only when you set the event id yourself.
    ///
    /// If the database connection was lost during the publish, this can return true even though this same publish call
    /// stored the event.
    #[doc(alias = "is_duplicate")]
    #[must_use]
    pub fn is_known(&self) -> bool {
        self.is_known
    }

    /// Whether this publish replaced a pending [timer](Publish::timer) with the same name.
    #[must_use]
    pub fn replaced_timer(&self) -> bool {
        self.timer.is_some_and(|found| found != TimerFound::Nothing)
    }

    /// Whether the event waits in a timer, and has not been published yet.
    fn is_waiting(&self) -> bool {
        self.timer.is_some_and(|found| found != TimerFound::Overdue)
    }
}

impl Deref for PublishReceipt {
    type Target = EventId;

    fn deref(&self) -> &EventId {
        &self.id
    }
}

impl fmt::Display for PublishReceipt {
    /// Writes the event's id.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.id, f)
    }
}

impl PartialEq<EventId> for PublishReceipt {
    fn eq(&self, id: &EventId) -> bool {
        self.id == *id
    }
}

impl PartialEq<PublishReceipt> for EventId {
    fn eq(&self, receipt: &PublishReceipt) -> bool {
        *self == receipt.id
    }
}

impl From<PublishReceipt> for EventId {
    fn from(receipt: PublishReceipt) -> Self {
        receipt.id
    }
}

/// Starts the publish once its settings are final. It is boxed so that the compiler knows it is `Send` wherever it is
/// awaited.
type Start<'a, T> = Box<dyn FnOnce(PublishSettings) -> BoxFuture<'a, Result<T>> + Send + 'a>;

/// The state of a publish future.
enum Progress<'a, T> {
    Waiting(Start<'a, T>),
    Running(BoxFuture<'a, Result<T>>),
    Ended,
}

impl<'a, T> Progress<'a, T> {
    fn poll(
        &mut self,
        settings: &mut PublishSettings,
        context: &mut Context<'_>,
    ) -> Poll<Result<T>> {
        if let Self::Waiting(_) = self
            && let Self::Waiting(start) = std::mem::replace(self, Self::Ended)
        {
            *self = Self::Running(start(std::mem::take(settings)));
        }
        match self {
            Self::Running(work) => work.as_mut().poll(context),
            Self::Waiting(_) | Self::Ended => Poll::Pending,
        }
    }
}

/// A builder for publishing one event. Set any options, then await it to write the event.
#[must_use = "a publish does nothing until it is awaited: add `.await`"]
pub struct Publish<'a, S: EventStore> {
    settings: PublishSettings,
    progress: Progress<'a, PublishReceipt>,
    store: PhantomData<fn() -> S>,
}

impl<'a, S: EventStore> Publish<'a, S> {
    pub(crate) fn to<H: HandleOf<S::Family> + ?Sized>(
        engine: &'a Arc<Engine>,
        target: Target<'a, S, H>,
        draft: Draft,
    ) -> Self {
        let start = move |settings| -> BoxFuture<'a, Result<PublishReceipt>> {
            Box::pin(async move {
                let receipts = write(engine, target, vec![draft], settings).await?;
                receipts.into_iter().next().ok_or_else(|| {
                    Error::store("the store returned no result for the published event", None)
                })
            })
        };
        Self {
            settings: PublishSettings::default(),
            progress: Progress::Waiting(Box::new(start)),
            store: PhantomData,
        }
    }

    /// Sets the event's id, which makes the publish idempotent. Publishing the same id again does not store a second
    /// event or run its handlers again, and [`PublishReceipt::is_known`] returns true.
    ///
    /// If the id belongs to an event of another type, the publish is rejected with `RELAYBUS_EVENT_ID_CONFLICT`, and
    /// the transaction can continue.
    ///
    /// Ids are unique per source. If an event from another source has this id, the new event is stored under the id
    /// `<id>@<hash of the source>`, which the receipt reports.
    #[doc(alias("idempotency key", "deduplicate"))]
    pub fn id(mut self, id: impl Into<String>) -> Self {
        self.settings.id = self.settings.valid(EventId::new(id.into()));
        self
    }

    /// Stores the event as a timer with this name, and publishes it only when it is due. Until then, setting the same name again
    /// replaces the event, and [`RelayBus::cancel_timer`](crate::RelayBus::cancel_timer) cancels it. Without [`Self::delay`] or
    /// [`Self::at`], the timer is due at once.
    ///
    /// The store needs `timers(true)`. A name has 1 to 1,024 bytes, and the event at most 256 KiB. A timer cannot have [`Self::id`] or
    /// [`Self::in_order`].
    ///
    /// A call that breaks a limit fails before any statement, and leaves the transaction usable. The payload is sealed,
    /// `unrouted_events` is checked, and the event's id and metadata are recorded when you set the timer. The event's
    /// place in its key's order, its default `occurred_at` and its retention date from the firing.
    ///
    /// - The timers of one key fire in the order of their due times, and then of their names. Only a timer that is
    ///   unreadable, or whose event the store rejects, is overtaken.
    /// - If a transaction cancels a timer and publishes on its key, no handler sees the timer's event after that event.
    /// - While transactions hold the keys of due timers, other keys' timers can fire about half a second later than
    ///   usual. On SQLite, all timers wait for the write lock.
    /// - On PostgreSQL, a few `publish_detached` calls that wait for a transaction can delay those that set other
    ///   timers.
    /// - A handler or route that this bus has without a subscription gets a delivery under its present id, even if it
    ///   is renamed before the timer fires. `relaybus status` reports such a delivery, which you can hand over or
    ///   discard.
    #[doc(alias("debounce", "reminder", "reschedule"))]
    pub fn timer(mut self, name: impl Into<String>) -> Self {
        self.settings.timer = Some(name.into());
        self
    }

    /// Fires the [timer](Self::timer) at most this long after its first set, however often later sets extend its delay. It must be
    /// at least the delay. If it equals the delay, the timer throttles. If the time has already passed, this call publishes the
    /// event in the caller's transaction.
    ///
    /// Such a call leaves no timer, and its `replaced_timer()` is true. It locks the timer and then the ordering key.
    #[doc(alias = "throttle")]
    pub fn max_wait(mut self, max_wait: impl IntoDuration) -> Self {
        self.settings.max_wait = self.settings.valid(max_wait.into_duration());
        self
    }

    /// Sets an id that identifies the event whatever its source.
    #[cfg(feature = "cron")]
    pub(crate) fn global_id(mut self, id: String) -> Self {
        self.settings.is_global_id = true;
        self.id(id)
    }
}

/// A builder for publishing several events with one call to the store. Set any options, then await it to write the
/// events.
#[must_use = "a publish does nothing until it is awaited: add `.await`"]
pub struct PublishAll<'a, S: EventStore> {
    settings: PublishSettings,
    progress: Progress<'a, Vec<PublishReceipt>>,
    store: PhantomData<fn() -> S>,
}

impl<'a, S: EventStore> PublishAll<'a, S> {
    pub(crate) fn to<H: HandleOf<S::Family> + ?Sized>(
        engine: &'a Arc<Engine>,
        target: Target<'a, S, H>,
        batch: EventBatch,
    ) -> Self {
        let start = move |settings| -> BoxFuture<'a, Result<Vec<PublishReceipt>>> {
            Box::pin(write(engine, target, batch.drafts, settings))
        };
        Self {
            settings: PublishSettings::default(),
            progress: Progress::Waiting(Box::new(start)),
            store: PhantomData,
        }
    }
}

/// The options of one event in an [`EventBatch`]. They override those of the call that publishes the batch, and their headers add to its headers.
#[derive(Debug, Default)]
#[must_use]
pub struct EventOptions {
    pub(super) settings: PublishSettings,
}

impl EventOptions {
    /// Creates options that change nothing.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the event's id, like [`Publish::id`]. An id that repeats within a batch is a duplicate too.
    pub fn id(mut self, id: impl Into<String>) -> Self {
        self.settings.id = self.settings.valid(EventId::new(id.into()));
        self
    }
}

/// The methods that a publish, a batch and an event of a batch have in common.
macro_rules! publish_settings {
    ($($implementor:tt)*) => {
        impl $($implementor)* {
            /// Sets the ordering key, overriding the event's own key.
            pub fn key(mut self, key: impl Into<String>) -> Self {
                self.settings.key = self.settings.valid(OrderingKey::new(key.into())).map(Some);
                self
            }

            /// Publishes without an ordering key, even if the event defines one.
            pub fn without_key(mut self) -> Self {
                self.settings.key = Some(None);
                self
            }

            /// Delays delivery by a [`Duration`](std::time::Duration), or by a string such as `"5m"`.
            ///
            /// The event blocks nothing while it waits. When a worker finds it due, it joins the end of its ordering key, so events
            /// that are published until then go first. Use [`Self::in_order`] if the key's later events must wait for it from the start.
            #[doc(alias = "schedule")]
            pub fn delay(mut self, delay: impl IntoDuration) -> Self {
                self.settings.delay = self.settings.valid(delay.into_duration());
                self
            }

            /// Like [`Self::delay`], but until a time on the store's clock. A past time means now.
            #[doc(alias("schedule", "run_at"))]
            pub fn at(mut self, time: impl Into<crate::clock::Timestamp>) -> Self {
                self.settings.at = Some(time.into());
                self
            }

            /// Makes later events with the same ordering key wait for this delayed event. A handler receives none of
            /// them until it has handled the delayed event. If the handler accepts several event types, later events of
            /// all those types wait.
            pub fn in_order(mut self) -> Self {
                self.settings.in_order = true;
                self
            }

            /// Adds a header. Setting the same name again replaces the earlier value.
            pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
                self.settings.headers.push((name.into(), value.into()));
                self
            }

            /// Sets the correlation id, which groups the events of one business transaction. Inside a handler, it
            /// defaults to the correlation id of the event being handled. Elsewhere, it defaults to the new event's own
            /// id.
            pub fn correlation_id(mut self, id: impl Into<String>) -> Self {
                self.settings.correlation_id =
                    self.settings.related_id("a correlation id", id.into());
                self
            }

            /// Sets the id of the event or command that caused this event. Inside a handler, it defaults to the id of
            /// the event being handled.
            pub fn causation_id(mut self, id: impl Into<String>) -> Self {
                self.settings.causation_id = self.settings.related_id("a causation id", id.into());
                self
            }

            /// Records `event` as the cause: copies its correlation id, and uses its id as the causation id.
            ///
            /// The bus does this automatically inside a handler, but not in tasks that the handler spawns. Call this
            /// method in such a task, or its events will start a new correlation.
            pub fn caused_by<P>(mut self, event: &Envelope<P>) -> Self {
                self.settings.correlation_id = Some(event.correlation_id.clone());
                self.settings.causation_id = Some(event.id.as_str().into());
                self
            }

            /// Sets the time at which the event occurred. Defaults to the current time.
            pub fn occurred_at(mut self, at: crate::clock::Timestamp) -> Self {
                self.settings.occurred_at = Some(at);
                self
            }
        }
    };
}
publish_settings!(<S: EventStore> Publish<'_, S>);
publish_settings!(<S: EventStore> PublishAll<'_, S>);
publish_settings!(EventOptions);

macro_rules! publish_future {
    ($publish:ident, $receipts:ty) => {
        impl<S: EventStore> fmt::Debug for $publish<'_, S> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($publish))
                    .field("settings", &self.settings)
                    .finish_non_exhaustive()
            }
        }

        // This is `Future` rather than only `IntoFuture`, so that the compiler suggests a missing `.await`.
        impl<S: EventStore> Future for $publish<'_, S> {
            type Output = Result<$receipts>;

            fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
                let this = self.get_mut();
                this.progress.poll(&mut this.settings, context)
            }
        }
    };
}
publish_future!(Publish, PublishReceipt);
publish_future!(PublishAll, Vec<PublishReceipt>);

async fn write<S: EventStore, H: HandleOf<S::Family> + ?Sized>(
    engine: &Arc<Engine>,
    target: Target<'_, S, H>,
    drafts: Vec<Draft>,
    settings: PublishSettings,
) -> Result<Vec<PublishReceipt>> {
    if drafts.is_empty() {
        return Ok(Vec::new());
    }
    let timed = engine
        .observers
        .want(Interest::PUBLISH)
        .then(|| engine.clock.monotonic());
    let told = timed.is_some() || engine.tracer.is_some();
    let event_types: Vec<EventType> = if told {
        drafts
            .iter()
            .map(|draft| draft.event_type.clone())
            .collect()
    } else {
        Vec::new()
    };
    let span = engine
        .tracer
        .as_ref()
        .map(|tracer| tracer.publish(&event_types));
    let headers = span.as_ref().map(|span| span.headers()).unwrap_or_default();
    let isolated = target.isolated();
    let result = store(engine, target, drafts, settings, headers).await;
    trace::finish(span, result.as_ref().err());
    let duration = timed.map(|began| engine.clock.monotonic().saturating_sub(began));
    match isolated {
        // Observers learn of a timer's event when it fires.
        _ if result.iter().flatten().any(PublishReceipt::is_waiting) => {}
        Some(isolated) if result.is_ok() => {
            isolated.hold(Announcement {
                engine: engine.clone(),
                event_types,
                duration,
            });
        }
        _ => engine.report_publish(&event_types, duration, result.as_ref().err()),
    }
    result
}

async fn store<S: EventStore, H: HandleOf<S::Family> + ?Sized>(
    engine: &Arc<Engine>,
    mut target: Target<'_, S, H>,
    mut drafts: Vec<Draft>,
    mut settings: PublishSettings,
    span_headers: Vec<(String, String)>,
) -> Result<Vec<PublishReceipt>> {
    let alone: bool = matches!(target, Target::Alone(_));
    let isolated: bool = target.isolated().is_some();
    settings.check()?;
    for own in drafts
        .iter_mut()
        .filter_map(|draft| draft.settings.as_mut())
    {
        own.check()?;
    }
    if let Some(name) = &settings.timer {
        timer::check(&engine.store, name)?;
    }
    let mut own = drafts.iter().filter_map(|draft| draft.settings.as_ref());
    if settings.at.is_some() || own.any(|one| one.at.is_some()) {
        // Whether the time has passed depends on the store's clock.
        Box::pin(engine.time.now_from(target.server_time(engine))).await?;
    }
    let (mut batch, is_delayed) = prepare(engine, drafts, &mut settings, span_headers)?;
    let (outcomes, timer): (Vec<AppendOutcome>, Option<TimerFound>) = match &settings.timer {
        None => (append(engine, target, &mut batch).await?.outcomes, None),
        Some(name) => {
            let found: TimerFound =
                Box::pin(timer::set(engine, target, name, &settings, &mut batch)).await?;
            (vec![AppendOutcome::Stored { deliveries: 0 }], Some(found))
        }
    };
    if timer.map_or(!is_delayed, |found| found == TimerFound::Overdue) {
        if alone {
            engine.committed();
        } else if !isolated {
            engine.look_after_commit();
        }
    }
    let receipts = batch
        .events
        .into_iter()
        .zip(outcomes)
        .map(|(event, outcome)| PublishReceipt {
            id: event.envelope.id,
            event_type: event.envelope.event_type,
            formerly: event.formerly,
            key: event.envelope.key,
            transaction: crate::store::transaction_around().filter(|_| !alone),
            is_known: !event.fresh_id && matches!(outcome, AppendOutcome::Known { .. }),
            timer,
        });
    Ok(receipts.collect())
}
