//! Subscriptions that are held or have left waiting events, and received events that lack their keys.

use std::time::Duration;

use super::rank::{Cause, Problem};
use crate::admin::action::{Action, Command};
use crate::admin::handle::Admin;
use crate::admin::handlers::HandlerView;
use crate::admin::words::{exactly, time};
use crate::clock::Timestamp;
use crate::engine::implicit_key;
use crate::error::Result;
use crate::event::HandlerId;
use crate::reports::HOUR;
use crate::store::MAX_PAGE;
use crate::store::operate::Listing;
use crate::store::subscription_details::{Left, Mark};
use crate::store::subscriptions::{Scan, Subscription};

/// A catch-up normally ends sooner.
const SLOW_CATCH_UP: Duration = Duration::from_secs(3);
/// From this many waiting deliveries on, the lack of parallelism matters.
const BACKLOG: u64 = 100;

impl Admin {
    pub(super) async fn subscription_problems(
        &self,
        handlers: &[HandlerView],
        now: Timestamp,
    ) -> Result<Vec<Problem>> {
        let mut problems: Vec<Problem> = Vec::new();
        let all: Vec<Subscription> = self.subscriptions().await?;
        if all.is_empty() && handlers.iter().all(|view| view.workers.is_empty()) {
            problems.extend(self.without_first_worker(now).await?);
        }
        for own in all.chunk_by(|one, other| one.handler == other.handler) {
            let handler: &HandlerId = &own[0].handler;
            let mut marks = own.iter().filter_map(|one| one.details.mark.as_ref());
            let slow = marks.find(|mark| now.since(mark.id.at) >= SLOW_CATCH_UP);
            let view = handlers.iter().find(|view| view.queue.handler == *handler);
            // Without a worker, the mark is only a consequence.
            let has_worker: bool = view.is_some_and(|view| !view.workers.is_empty());
            let slow = slow.filter(|mark| has_worker || mark.blocker.is_some());
            problems.extend(slow.map(|mark| catching_up(handler, mark)));
            problems.extend(self.left_events(own, now).await?);
            if view.is_some_and(|view| view.queue.waiting.number() >= BACKLOG) {
                problems.extend(self.lacking_keys(own).await?);
            }
        }
        Ok(problems)
    }

    /// Reports events that have waited for more than an hour in a store without subscriptions. They are the first of a scan.
    async fn without_first_worker(&self, now: Timestamp) -> Result<Option<Problem>> {
        let first = (self.subscription_store()).scan_events(Scan::All, None, MAX_PAGE);
        let waiting = (first.await?.items.into_iter()).filter(|one| {
            one.handlers.is_empty() && !one.is_erased && now.since(one.stored_at) > HOUR
        });
        Ok(waiting.min_by_key(|one| one.stored_at).map(|oldest| {
            let detail = format!(
                "No handler has subscribed, and an event of type {} has waited since {}. Start a worker. The default retention keeps the events until then.",
                oldest.event_type,
                time(oldest.stored_at, now)
            );
            let headline: String = "Events wait for their first worker".to_owned();
            Problem::new(Cause::WorkersDown, headline, detail, "subscriptions")
        }))
    }

    /// Reports the events that one handler has left, while it needs an answer or the newest of them is still stored.
    async fn left_events(&self, own: &[Subscription], now: Timestamp) -> Result<Option<Problem>> {
        let (mut types, mut all): (Vec<&str>, Vec<&Left>) = Default::default();
        for one in own {
            if let Some(left) = &one.details.left
                && let newest = std::slice::from_ref(&left.newest)
                && (left.needs_answer || !self.stored(newest, 1).await?.is_empty())
            {
                types.push(one.event_type.as_str());
                all.push(left);
            }
        }
        let Some(oldest_at) = all.iter().map(|left| left.oldest_at).min() else {
            return Ok(None);
        };
        let (handler, count) = (&own[0].handler, all.iter().map(|left| left.count).sum());
        let events: String = exactly(count, "event", "events");
        let take = Action::Backfill {
            handler: handler.clone(),
            since: Some(oldest_at),
        };
        let skip = Action::SkipBackfill {
            handler: handler.clone(),
        };
        let mut detail = format!(
            "{events} of type {} did not reach it, because it subscribed later. The oldest is from {}. To deliver its events from that time on, run `{}`. To skip them, run `{}`.",
            types.join(", "),
            time(oldest_at, now),
            take.command(),
            skip.command()
        );
        let (cause, headline) = if own.iter().any(Subscription::needs_answer) {
            detail += " It runs nothing until then.";
            if !handler.is_route() {
                detail += " In its code, `backfill = \"all\"`, a period or `backfill = \"none\"` is an answer too.";
            }
            (
                Cause::Held,
                format!("{handler} needs an answer about past events"),
            )
        } else {
            detail += " Skip them if it has handled them in another version.";
            (Cause::Missed, format!("{handler} has not taken {events}"))
        };
        let problem = Problem::of_handler(cause, handler, headline, detail).offering(take);
        Ok(Some(problem.with_command(Command::new("subscriptions"))))
    }

    async fn lacking_keys(&self, own: &[Subscription]) -> Result<Option<Problem>> {
        for one in own.iter().filter(|one| one.details.has_key) {
            let (handler, event_type) = (&one.handler, &one.event_type);
            let listing = Listing::Key(handler.clone(), implicit_key(event_type));
            if !self.first_of(listing, 1).await?.is_empty() {
                let headline = format!("{handler} runs events of type {event_type} one at a time");
                let detail = "Their messages had no key, and the receiving process lacked their Rust type. To run keys in parallel, link the handler into every process that receives them, or make the sender set a key.";
                let problem = Problem::of_handler(Cause::Behind, handler, headline, detail.into());
                return Ok(Some(problem));
            }
        }
        Ok(None)
    }
}

fn catching_up(handler: &HandlerId, mark: &Mark) -> Problem {
    let detail: String = match &mark.blocker {
        Some(blocker) => format!(
            "It runs nothing until {blocker} has ended, because that transaction may have published events for it."
        ),
        None => "It runs nothing until a worker has added the events that it is owed.".to_owned(),
    };
    Problem::of_handler(
        Cause::Held,
        handler,
        format!("{handler} is catching up"),
        detail,
    )
    .with_command(Command::new("subscriptions"))
}
