//! Orders the problems by their causes, and hides those that are only a consequence of another.

use super::need::{Need, NeedKind};
use crate::admin::action::{Action, Command};
use crate::admin::deliveries::Deliveries;
use crate::event::HandlerId;
use crate::store::DeliveryId;

/// The cause of a problem. Problems are listed in the order of the variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    /// A lock in the database keeps workers from claiming deliveries and from renewing their leases.
    StoreLocked,
    Crashing,
    /// A worker reports a problem of its own.
    Impaired,
    /// Handlers probably wait for a lock on one of the application's tables or rows.
    TableLocked,
    /// Publishers wait for a transaction that has published with their ordering key.
    KeyLocked,
    /// No worker is running at all, or none of one service.
    WorkersDown,
    Unresponsive,
    /// A handler fails on some workers and works on the others.
    BrokenWorker,
    /// A pause holds a suspected poison message.
    PoisonPaused,
    /// A subscription is catching up or needs an answer.
    Held,
    Missed,
    Failing,
    Hung,
    TimerOverdue,
    /// A death has no `DeadLettered` event, although a worker takes that type.
    Unannounced,
    Dead,
    /// Workers run a handler under a new id, and deliveries wait for the old one.
    Renamed,
    /// Workers are running, but without this handler.
    Removed,
    KeyBlocked,
    Behind,
    Interrupted,
    /// A backfill has not finished.
    Backfilling,
    Paused,
    Retrying,
    /// The database works, but is getting larger or slower.
    Maintenance,
}

impl Cause {
    /// The causes that this one also produces, for the handlers that it affects.
    fn consequences(self) -> &'static [Self] {
        use Cause::{
            Behind, Failing, Hung, Impaired, Removed, Renamed, Retrying, Unresponsive, WorkersDown,
        };
        match self {
            Self::StoreLocked => &[
                Impaired,
                WorkersDown,
                Unresponsive,
                Hung,
                Self::TimerOverdue,
                Renamed,
                Removed,
                Behind,
            ],
            Self::Crashing => &[
                WorkersDown,
                Unresponsive,
                Renamed,
                Removed,
                Self::KeyBlocked,
                Behind,
            ],
            // A worker that cannot renew its lease looks gone, although it still runs.
            Self::Impaired => &[WorkersDown, Renamed, Removed],
            Self::BrokenWorker => &[Failing, Retrying],
            Self::TableLocked => &[Hung, Behind],
            // The problem of a pause suggests `resume`, which would restart the crashes.
            Self::PoisonPaused => &[Self::KeyBlocked, Self::Paused],
            Self::Unresponsive | Self::Hung => &[Behind],
            Self::Held => &[Behind, Self::KeyBlocked],
            _ => &[],
        }
    }

    fn kind(self) -> NeedKind {
        match self {
            Self::StoreLocked | Self::TableLocked | Self::KeyLocked | Self::Maintenance => {
                NeedKind::Database
            }
            Self::Crashing | Self::PoisonPaused => NeedKind::Crashing,
            Self::Impaired | Self::Unresponsive | Self::BrokenWorker => NeedKind::Impaired,
            Self::WorkersDown | Self::Renamed | Self::Removed => NeedKind::NoWorker,
            Self::Missed => NeedKind::Missed,
            Self::Failing => NeedKind::Failing,
            Self::Hung => NeedKind::Overdue,
            Self::TimerOverdue => NeedKind::Timer,
            Self::Unannounced | Self::Dead => NeedKind::Dead,
            Self::KeyBlocked => NeedKind::HeldUp,
            Self::Behind => NeedKind::Behind,
            Self::Interrupted => NeedKind::Interrupted,
            Self::Held | Self::Backfilling | Self::Paused => NeedKind::Paused,
            Self::Retrying => NeedKind::Retrying,
        }
    }
}

/// A problem, with what the ranking needs to know about it.
#[derive(Clone, Debug)]
pub(super) struct Problem {
    pub(super) cause: Cause,
    /// The handlers that the cause affects, or `None` for all of them.
    affects: Option<Vec<HandlerId>>,
    pub(super) need: Need,
}

impl Problem {
    /// A problem that affects all handlers. `command` is the CLI's subcommand that shows more.
    pub(super) fn new(cause: Cause, headline: String, detail: String, command: &str) -> Self {
        let need = Need {
            kind: cause.kind(),
            handler: None,
            delivery: None,
            headline,
            detail,
            remedy: None,
            command: Command::new(command).0,
            discard: None,
            deliveries: None,
        };
        Self {
            cause,
            affects: None,
            need,
        }
    }

    pub(super) fn of_handler(
        cause: Cause,
        handler: &HandlerId,
        headline: String,
        detail: String,
    ) -> Self {
        let mut problem: Self = Self::new(cause, headline, detail, "").affecting([handler]);
        problem.need.handler = Some(handler.clone());
        problem.with_command(Command::new("handlers").argument(handler))
    }

    pub(super) fn affecting<'a>(
        mut self,
        handlers: impl IntoIterator<Item = &'a HandlerId>,
    ) -> Self {
        self.affects = Some(handlers.into_iter().cloned().collect());
        self
    }

    pub(super) fn with_command(mut self, command: Command) -> Self {
        self.need.command = command.0;
        self
    }

    /// Names the deliveries that the problem counts: those of its handler, if it has one, that match `query`.
    pub(super) fn counting(mut self, mut query: Deliveries) -> Self {
        query.handler.clone_from(&self.need.handler);
        self.need.deliveries = Some(query);
        self
    }

    /// Offers `remedy`, but leaves the command that shows more.
    pub(super) fn offering(mut self, remedy: Action) -> Self {
        self.need.remedy = Some(remedy);
        self
    }

    /// Offers `remedy`, and makes it the command.
    pub(super) fn fixed_by(self, remedy: Action) -> Self {
        self.with_command(Command(remedy.command()))
            .offering(remedy)
    }

    pub(super) fn explained_by(mut self, delivery: &DeliveryId) -> Self {
        self.need.delivery = Some(delivery.clone());
        self.with_command(Command::new("explain").argument(delivery))
    }

    fn explains(&self, other: &Self) -> bool {
        self.cause.consequences().contains(&other.cause)
            && match (&self.affects, &other.affects) {
                (Some(own), Some(others)) => others.iter().all(|handler| own.contains(handler)),
                (own, _) => own.is_none(),
            }
    }
}

pub(super) fn ranked(mut problems: Vec<Problem>) -> Vec<Need> {
    problems.sort_by_key(|problem| problem.cause);
    let shown = problems
        .iter()
        .filter(|one| !problems.iter().any(|other| other.explains(one)));
    shown.map(|problem| problem.need.clone()).collect()
}
