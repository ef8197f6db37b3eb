//! What needs a person: each trouble in two sentences, with its remedy.

use serde::Serialize;

use super::action::{Action, Command, DeadLetters};
use super::deliveries::waited;
use super::handle::{Admin, answers};
use super::handlers::{HandlerState, HandlerView, Scene};
use super::keys::HeldKey;
use super::records::ActionRecord;
use super::why::failed_times;
use super::words::{counted, number, rough_span, span, time};
use super::workers::{Worker, WorkerState, successor};
use crate::clock::Timestamp;
use crate::error::Result;
use crate::handler_id::HandlerId;
use crate::reports::{LongRun, MINUTE};
use crate::store::DeliveryId;
use crate::store::operate::{Count, DeadGroup, EventSearch, Listing, Pause, Queue};

/// The latest actions, among which interrupted ones are looked for.
const ACTIONS: usize = 50;
/// Minutes after which silence, or a handler that still runs, means something.
const LONG: u32 = 5;

/// Something that wants a person.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Need {
    /// What sort of trouble it is.
    pub kind: NeedKind,
    /// The handler that has it.
    pub handler: Option<HandlerId>,
    /// The delivery whose explanation says more.
    pub delivery: Option<DeliveryId>,
    /// What is the matter: `billing.invoice gave up on 4,812 deliveries`.
    pub headline: String,
    /// What else is known, in whole sentences.
    pub detail: String,
    /// What may mend it.
    pub remedy: Option<Action>,
    /// What to type next: the remedy, or a closer look where that should come first.
    pub command: String,
}

/// Sorts of trouble, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum NeedKind {
    /// Most attempts of a handler fail.
    Failing,
    /// A handler has dead letters.
    Dead,
    /// Deliveries wait for a handler that no worker has.
    NoWorker,
    /// Events wait behind one of their key that fails.
    HeldUp,
    /// An attempt has run for over five minutes.
    Overdue,
    /// A handler does not keep up.
    Behind,
    /// An action was not carried out to its end.
    Interrupted,
    /// A handler or key is paused.
    Paused,
}

impl NeedKind {
    /// The sort in a word or two.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Failing => "failing",
            Self::Dead => "dead",
            Self::NoWorker => "no worker",
            Self::HeldUp => "held up",
            Self::Overdue => "overdue",
            Self::Behind => "behind",
            Self::Interrupted => "interrupted",
            Self::Paused => "paused",
        }
    }
}

impl Need {
    fn new(kind: NeedKind, handler: &HandlerId, headline: String, detail: String) -> Self {
        Self {
            kind,
            handler: Some(handler.clone()),
            delivery: None,
            headline,
            detail,
            remedy: None,
            command: Command::new("handlers").argument(handler).0,
        }
    }

    fn mended_by(self, remedy: Action) -> Self {
        Self {
            command: remedy.command(),
            remedy: Some(remedy),
            ..self
        }
    }

    fn explained_by(self, delivery: &DeliveryId) -> Self {
        let command = Command::new("explain").argument(delivery).0;
        Self {
            command,
            delivery: Some(delivery.clone()),
            ..self
        }
    }
}

impl Admin {
    pub(super) async fn needs_in(
        &self,
        scene: &Scene,
        handlers: &[HandlerView],
        dead: &[DeadGroup],
    ) -> Result<Vec<Need>> {
        let now = scene.now;
        let of_handlers = handlers.iter().map(|view| self.needs_of(view, scene, dead));
        let mut needs = answers(of_handlers.collect()).await?.concat();
        needs.extend(
            scene
                .workers
                .iter()
                .filter_map(|worker| overdue(worker, now)),
        );
        let actions = self.actions(None, ACTIONS).await?;
        needs.extend(actions.iter().filter_map(|action| interrupted(action, now)));
        needs.sort_by_key(|need| need.kind);
        Ok(needs)
    }

    async fn needs_of(
        &self,
        view: &HandlerView,
        scene: &Scene,
        dead: &[DeadGroup],
    ) -> Result<Vec<Need>> {
        let (now, mut needs) = (scene.now, Vec::new());
        needs.extend(self.dead(&view.queue, dead, now).await?);
        match view.state {
            HandlerState::NoWorker => needs.extend(self.no_worker(&view.queue, scene).await?),
            HandlerState::Failing => needs.push(failing(view, now)),
            HandlerState::Behind => needs.push(behind(view, now)),
            HandlerState::KeyHeld | HandlerState::Paused | HandlerState::Running => {}
        }
        needs.extend(view.held_keys.first().map(|held| held_up(view, held, now)));
        needs.extend(
            view.pauses
                .iter()
                .map(|pause| paused(&view.queue, pause, now)),
        );
        Ok(needs)
    }

    async fn dead(&self, queue: &Queue, all: &[DeadGroup], now: Timestamp) -> Result<Option<Need>> {
        let handler = &queue.handler;
        let own = all.iter().filter(|group| group.handler == *handler);
        let errors = self.errors_among(own.cloned().collect(), 0..2).await?;
        let Some(kind) = errors.kinds.first() else {
            return Ok(None);
        };
        let headline = format!(
            "{handler} gave up on {}",
            counted(queue.dead, "delivery", "deliveries")
        );
        let mut detail = match errors.total {
            Count::Exact(1) => format!("One error: “{}”.", kind.pattern),
            total => format!(
                "{total} kinds of errors; {} with “{}”.",
                kind.count, kind.pattern
            ),
        };
        if let Some(mark) = &kind.after_version {
            let after = rough_span(kind.first_at.since(mark.at));
            detail += &format!(" It began {after} after {} started.", mark.version);
        }
        let quiet = now.since(kind.last_at);
        if quiet >= LONG * MINUTE {
            detail += &format!(" None for {}: the cause may be gone.", rough_span(quiet));
        }
        let selection = DeadLetters::of(handler.clone()).error(kind.id).until(now);
        Ok(Some(Need {
            remedy: Some(Action::requeue(selection)),
            command: Command::new("dead").argument(handler).0,
            ..Need::new(NeedKind::Dead, handler, headline, detail)
        }))
    }

    async fn no_worker(&self, queue: &Queue, scene: &Scene) -> Result<Option<Need>> {
        let (store, handler) = (self.store()?, &queue.handler);
        let first = store
            .page(&Listing::Unfinished(handler.clone()), None, 1)
            .await?;
        let Some(first) = first.items.first() else {
            return Ok(None);
        };
        let event = EventSearch::Ids(std::slice::from_ref(first.id.event_id()));
        let event = store.events(event, 1).await?.items.pop();
        let headline = format!("No worker runs {handler}");
        let mut need = Need::new(
            NeedKind::NoWorker,
            handler,
            headline,
            waiting(queue, scene.now),
        );
        if let Some(to) = event.and_then(|event| successor(&scene.workers, handler, &event)) {
            need.detail += &format!(" Workers have {to} instead: was it renamed?");
            need = need.mended_by(Action::HandOver {
                from: handler.clone(),
                to,
            });
        } else {
            need.detail += " Start a worker that has it.";
        }
        Ok(Some(need))
    }
}

fn waiting(queue: &Queue, now: Timestamp) -> String {
    let count = counted(
        queue.waiting + queue.later,
        "delivery waits",
        "deliveries wait",
    );
    match waited(queue.oldest_due_at, now) {
        oldest if oldest.is_zero() => format!("{count}."),
        oldest => format!("{count}, the oldest {}.", rough_span(oldest)),
    }
}

fn failing(view: &HandlerView, now: Timestamp) -> Need {
    let (handler, recent) = (&view.queue.handler, &view.recent);
    let detail = format!(
        "{} failed in five minutes, {} succeeded. {} A pause saves their attempts.",
        number(recent.failed + recent.dead),
        number(recent.handled),
        waiting(&view.queue, now)
    );
    let target = crate::store::operate::PauseTarget {
        handler: handler.clone(),
        key: None,
    };
    Need {
        remedy: Some(Action::Pause(target)),
        ..Need::new(
            NeedKind::Failing,
            handler,
            format!("Most attempts of {handler} fail"),
            detail,
        )
    }
}

fn behind(view: &HandlerView, now: Timestamp) -> Need {
    let handler = &view.queue.handler;
    let detail = format!(
        "{} It handles {} a minute in {} of {} slots.",
        waiting(&view.queue, now),
        number(view.per_minute),
        view.running,
        view.slots
    );
    Need::new(
        NeedKind::Behind,
        handler,
        format!("{handler} falls behind"),
        detail,
    )
}

fn held_up(view: &HandlerView, held: &HeldKey, now: Timestamp) -> Need {
    let (handler, first) = (&view.queue.handler, &held.first);
    let headline = format!("Key {} is held up in {handler}", held.key);
    let detail = format!(
        "{} behind one that {}.",
        counted(held.behind, "event waits", "events wait"),
        failed_times(
            first.attempts,
            view.policy.as_ref().and_then(|policy| policy.attempts)
        )
    );
    let mut need = Need::new(NeedKind::HeldUp, handler, headline, detail).explained_by(&first.id);
    if first.due_at > now {
        need.detail += &format!(" It runs again in {}.", span(first.due_at.since(now)));
        need.remedy = Some(Action::RunNow {
            delivery: first.id.clone(),
        });
    }
    if view.held_keys.len() > 1 {
        need.detail += " Other keys are held up too.";
    }
    need
}

fn paused(queue: &Queue, pause: &Pause, now: Timestamp) -> Need {
    let handler = &queue.handler;
    let mut detail = format!("By {} at {}", pause.actor, time(pause.since, now));
    if !pause.reason.is_empty() {
        detail += &format!(": “{}”", pause.reason);
    }
    let (headline, detail) = match &pause.target.key {
        Some(key) => (
            format!("Key {key} is paused in {handler}"),
            format!("{detail}."),
        ),
        None => (
            format!("{handler} is paused"),
            format!("{detail}. {}", waiting(queue, now)),
        ),
    };
    Need::new(NeedKind::Paused, handler, headline, detail)
        .mended_by(Action::Resume(pause.target.clone()))
}

fn overdue(worker: &Worker, now: Timestamp) -> Option<Need> {
    let report = worker
        .report
        .as_ref()
        .filter(|_| worker.state == WorkerState::Alive)?;
    let LongRun { delivery, since } = report.long_runs.first()?;
    let (handler, ran) = (delivery.handler(), now.since(*since));
    let headline = format!("An attempt of {handler} has run for {}", rough_span(ran));
    let detail = format!(
        "It keeps a slot of {} and its key. Give the handler a timeout if it may hang.",
        worker.id
    );
    (ran >= LONG * MINUTE)
        .then(|| Need::new(NeedKind::Overdue, handler, headline, detail).explained_by(delivery))
}

fn interrupted(action: &ActionRecord, now: Timestamp) -> Option<Need> {
    (!action.is_finished && now.since(action.updated_at) >= MINUTE).then(|| Need {
        kind: NeedKind::Interrupted,
        handler: None,
        delivery: None,
        headline: format!(
            "Action {} of {} was interrupted",
            action.number, action.actor
        ),
        detail: format!("{}. Continue it, or abandon it.", action.outcome),
        remedy: None,
        command: Command::new("actions continue").argument(action.number).0,
    })
}
