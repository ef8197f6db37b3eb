//! Detects the problems that need an operator, and describes each one with a suggested fix.

use std::collections::BTreeMap;

use serde::Serialize;

use super::action::{Action, Command, DeadLetters};
use super::deliveries::waited;
use super::errors::pattern_in;
use super::filters::Retries;
use super::handle::{Admin, answers};
use super::handlers::{HandlerState, HandlerView, Scene};
use super::keys::HeldKey;
use super::records::ActionRecord;
use super::why::failed_times;
use super::words::{counted, number, rough_span, span, time};
use super::workers::{Worker, WorkerState, successor, unresponsive_owner};
use crate::clock::Timestamp;
use crate::error::Result;
use crate::event::EventId;
use crate::handler_id::HandlerId;
use crate::reports::{LongRun, MINUTE, MissedEvents};
use crate::store::DeliveryId;
use crate::store::operate::{
    Count, DatabaseProblem, DeadGroup, Delivery, EventSearch, Listing, Pause, Queue,
};

/// How many recent admin actions are searched for interrupted ones.
const MAX_ACTIONS_SEARCHED: usize = 50;
/// The number of minutes after which an error counts as no longer occurring, or an attempt as overdue.
const LONG: u32 = 5;
/// Fewer retries than this are normal for a handler whose attempts mostly succeed.
const MANY_RETRIES: u64 = 100;
/// How many of a handler's next deliveries are searched for an example of an error, or for evidence of a rename.
const SAMPLE: usize = 50;

/// A problem that needs an operator's attention, with a description and a suggested fix.
#[doc(alias("problem", "alert"))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Need {
    /// The type of problem.
    pub kind: NeedKind,
    /// The affected handler, if the problem concerns one.
    pub handler: Option<HandlerId>,
    /// The delivery that causes the problem, if there is one. Pass it to [`Admin::explain`] for more detail.
    pub delivery: Option<DeliveryId>,
    /// A one-line summary, such as `billing.invoice has 4,812 dead letters`.
    pub headline: String,
    /// A description of the problem for an operator, in full sentences.
    pub detail: String,
    /// An action that may fix the problem.
    pub remedy: Option<Action>,
    /// The CLI command that the operator should run next. The command applies the suggested fix. If the problem should
    /// be investigated first, the command shows more detail instead.
    pub command: String,
}

/// The type of problem that a [`Need`] describes. The variants are ordered from most to least severe, except for the
/// last four.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum NeedKind {
    /// Most of a handler's recent attempts failed.
    Failing,
    /// A handler has dead letters.
    Dead,
    /// Deliveries are waiting for a handler that no live worker runs.
    NoWorker,
    /// An ordering key is blocked: events are waiting behind a failing delivery with the same key.
    HeldUp,
    /// An attempt has been running for five minutes or more.
    Overdue,
    /// A handler is falling behind: a delivery has been due for more than five minutes.
    Behind,
    /// An admin action is unfinished and has made no progress for a minute.
    Interrupted,
    /// A handler or an ordering key is paused.
    Paused,
    /// Events of a handler's types were stored without a delivery for it, because a process without the handler
    /// published them. It is more severe than all the problems above.
    Missed,
    /// A worker reports that it cannot claim deliveries, or that one of its transports does not work, or the owner of a
    /// global limit has stopped responding. This is the most severe problem.
    Impaired,
    /// At least 100 deliveries of a handler wait for a retry, and some of those retries are more than a minute away.
    Retrying,
    /// The database needs attention. For example, something holds back PostgreSQL's vacuum, a transaction holds SQLite's
    /// write lock, or a reader keeps its write-ahead log above the limit.
    Database,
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

    /// A pause that belongs to a backfill ends by itself, so its problem shows the progress instead of a remedy.
    fn show_backfill(&mut self, action: &ActionRecord) {
        if let (Action::Backfill { handler, .. }, Some(Action::Resume(target))) =
            (&action.action, &self.remedy)
            && target.covers(handler, None)
        {
            self.headline = format!("{handler} is paused for a backfill");
            self.detail = format!("Action {}: {}.", action.number, action.outcome);
            (self.remedy, self.command) = (None, Command::new("actions").0);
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
        needs.extend(impaired(&scene.workers, now));
        match self.store()?.database_problems(now).await {
            Ok(problems) => needs.extend(problems.into_iter().map(database)),
            // A server can deny access to its statistics, which must not hide the other problems.
            Err(error) => tracing::debug!(%error, "could not check the database for problems"),
        }
        let actions = self.actions(None, MAX_ACTIONS_SEARCHED).await?;
        needs.extend(actions.iter().filter_map(|action| interrupted(action, now)));
        for action in actions.iter().filter(|action| !action.is_finished) {
            needs.iter_mut().for_each(|need| need.show_backfill(action));
            if let Action::Backfill { handler, .. } = &action.action {
                needs.retain(|need| {
                    need.kind != NeedKind::Missed || need.handler.as_ref() != Some(handler)
                });
            }
        }
        // The events that a renamed handler has missed went to its old id, so a backfill would repeat them.
        let renamed: Vec<HandlerId> = needs
            .iter()
            .filter_map(|need| match &need.remedy {
                Some(Action::HandOver { to, .. }) => Some(to.clone()),
                _ => None,
            })
            .collect();
        needs.retain(|need| {
            need.kind != NeedKind::Missed || !need.handler.iter().any(|id| renamed.contains(id))
        });
        needs.sort_by_key(|need| {
            (
                need.kind != NeedKind::Impaired,
                need.kind != NeedKind::Missed,
                need.kind,
            )
        });
        Ok(needs)
    }

    async fn needs_of(
        &self,
        view: &HandlerView,
        scene: &Scene,
        dead: &[DeadGroup],
    ) -> Result<Vec<Need>> {
        let (now, mut needs) = (scene.now, Vec::new());
        needs.extend(self.dead(view, dead, now).await?);
        needs.extend(self.missed(&view.queue.handler, scene).await?);
        needs.extend(stalled(view, scene));
        match view.state {
            HandlerState::NoWorker => needs.extend(self.no_worker(&view.queue, scene).await?),
            HandlerState::Failing if scene.is_failing_now(&view.queue.handler) => {
                needs.push(failing(view, now))
            }
            HandlerState::Retrying if view.retrying.number() < MANY_RETRIES => {}
            HandlerState::Failing | HandlerState::Retrying => {
                needs.push(self.retrying(view).await?)
            }
            HandlerState::Behind => needs.push(behind(view, now)),
            HandlerState::KeyHeld
            | HandlerState::Paused
            | HandlerState::RateLimited
            | HandlerState::Running => {}
        }
        // The problem about dead letters describes the parked keys.
        let retrying = view.held_keys.iter().find(|held| !held.first.is_parked);
        needs.extend(retrying.map(|held| held_up(view, held, now)));
        needs.extend(
            view.pauses
                .iter()
                .map(|pause| paused(&view.queue, pause, now)),
        );
        Ok(needs)
    }

    async fn retrying(&self, view: &HandlerView) -> Result<Need> {
        let handler: &HandlerId = &view.queue.handler;
        let (kind, headline) = match view.state {
            HandlerState::Failing => (
                NeedKind::Failing,
                format!("The latest attempts of {handler} failed"),
            ),
            _ => (
                NeedKind::Retrying,
                format!("{handler} has failed deliveries"),
            ),
        };
        let mut detail: String = retries(view);
        let mut sample: Vec<Delivery> = self
            .store()?
            .page(&Listing::Unfinished(handler.clone()), None, SAMPLE)
            .await?
            .items;
        sample.retain(|one| one.error.is_some() && one.attempts > 0);
        sample.truncate(1);
        self.redact(&mut sample).await?;
        detail.extend(
            sample
                .iter()
                .map(|one| format!(" One failed with “{}”.", pattern_in(one))),
        );
        detail += " Once the cause is fixed, you can run the retries early.";
        let remedy = Action::run_retries(Retries::of(handler.clone()));
        Ok(Need::new(kind, handler, headline, detail).mended_by(remedy))
    }

    async fn dead(
        &self,
        view: &HandlerView,
        all: &[DeadGroup],
        now: Timestamp,
    ) -> Result<Option<Need>> {
        let (queue, handler) = (&view.queue, &view.queue.handler);
        let own = all.iter().filter(|group| group.handler == *handler);
        let errors = self.errors_among(own.cloned().collect(), 0..2).await?;
        let Some(kind) = errors.kinds.first() else {
            return Ok(None);
        };
        let headline = format!(
            "{handler} has {}",
            counted(queue.dead, "dead letter", "dead letters")
        );
        let mut detail = match errors.total {
            Count::Exact(1) => format!("One error group: “{}”.", kind.pattern),
            total @ Count::Exact(_) => format!(
                "{total} error groups; {} failed with “{}”.",
                kind.count, kind.pattern
            ),
            total => format!(
                "{total} error groups, too many to find the largest; {} failed with “{}”.",
                kind.count, kind.pattern
            ),
        };
        if let Some(mark) = &kind.after_version {
            let after = rough_span(kind.first_at.since(mark.at));
            detail += &format!(
                " The first was dead-lettered {after} after version {} started.",
                mark.version
            );
        }
        let quiet = now.since(kind.last_at);
        if quiet >= LONG * MINUTE {
            detail += &format!(
                " The last was dead-lettered {} ago, so the cause may be fixed.",
                rough_span(quiet)
            );
        }
        detail.extend(parked(view));
        let selection = DeadLetters::of(handler.clone()).error(kind.id).until(now);
        Ok(Some(Need {
            remedy: Some(Action::requeue(selection)),
            command: Command::new("dead").argument(handler).0,
            ..Need::new(NeedKind::Dead, handler, headline, detail)
        }))
    }

    async fn no_worker(&self, queue: &Queue, scene: &Scene) -> Result<Option<Need>> {
        let (store, handler) = (self.store()?, &queue.handler);
        // A worker that cannot renew its session still runs, and its own problem names the cause.
        let is_impaired = |worker: &Worker| {
            !worker.problems(scene.now).is_empty() && worker.report_of(handler).is_some()
        };
        if scene.workers.iter().any(is_impaired) {
            return Ok(None);
        }
        // Only a delivery from before a rename reveals it, and later deliveries can be due earlier.
        let next = store
            .page(&Listing::Unfinished(handler.clone()), None, SAMPLE)
            .await?;
        let ids: Vec<EventId> = next
            .items
            .iter()
            .map(|one| one.id.event_id().clone())
            .collect();
        if ids.is_empty() {
            return Ok(None);
        }
        let events = store.events(EventSearch::Ids(&ids), ids.len()).await?.items;
        let headline = format!("No worker runs {handler}");
        let mut need = Need::new(
            NeedKind::NoWorker,
            handler,
            headline,
            waiting(queue, scene.now),
        );
        if let Some(to) = events
            .iter()
            .find_map(|event| successor(&scene.workers, handler, event))
        {
            need.detail += &format!(" Workers run {to} instead: was the handler renamed?");
            need = need.mended_by(Action::HandOver {
                from: handler.clone(),
                to,
            });
        } else {
            need.detail += " Start a worker that registers this handler.";
            let subscriptions = self.subscriptions_of(handler, None).await?;
            if let Some(seen_at) = subscriptions.iter().map(|one| one.seen_at).max() {
                need.detail += &format!(
                    " It was last seen at {}, and its subscription keeps adding deliveries. \
                     If the handler was removed, unsubscribe it; `--discard` also deletes its deliveries.",
                    time(seen_at, scene.now)
                );
                need = need.mended_by(Action::Unsubscribe {
                    handler: handler.clone(),
                    event_type: None,
                    discard: false,
                });
            }
        }
        Ok(Some(need))
    }

    /// Reports missed events for as long as a worker's example still has no delivery for the handler.
    async fn missed(&self, handler: &HandlerId, scene: &Scene) -> Result<Option<Need>> {
        let reports = scene
            .workers
            .iter()
            .filter_map(|worker| worker.report_of(handler));
        let missed: Vec<&MissedEvents> = reports
            .filter_map(|report| report.missed.as_ref())
            .collect();
        let Some(since) = missed.iter().map(|one| one.since).min() else {
            return Ok(None);
        };
        let ids: Vec<EventId> = missed.iter().map(|one| one.example.clone()).collect();
        let events = self
            .store()?
            .events(EventSearch::Ids(&ids), ids.len())
            .await?;
        let Some(example) = events
            .items
            .iter()
            .find(|event| !event.handlers.contains(handler))
        else {
            return Ok(None);
        };
        let (example, headline) = (&example.envelope, format!("{handler} has missed events"));
        // The event may have come from a broker.
        if handler.is_route()
            && !self
                .publishing_sources()
                .await?
                .iter()
                .any(|source| **source == *example.source)
        {
            return Ok(None);
        }
        let mut detail = format!(
            "A process without this handler stored events of type {}, such as {} from {}. ",
            example.event_type, example.id, example.source
        );
        let subscriptions = self
            .subscriptions_of(handler, Some(&example.event_type))
            .await?;
        detail += match subscriptions.is_empty() {
            true => {
                "Enable `durable_subscriptions` on the workers and upgrade every publisher, then "
            }
            false => "The handler is subscribed now, so ",
        };
        detail += "run a backfill, with an earlier `--since` if this began earlier. \
                   Skip it if the handler does not need past events, or has handled them under an earlier id or type.";
        let remedy = Action::Backfill {
            handler: handler.clone(),
            since: Some(since),
        };
        Ok(Some(
            Need::new(NeedKind::Missed, handler, headline, detail).mended_by(remedy),
        ))
    }
}

/// One problem for each text that workers report, because the replicas of a service usually share a cause.
fn impaired(workers: &[Worker], now: Timestamp) -> Vec<Need> {
    let mut by_text: BTreeMap<&String, Vec<&str>> = BTreeMap::new();
    for worker in workers {
        for problem in worker.problems(now) {
            by_text.entry(problem).or_default().push(&worker.id);
        }
    }
    let need = |(problem, ids): (&String, Vec<&str>)| Need {
        kind: NeedKind::Impaired,
        handler: None,
        delivery: None,
        headline: match ids.len() {
            1 => format!("Worker {} cannot do its work", ids[0]),
            count => format!(
                "Worker {} and {} more cannot do their work",
                ids[0],
                count - 1
            ),
        },
        detail: problem.clone(),
        remedy: None,
        command: Command::new("workers").0,
    };
    by_text.into_iter().map(need).collect()
}

fn stalled(view: &HandlerView, scene: &Scene) -> Option<Need> {
    let handler = &view.queue.handler;
    let limits = view.policy.as_ref()?.global_limits()?;
    let (owner, session) = unresponsive_owner(&scene.workers, handler, scene.now)?;
    let headline = format!("The owner of {handler} has stopped responding");
    let detail = format!(
        "Worker {} enforces the handler's global limit ({limits}), and has not renewed its lease, which lasts until {}. \
         No other worker runs the handler before a takeover. If the worker has died, end its session.",
        owner.id,
        time(session.expires_at, scene.now)
    );
    let session = session.owner.clone();
    Some(
        Need::new(NeedKind::Impaired, handler, headline, detail)
            .mended_by(Action::EndSession { session }),
    )
}

fn database(problem: DatabaseProblem) -> Need {
    Need {
        kind: NeedKind::Database,
        handler: None,
        delivery: None,
        headline: problem.headline,
        detail: problem.detail,
        remedy: None,
        command: Command::new("status").0,
    }
}

fn parked(view: &HandlerView) -> Option<String> {
    let mut parked = view.held_keys.iter().filter(|held| held.first.is_parked);
    let held = parked.next()?;
    let mut text = format!(
        " Key {} is parked: {} until you requeue or discard {}.",
        held.key,
        counted(held.behind, "event is waiting", "events are waiting"),
        held.first.id
    );
    if parked.next().is_some() {
        text += " Other keys are parked too: `relaybus keys` lists them.";
    }
    Some(text)
}

fn waiting(queue: &Queue, now: Timestamp) -> String {
    let count = counted(
        queue.waiting + queue.later,
        "delivery is waiting",
        "deliveries are waiting",
    );
    match waited(queue.oldest_due_at, now) {
        oldest if oldest.is_zero() => format!("{count}."),
        oldest => format!("{count}, the oldest for {}.", rough_span(oldest)),
    }
}

fn retries(view: &HandlerView) -> String {
    format!(
        "{} for a retry.",
        counted(
            view.retrying,
            "delivery is waiting",
            "deliveries are waiting"
        )
    )
}

fn failing(view: &HandlerView, now: Timestamp) -> Need {
    let (handler, recent) = (&view.queue.handler, &view.recent);
    let detail = format!(
        "In the last five minutes, {} attempts failed and {} succeeded. {} \
         While the cause lasts, pause the handler so that deliveries do not use up their attempts. \
         Once it is fixed, `{}` runs the retries early.",
        number(recent.failed + recent.dead),
        number(recent.handled),
        if view.retrying.is_zero() {
            waiting(&view.queue, now)
        } else {
            retries(view)
        },
        Action::run_retries(Retries::of(handler.clone())).command()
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
            format!("Most attempts of {handler} are failing"),
            detail,
        )
    }
}

fn behind(view: &HandlerView, now: Timestamp) -> Need {
    let handler = &view.queue.handler;
    let mut detail: String = format!(
        "{} The handler completes {} deliveries per minute and is running {} at once, out of a concurrency limit of {}.",
        waiting(&view.queue, now),
        number(view.per_minute),
        view.running,
        view.slots
    );
    if let Some(limits) = view
        .policy
        .as_ref()
        .and_then(|policy| policy.global_limits())
    {
        detail +=
            &format!(" More workers will not help, because it has a global limit ({limits}).");
    }
    Need::new(
        NeedKind::Behind,
        handler,
        format!("{handler} is falling behind"),
        detail,
    )
}

fn held_up(view: &HandlerView, held: &HeldKey, now: Timestamp) -> Need {
    let (handler, first) = (&view.queue.handler, &held.first);
    let headline = format!("Key {} is blocked in {handler}", held.key);
    let detail = format!(
        "{} behind a delivery that {}.",
        counted(held.behind, "event is waiting", "events are waiting"),
        failed_times(
            first.attempts,
            view.policy.as_ref().and_then(|policy| policy.attempts)
        )
    );
    let mut need = Need::new(NeedKind::HeldUp, handler, headline, detail).explained_by(&first.id);
    if first.due_at > now {
        need.detail += &format!(" The next retry is in {}.", span(first.due_at.since(now)));
        need.remedy = Some(Action::RunNow {
            delivery: first.id.clone(),
        });
    }
    if view.held_keys.len() > 1 {
        need.detail += " Other keys are blocked too.";
    }
    need
}

fn paused(queue: &Queue, pause: &Pause, now: Timestamp) -> Need {
    let handler = &queue.handler;
    let mut detail = format!("Paused by {} at {}", pause.actor, time(pause.since, now));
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
    let headline = format!(
        "An attempt of {handler} has been running for {}",
        rough_span(ran)
    );
    let detail = format!(
        "The attempt counts toward the concurrency limit of worker {} and blocks its ordering key. Set a timeout if the handler can hang.",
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
            "Action {} by {} was interrupted",
            action.number, action.actor
        ),
        detail: format!("{}. Continue or abandon the action.", action.outcome),
        remedy: None,
        command: Command::new("actions continue").argument(action.number).0,
    })
}
