//! Planted faults in queues, rate limits and payload erasure.

use relaybus::Result;
use relaybus::clock::Timestamp;
use relaybus::event::Priority;
use relaybus::store::operate::{Change, Step};
use relaybus::store::queues::{QueueClaim, QueueId};
use relaybus::store::{EraseRequest, EventStore, Settlement, Turn};
use relaybus_testing::store_suite::kit::{again, at, failure};

use super::fault::Fault;
use super::store::Mutant;

impl Mutant {
    pub(crate) fn spoiled_queues(&self, claim: &QueueClaim) -> QueueClaim {
        let mut claim = claim.clone();
        match self.fault {
            Fault::IgnoresPriorities => claim.reads.reverse(),
            Fault::LosesTheDefaultQueue => {
                claim.reads.retain(|read| read.queue != QueueId::default())
            }
            Fault::SkipsNoTenant => claim.skipped_tenants.clear(),
            _ => {}
        }
        claim
    }

    pub(crate) fn spoil_searches(&self, turn: &mut Turn) {
        for found in turn
            .found
            .iter_mut()
            .filter(|_| self.is(Fault::HidesLowQueues))
        {
            found.retain(|entry| entry.queue.priority() != Priority::Low);
        }
    }

    pub(crate) fn spoil_rate_limit(&self, settlement: &mut Settlement, now: Timestamp) {
        match self.fault {
            Fault::DropsRateLimits => settlement.rate_limit = None,
            Fault::CountsRateLimits if settlement.rate_limit.is_some() => {
                settlement.verdict = again(now)
            }
            _ => {}
        }
    }

    pub(crate) async fn erase_spoiled(&self, request: &EraseRequest<'_>) -> Result<u64> {
        for id in request
            .events
            .iter()
            .filter(|_| self.is(Fault::ErasesThePending))
        {
            // The in-memory store does not erase the payload of an event with pending deliveries, so
            // dead-letter them first.
            for delivery in self
                .inner
                .parts()
                .admin
                .locate(id)
                .await?
                .into_iter()
                .flat_map(|found| found.deliveries)
            {
                let step = Step {
                    plan: format!("{} {}", delivery.id, delivery.claims),
                    steps_before: 0,
                    body: String::new(),
                    changes: vec![(Change::GiveUp(Box::new(delivery), failure(), false), at(1))],
                    is_last: true,
                    now: at(1),
                };
                self.inner.parts().admin.step(&step).await?;
            }
        }
        self.inner.parts().retention.erase_payloads(request).await
    }
}
