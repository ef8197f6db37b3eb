//! Events that were stored without a delivery for a handler that takes their type.

use super::rank::{Cause, Problem};
use crate::admin::action::Action;
use crate::admin::handle::Admin;
use crate::admin::handlers::Scene;
use crate::error::Result;
use crate::event::EventId;
use crate::handler_id::HandlerId;
use crate::reports::MissedEvents;
use crate::store::operate::EventSearch;

impl Admin {
    /// Reports missed events for as long as a worker's example still has no delivery for the handler.
    pub(super) async fn missed(
        &self,
        handler: &HandlerId,
        scene: &Scene,
    ) -> Result<Option<Problem>> {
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
            .store()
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
                "Upgrade the workers and remove `durable_subscriptions(false)` from them, then "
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
            Problem::of_handler(Cause::Missed, handler, headline, detail).fixed_by(remedy),
        ))
    }
}
