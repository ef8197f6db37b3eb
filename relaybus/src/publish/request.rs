//! The builders that `publish` and `publish_all` return. Awaiting one writes the events.

use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;

use super::batch::EventBatch;
use super::draft::Draft;
use super::prepare::{Prepared, PublishSettings, prepare};
use super::target::Target;
use crate::duration::IntoDuration;
use crate::engine::{Announcement, Engine};
use crate::envelope::Envelope;
use crate::error::{Error, Result};
use crate::event::{EventId, EventType};
use crate::observe::{Interest, PublishFinished};
use crate::store::{AppendOutcome, EventStore, HandleOf};
use crate::trace;

/// What became of an event that was published.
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
    is_known: bool,
}

impl PublishReceipt {
    /// Whether an event of this id was stored before, so that nothing was stored now but deliveries
    /// to handlers that it never had. Only an id that the caller gave can be known.
    ///
    /// After a connection that was lost midway, it may be this very publish that stored it.
    #[must_use]
    pub fn is_known(&self) -> bool {
        self.is_known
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

/// What a publish does once its settings are known. Boxed, so that it is known to be `Send`
/// wherever it is awaited.
type Start<'a, T> = Box<dyn FnOnce(PublishSettings) -> BoxFuture<'a, Result<T>> + Send + 'a>;

/// A publish before and while it runs.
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

/// A publish that runs when it is awaited.
#[must_use = "a publish does nothing until it is awaited: add `.await`"]
pub struct Publish<'a, S: EventStore> {
    settings: PublishSettings,
    progress: Progress<'a, PublishReceipt>,
    store: PhantomData<fn() -> S>,
}

impl<'a, S: EventStore> Publish<'a, S> {
    pub(crate) fn in_transaction<H: HandleOf<S::Family> + ?Sized>(
        engine: &'a Arc<Engine>,
        store: &'a S,
        handle: &'a mut H,
        draft: Draft,
    ) -> Self {
        Self::to(engine, Target::of(store, handle), draft)
    }

    pub(crate) fn alone(engine: &'a Arc<Engine>, store: &'a S, draft: Draft) -> Self {
        Self::to(engine, Target::Alone(store), draft)
    }

    fn to(engine: &'a Arc<Engine>, target: Target<'a, S>, draft: Draft) -> Self {
        let start = move |settings| -> BoxFuture<'a, Result<PublishReceipt>> {
            Box::pin(async move {
                let receipts = write(engine, target, vec![draft], settings).await?;
                receipts
                    .into_iter()
                    .next()
                    .ok_or_else(|| Error::store("the store answered without an id", None))
            })
        };
        Self {
            settings: PublishSettings::default(),
            progress: Progress::Waiting(Box::new(start)),
            store: PhantomData,
        }
    }

    /// The event's id, for idempotent publishing: publishing the same id again stores nothing new
    /// and runs no handler again, and [`PublishReceipt::is_known`] tells it. An id that is known
    /// with another type of event is refused with `RELAYBUS_EVENT_ID_CONFLICT`, and the
    /// transaction can go on.
    pub fn id(mut self, id: impl Into<String>) -> Self {
        self.settings.id(id.into());
        self
    }
}

/// Several events published together when it is awaited: one call to the store.
#[must_use = "a publish does nothing until it is awaited: add `.await`"]
pub struct PublishAll<'a, S: EventStore> {
    settings: PublishSettings,
    progress: Progress<'a, Vec<PublishReceipt>>,
    store: PhantomData<fn() -> S>,
}

impl<'a, S: EventStore> PublishAll<'a, S> {
    pub(crate) fn in_transaction<H: HandleOf<S::Family> + ?Sized>(
        engine: &'a Arc<Engine>,
        store: &'a S,
        handle: &'a mut H,
        batch: EventBatch,
    ) -> Self {
        Self::to(engine, Target::of(store, handle), batch)
    }

    pub(crate) fn alone(engine: &'a Arc<Engine>, store: &'a S, batch: EventBatch) -> Self {
        Self::to(engine, Target::Alone(store), batch)
    }

    fn to(engine: &'a Arc<Engine>, target: Target<'a, S>, batch: EventBatch) -> Self {
        let start = move |settings| -> BoxFuture<'a, Result<Vec<PublishReceipt>>> {
            Box::pin(write(engine, target, batch.into_drafts(), settings))
        };
        Self {
            settings: PublishSettings::default(),
            progress: Progress::Waiting(Box::new(start)),
            store: PhantomData,
        }
    }
}

/// The settings that one event and several have in common.
macro_rules! publish_settings {
    ($publish:ident) => {
        impl<S: EventStore> $publish<'_, S> {
            /// The ordering key, in place of the event's own.
            pub fn key(mut self, key: impl Into<String>) -> Self {
                self.settings.key(key.into());
                self
            }

            /// No ordering key, whatever the event's own.
            pub fn without_key(mut self) -> Self {
                self.settings.without_key();
                self
            }

            /// Handlers run this much later: a [`Duration`](std::time::Duration), or
            /// text such as `"5m"`.
            ///
            /// A delayed event keeps its ordering key and leaves the order of it: later events
            /// of the key do not wait for it, and it may run beside them. [`Self::in_order`]
            /// keeps it inside.
            pub fn delay(mut self, delay: impl IntoDuration) -> Self {
                self.settings.delay(delay);
                self
            }

            /// A delayed event stays in the order of its key. Until it has been handled, a handler
            /// gets no later event of the key: of any type that it takes, so a consumer of a whole
            /// catalog waits with all of them.
            pub fn in_order(mut self) -> Self {
                self.settings.in_order();
                self
            }

            /// A header. A later value of the same name replaces the earlier one.
            pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
                self.settings.header(name.into(), value.into());
                self
            }

            /// Groups the events of one business transaction. Defaults to that of the event whose
            /// handler publishes this one, and elsewhere to the event's own id.
            pub fn correlation_id(mut self, id: impl Into<String>) -> Self {
                self.settings.correlation_id(id.into());
                self
            }

            /// The event or command that caused this one. Defaults to the event whose
            /// handler publishes it.
            pub fn causation_id(mut self, id: impl Into<String>) -> Self {
                self.settings.causation_id(id.into());
                self
            }

            /// Caused by `event`: takes over its correlation, and names it as the cause.
            ///
            /// In a handler that goes without saying, except in a task that it spawned: the
            /// bus cannot see whose that is, and what is published there starts a
            /// correlation of its own.
            pub fn caused_by<P>(mut self, event: &Envelope<P>) -> Self {
                self.settings.caused_by(event);
                self
            }

            /// When it happened. Defaults to now.
            pub fn occurred_at(mut self, at: crate::clock::Timestamp) -> Self {
                self.settings.occurred_at(at);
                self
            }
        }

        impl<S: EventStore> fmt::Debug for $publish<'_, S> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($publish))
                    .field("settings", &self.settings)
                    .finish_non_exhaustive()
            }
        }
    };
}
publish_settings!(Publish);
publish_settings!(PublishAll);

// Futures, and no mere `IntoFuture`: where `.await` is missing the compiler then says so.
impl<S: EventStore> Future for Publish<'_, S> {
    type Output = Result<PublishReceipt>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        this.progress.poll(&mut this.settings, context)
    }
}

impl<S: EventStore> Future for PublishAll<'_, S> {
    type Output = Result<Vec<PublishReceipt>>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        this.progress.poll(&mut this.settings, context)
    }
}

async fn write<S: EventStore>(
    engine: &Arc<Engine>,
    target: Target<'_, S>,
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
            .map(|draft| draft.event_type().clone())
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
    let result = match prepare(engine, drafts, settings, headers) {
        Ok(prepared) => store(engine, target, prepared).await,
        Err(error) => Err(error),
    };
    trace::finish(span, result.as_ref().err());
    let duration = timed.map(|began| engine.clock.monotonic().saturating_sub(began));
    match isolated {
        Some(isolated) if result.is_ok() => {
            isolated.hold(Announcement {
                engine: engine.clone(),
                event_types,
                duration,
            });
        }
        _ => {
            if let Some(duration) = duration {
                let report = PublishFinished {
                    event_types: &event_types,
                    duration,
                    error: result.as_ref().err(),
                };
                engine.observers.call(Interest::PUBLISH, |observer| {
                    observer.publish_finished(&report)
                });
            }
        }
    }
    result
}

async fn store<S: EventStore>(
    engine: &Arc<Engine>,
    target: Target<'_, S>,
    prepared: Prepared,
) -> Result<Vec<PublishReceipt>> {
    let (alone, isolated) = (target.is_alone(), target.isolated().is_some());
    let appended = target.append(&prepared.batch).await?;
    if !prepared.delayed {
        if alone {
            engine.committed();
        } else if !isolated {
            engine.look_after_commit();
        }
    }
    let receipts = prepared
        .batch
        .events
        .into_iter()
        .zip(appended.outcomes)
        .map(|(event, outcome)| PublishReceipt {
            id: event.envelope.id,
            is_known: !event.fresh_id && matches!(outcome, AppendOutcome::Known { .. }),
        });
    Ok(receipts.collect())
}
