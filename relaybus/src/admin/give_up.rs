//! Decides whether the dead letters of a `give-up` park their keys, as they would if their attempts had failed.

use super::handle::Admin;
use super::workers::{Worker, WorkerState};
use crate::attempt::is_implicit_key;
use crate::dead_lettered::DeadLettered;
use crate::error::{Error, ErrorInfo, Result};
use crate::event::{Event, HandlerId};
use crate::reports::HandlerPolicy;
use crate::store::MAX_PAGE;
use crate::store::operate::{Change, Delivery};

/// What is known about one handler's `on_dead`.
pub(super) enum Parking {
    Chosen(bool),
    /// The policies of the live workers, or else of the last worker. If there are none, the default applies.
    Reported(Vec<HandlerPolicy>),
}

impl Admin {
    pub(super) async fn parking(&self, handler: &HandlerId, release: bool) -> Result<Parking> {
        let own =
            (self.engine.upgrade()).and_then(|own| Some(own.handlers.by_id.get(handler)?.parks()));
        if release || own == Some(false) {
            return Ok(Parking::Chosen(false));
        }
        let policy = |worker: &Worker| Some(worker.report_of(handler)?.policy.clone());
        let mut workers: Vec<Worker> = self.workers().await?;
        let live = workers.iter().filter(|one| one.state == WorkerState::Alive);
        let mut policies: Vec<HandlerPolicy> = live.filter_map(policy).collect();
        if policies.is_empty() && own.is_none() {
            workers.extend(self.ended_workers(MAX_PAGE).await?);
            policies.extend(workers.iter().find_map(policy));
        }
        Ok(match own {
            Some(parks) if policies.is_empty() => Parking::Chosen(parks),
            _ => Parking::Reported(policies),
        })
    }
}

impl Parking {
    pub(super) fn parks(&self, delivery: &Delivery) -> bool {
        let (id, event_type) = (delivery.id.event_id(), &delivery.event_type);
        let parks = |policy: &HandlerPolicy| {
            policy.parks && (policy.is_route || policy.events.contains(event_type))
        };
        let key = delivery.key.as_ref();
        key.is_some_and(|key| !is_implicit_key(key, id, event_type))
            && match self {
                Self::Chosen(parks) => *parks,
                Self::Reported(all) if all.is_empty() => *event_type != DeadLettered::TYPE,
                Self::Reported(all) => all.iter().any(parks),
            }
    }

    /// The delivery keeps its last error, so that it joins the matching error group.
    pub(super) fn give_up(&self, delivery: Box<Delivery>) -> Change {
        let untried = || ErrorInfo::of(&Error::non_retryable(Delivery::GIVEN_UP));
        let error: String = delivery.error.clone().unwrap_or_else(untried).to_json();
        let parks: bool = self.parks(&delivery);
        Change::GiveUp(delivery, error, parks)
    }
}
