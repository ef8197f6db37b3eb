//! The description of a problem, as the admin API returns it.

use serde::Serialize;

use crate::admin::action::Action;
use crate::admin::deliveries::Deliveries;
use crate::admin::handlers::{HandlerState, HandlerView};
use crate::event::HandlerId;
use crate::store::DeliveryId;

/// A problem that needs an operator's attention, with a description and a suggested fix.
#[doc(alias("problem", "alert"))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Need {
    /// The type of problem.
    pub kind: NeedKind,
    /// The affected handler, if the problem concerns one.
    pub handler: Option<HandlerId>,
    /// The delivery that causes the problem, if there is one. Pass it to [`Admin::explain`](crate::admin::Admin::explain)
    /// for more detail.
    pub delivery: Option<DeliveryId>,
    /// A one-line summary, such as `billing.invoice has 4,812 dead letters`.
    pub headline: String,
    /// A description of the problem for an operator, in full sentences.
    pub detail: String,
    /// An action that may fix the problem.
    pub remedy: Option<Action>,
    /// The CLI command that the operator should run next. The command applies the suggested fix. If the problem should
    /// be investigated first, or if the fix can lose events, the command shows more detail instead.
    pub command: String,
    /// Not public API. The action that deletes the handler's deliveries, if the handler may have been removed permanently.
    #[doc(hidden)]
    #[serde(skip)]
    pub discard: Option<Action>,
    /// Not public API. The query for the deliveries that the problem counts.
    #[doc(hidden)]
    #[serde(skip)]
    pub deliveries: Option<Deliveries>,
}

/// The type of problem that a [`Need`] describes. The order of the variants has no meaning:
/// [`Admin::needs`](crate::admin::Admin::needs) returns the problems in the order in which to work on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum NeedKind {
    /// Most of a handler's recent attempts failed.
    Failing,
    /// A handler has dead letters, or a death has not been announced for more than a minute.
    Dead,
    /// Deliveries are waiting for a handler that no live worker runs.
    NoWorker,
    /// An ordering key is blocked: events are waiting behind a delivery with the same key that is failing or not due yet.
    HeldUp,
    /// An attempt has been running for five minutes or more.
    Overdue,
    /// A handler is falling behind: a delivery has been due for more than five minutes.
    Behind,
    /// An admin action is unfinished and has made no progress for a minute.
    Interrupted,
    /// A handler or an ordering key is paused, or a handler is catching up or needs an answer about past events.
    Paused,
    /// A running handler has gained an event type, and has not taken the events of that type that were waiting.
    Missed,
    /// A worker has stopped responding, fails a handler that works on other workers, or reports that it cannot claim
    /// deliveries or that one of its transports does not work.
    Impaired,
    /// At least 100 deliveries of a handler wait for a retry, and some of those retries are more than a minute away.
    /// Or one delivery has failed ten times.
    Retrying,
    /// The database needs attention. For example, a transaction holds a lock that workers or publishers wait for,
    /// something holds back PostgreSQL's vacuum, or a reader keeps SQLite's write-ahead log above the limit.
    Database,
    /// Workers crash repeatedly. [`Need::delivery`] is the suspected poison message, if there is one.
    Crashing,
    /// A timer has been due for more than a minute.
    Timer,
}

impl NeedKind {
    /// Returns a short label for display, such as `no worker`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Failing => "failing",
            Self::Dead => "dead",
            Self::NoWorker => "no worker",
            Self::HeldUp => "blocked",
            Self::Overdue => "overdue",
            Self::Behind => "behind",
            Self::Interrupted => "interrupted",
            Self::Paused => "paused",
            Self::Missed => "missed events",
            Self::Impaired => "impaired",
            Self::Retrying => "retrying",
            Self::Database => "database",
            Self::Crashing => "crashing",
            Self::Timer => "timer",
        }
    }
}

impl Need {
    /// Not public API. Whether the page of this handler shows the problem.
    #[doc(hidden)]
    #[must_use]
    pub fn concerns(&self, view: &HandlerView) -> bool {
        match &self.handler {
            Some(handler) => *handler == view.queue.handler,
            None => self.kind == NeedKind::NoWorker && view.state == HandlerState::NoWorker,
        }
    }

    /// Not public API. The remedy, unless it drops events. The description then has its command, with the condition for running it.
    #[doc(hidden)]
    #[must_use]
    pub fn safe_remedy(&self) -> Option<&Action> {
        let remedy: Option<&Action> = self.remedy.as_ref();
        remedy.filter(|remedy| !matches!(remedy, Action::Unsubscribe { .. }))
    }
}
