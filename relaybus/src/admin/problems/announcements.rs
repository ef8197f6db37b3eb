//! Deaths that should have been announced long ago.

use super::rank::{Cause, Problem};
use crate::admin::handle::Admin;
use crate::admin::handlers::Scene;
use crate::admin::words::rough_span;
use crate::admin::workers::live_reports;
use crate::dead_lettered::DeadLettered;
use crate::error::Result;
use crate::event::Event;
use crate::reports::{HandlerReport, MINUTE, WorkerReport};
use crate::store::announced;
use crate::store::operate::Listing;

const DETAIL: &str = "Later deaths with its ordering key wait for it, and other keys do not. The log of a worker that takes \
    `DeadLettered` has the cause, such as a sealer that fails or an open transaction that holds the key. The worker keeps trying \
    until you requeue or discard the dead letter.";

impl Admin {
    pub(super) async fn unannounced(&self, scene: &Scene) -> Result<Vec<Problem>> {
        let reports: Vec<&WorkerReport> = live_reports(&scene.workers);
        let announces = |one: &HandlerReport| one.policy.events.contains(&DeadLettered::TYPE);
        if !reports
            .iter()
            .any(|one| one.handlers.values().any(announces))
        {
            return Ok(Vec::new());
        }
        let floor = announced::floor(self.store.state(), scene.now).await?;
        let oldest = self.first_of(Listing::Unannounced(floor), 1).await?;
        let problem = oldest.iter().find_map(|dead| {
            let wait = scene.now.since(dead.died_at?);
            let (id, span) = (&dead.id, rough_span(wait));
            let headline = format!("The dead letter {id} has not been announced for {span}");
            let problem = Problem::new(Cause::Unannounced, headline, DETAIL.to_owned(), "");
            (wait > MINUTE).then(|| problem.explained_by(id))
        });
        Ok(Vec::from_iter(problem))
    }
}
