//! Failures inside a handler: many failing attempts, a backlog of retries, dead letters, and the keys that they block.

use std::time::Duration;

use super::backlog::{are_waiting, waiting};
use super::crashes::{error_code, has_crashed_workers};
use super::rank::{Cause, Problem};
use crate::admin::action::{Action, Command, DeadLetters};
use crate::admin::deliveries::Deliveries;
use crate::admin::errors::pattern_in;
use crate::admin::filters::Retries;
use crate::admin::handle::Admin;
use crate::admin::handlers::{HandlerState, HandlerView, Scene};
use crate::admin::keys::HeldKey;
use crate::admin::why::failed_times;
use crate::admin::words::{counted, number, rough_span, span};
use crate::clock::Timestamp;
use crate::error::Result;
use crate::event::HandlerId;
use crate::reports::MINUTE;
use crate::store::DeliveryStatus;
use crate::store::operate::{Count, DeadGroup, Delivery, Listing, PauseTarget};

/// After this time without a new dead letter, its error counts as no longer occurring.
const QUIET: Duration = MINUTE.saturating_mul(5);
/// Fewer retries than this are normal for a handler whose attempts mostly succeed.
const MANY_RETRIES: u64 = 100;
/// A delivery that has failed this often is a problem by itself. With the default policy, that takes under nine minutes.
const MANY_FAILURES: u32 = 10;
/// How many of a handler's next deliveries are searched for an example of an error.
const SAMPLE: usize = 200;

impl Admin {
    pub(super) async fn failures(
        &self,
        view: &HandlerView,
        scene: &Scene,
        dead: &[DeadGroup],
    ) -> Result<Vec<Problem>> {
        let mut problems: Vec<Problem> = Vec::from_iter(self.dead(view, dead, scene.now).await?);
        match view.state {
            HandlerState::Failing if scene.is_failing_now(&view.queue.handler) => {
                problems.push(self.failing(view, scene.now).await?)
            }
            HandlerState::Failing => problems.push(self.retrying(view).await?),
            HandlerState::Retrying if view.retrying.number() >= MANY_RETRIES => {
                problems.push(self.retrying(view).await?)
            }
            HandlerState::Paused | HandlerState::NoWorker => {}
            _ => problems.extend(self.keeps_failing(view).await?),
        }
        // The problem about dead letters describes the parked keys.
        let retrying = view
            .held_keys
            .iter()
            .find(|held| !held.first.is_parked && view.state != HandlerState::Paused);
        if let Some(held) = retrying {
            problems.push(Self::key_blocked(view, held, scene.now));
        }
        Ok(problems)
    }

    /// A sentence that quotes the latest error among the handler's next deliveries, after a space. Empty if none has failed.
    pub(super) async fn example_error(&self, handler: &HandlerId) -> Result<String> {
        let dead = Listing::Dead(DeadLetters::of(handler.clone()).range());
        for listing in [
            Listing::Unfinished(handler.clone()),
            Listing::Failing(handler.clone()),
            dead,
        ] {
            let sample: Vec<Delivery> = self.first_of(listing, SAMPLE).await?;
            let failed = sample
                .into_iter()
                .filter(|one| one.attempts > 0 && one.error.is_some());
            if let Some(mut latest) =
                failed.max_by_key(|one| one.failures.last().map(|failure| failure.at))
            {
                self.redact(std::slice::from_mut(&mut latest)).await?;
                return Ok(format!(" One failed with “{}”.", pattern_in(&latest)));
            }
        }
        Ok(String::new())
    }

    async fn failing(&self, view: &HandlerView, now: Timestamp) -> Result<Problem> {
        let (handler, recent) = (&view.queue.handler, &view.recent);
        // Without retries, the failures have become dead letters.
        let has_dead: bool = recent.dead > 0 && !view.queue.dead.is_zero();
        let (backlog, query) = match (view.retrying.is_zero(), has_dead) {
            (false, _) => (retries(view), retries_query()),
            (true, true) => (waiting(&view.queue, now), dead_query()),
            (true, false) => (waiting(&view.queue, now), Deliveries::default()),
        };
        let (fix, effect) = match query.status {
            Some(DeliveryStatus::Dead) => (
                Action::requeue(DeadLetters::of(handler.clone())),
                "runs the dead letters again",
            ),
            _ => (
                Action::run_retries(Retries::of(handler.clone())),
                "runs the retries early",
            ),
        };
        let detail: String = format!(
            "In the last five minutes, {} attempts failed and {} succeeded.{} {backlog} \
             While the cause lasts, pause the handler so that deliveries do not use up their attempts. \
             Once it is fixed, `{}` {effect}.",
            number(recent.failed + recent.dead),
            number(recent.handled),
            self.example_error(handler).await?,
            fix.command()
        );
        let headline: String = format!("Most attempts of {handler} are failing");
        let target = PauseTarget::new(handler, None);
        Ok(
            Problem::of_handler(Cause::Failing, handler, headline, detail)
                .counting(query)
                .offering(Action::Pause(target)),
        )
    }

    async fn retrying(&self, view: &HandlerView) -> Result<Problem> {
        let handler: &HandlerId = &view.queue.handler;
        let (cause, headline) = match view.state {
            HandlerState::Failing => (
                Cause::Failing,
                format!("The latest attempts of {handler} failed"),
            ),
            _ => (Cause::Retrying, format!("{handler} has failed deliveries")),
        };
        let detail: String = format!(
            "{}{} Once the cause is fixed, you can run the retries early.",
            retries(view),
            self.example_error(handler).await?
        );
        let remedy = Action::run_retries(Retries::of(handler.clone()));
        let problem = Problem::of_handler(cause, handler, headline, detail);
        Ok(problem.counting(retries_query()).fixed_by(remedy))
    }

    /// The delivery that has failed most often, if it may do so for a day without blocking another.
    async fn keeps_failing(&self, view: &HandlerView) -> Result<Option<Problem>> {
        if view.retrying.is_zero() {
            return Ok(None);
        }
        let handler = &view.queue.handler;
        let query = Deliveries {
            handler: Some(handler.clone()),
            ..retries_query()
        };
        let sample = self.unredacted(&query, SAMPLE).await?.items.into_iter();
        let is_shown = |one: &Delivery| view.held_keys.iter().any(|held| held.first.id == one.id);
        let failing = sample
            .filter(|one| one.attempts >= MANY_FAILURES && one.error.is_some() && !is_shown(one));
        let Some(mut worst) = failing.max_by_key(|one| one.attempts) else {
            return Ok(None);
        };
        self.redact(std::slice::from_mut(&mut worst)).await?;
        let limit = view.policy.as_ref().and_then(|policy| policy.attempts);
        let headline = format!("A delivery of {handler} keeps failing");
        let detail = format!(
            "{} {}, most recently with “{}”. {}",
            worst.id,
            failed_times(worst.attempts, limit),
            pattern_in(&worst),
            retries(view)
        );
        let problem = Problem::of_handler(Cause::Retrying, handler, headline, detail)
            .counting(query)
            .explained_by(&worst.id);
        Ok(Some(
            problem.offering(Action::RunNow { delivery: worst.id }),
        ))
    }

    async fn dead(
        &self,
        view: &HandlerView,
        all: &[DeadGroup],
        now: Timestamp,
    ) -> Result<Option<Problem>> {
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
        if quiet >= QUIET {
            detail += &format!(
                " The last was dead-lettered {} ago, so the cause may be fixed.",
                rough_span(quiet)
            );
        }
        detail.extend(parked(view));
        if has_crashed_workers(&kind.newest) {
            detail += " Workers crashed while they ran it, and a requeue can crash another: fix the handler first.";
        }
        for letter in errors.kinds.iter().map(|kind| &kind.newest) {
            detail.extend(self.unwanted_type(letter).await?);
        }
        let selection = DeadLetters::of(handler.clone()).error(kind.id).until(now);
        let problem = Problem::of_handler(Cause::Dead, handler, headline, detail)
            .counting(dead_query())
            .with_command(Command::new("dead").argument(handler));
        Ok(Some(problem.offering(Action::requeue(selection))))
    }

    fn key_blocked(view: &HandlerView, held: &HeldKey, now: Timestamp) -> Problem {
        let (handler, first) = (&view.queue.handler, &held.first);
        let behind: String = counted(held.behind, "event is waiting", "events are waiting");
        let wait: String = span(first.due_at.since(now));
        let mut detail: String = format!("{behind} behind a delivery that ");
        if first.attempts == 0 {
            detail +=
                &format!("is due in {wait}, because it was postponed or its requeue was spread.");
        } else {
            let limit = view.policy.as_ref().and_then(|policy| policy.attempts);
            detail += &format!("{}.", failed_times(first.attempts, limit));
            if first.error.is_some() {
                detail += &format!(" It failed with “{}”.", pattern_in(first));
            }
            if first.due_at > now {
                detail += &format!(" The next retry is in {wait}.");
            }
        }
        if view.held_keys.len() > 1 {
            detail += " Other keys are blocked too.";
        }
        let headline: String = format!("Key {} is blocked in {handler}", held.key);
        let query = Deliveries {
            key: Some(held.key.clone()),
            ..Deliveries::default()
        };
        let problem = Problem::of_handler(Cause::KeyBlocked, handler, headline, detail)
            .counting(query)
            .explained_by(&first.id);
        let delivery = first.id.clone();
        match first.due_at > now {
            true => problem.offering(Action::RunNow { delivery }),
            false => problem,
        }
    }

    /// A sentence that suggests unsubscribing the dead letter's type, if its handler is subscribed to it and has rejected it.
    async fn unwanted_type(&self, letter: &Delivery) -> Result<Option<String>> {
        let (handler, event_type) = (letter.id.handler(), &letter.event_type);
        if error_code(letter) != Some("RELAYBUS_EVENT_TYPE_MISMATCH")
            || self
                .subscriptions_of(handler, Some(event_type))
                .await?
                .is_empty()
        {
            return Ok(None);
        }
        let unsubscribe = Action::Unsubscribe {
            handler: handler.clone(),
            event_type: Some(event_type.clone()),
            discard: true,
        };
        Ok(Some(format!(
            " The handler is subscribed to {event_type}, but does not take it. Only if that is permanent, run `{}`, which deletes those deliveries.",
            unsubscribe.command()
        )))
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

fn retries(view: &HandlerView) -> String {
    format!("{} for a retry.", are_waiting(view.retrying))
}

fn retries_query() -> Deliveries {
    Deliveries {
        retrying: true,
        ..Deliveries::default()
    }
}

fn dead_query() -> Deliveries {
    Deliveries {
        status: Some(DeliveryStatus::Dead),
        ..Deliveries::default()
    }
}
