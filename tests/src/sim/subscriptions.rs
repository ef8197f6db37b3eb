//! Durable subscriptions in the simulated store. The steps of a backfill fail like other calls, and the model learns
//! of the deliveries that they add.

use relaybus::clock::Timestamp;
use relaybus::store::operate::{Answer, Page, Record, Step};
use relaybus::store::subscriptions::{
    EventSummary, Subscription, SubscriptionChange, SubscriptionStore,
};
use relaybus::store::{DeliveryPage, DeliveryQuery, DeliveryStatus, EventStore, MAX_PAGE};

use super::model::Name;
use super::store::SimStore;

impl SubscriptionStore for SimStore {
    fn version(&self) -> Answer<'_, i64> {
        self.inner.version()
    }

    fn subscriptions(&self) -> Answer<'_, Vec<Subscription>> {
        self.inner.subscriptions()
    }

    fn add_subscriptions<'a>(&'a self, subscriptions: &'a [Subscription]) -> Answer<'a, ()> {
        Box::pin(self.call("subscribe", self.inner.add_subscriptions(subscriptions)))
    }

    fn confirm_subscriptions<'a>(&'a self, subscriptions: &'a [Subscription]) -> Answer<'a, ()> {
        self.inner.confirm_subscriptions(subscriptions)
    }

    fn remove_subscriptions<'a>(&'a self, subscriptions: &'a [Subscription]) -> Answer<'a, ()> {
        self.inner.remove_subscriptions(subscriptions)
    }

    fn advance_version(&self) -> Answer<'_, ()> {
        Box::pin(self.call("advance version", self.inner.advance_version()))
    }

    /// Asks the processes for their open transactions, because the in-memory store would list those of a crashed
    /// process forever.
    fn open_transactions(&self) -> Answer<'_, Vec<String>> {
        let processes = self.process.world.processes().into_iter();
        let open: Vec<String> = processes
            .flat_map(|process| process.open_transactions())
            .collect();
        Box::pin(std::future::ready(Ok(open)))
    }

    fn scan_events<'a>(
        &'a self,
        since: Option<Timestamp>,
        after: Option<&'a str>,
        limit: usize,
    ) -> Answer<'a, Page<EventSummary>> {
        // Small pages let faults and crashes interrupt a backfill.
        self.inner.scan_events(since, after, limit.min(16))
    }

    fn recent_events(&self, since: Timestamp, limit: usize) -> Answer<'_, Vec<EventSummary>> {
        self.inner.recent_events(since, limit)
    }

    fn apply_change<'a>(
        &'a self,
        step: &'a Step,
        change: &'a SubscriptionChange,
    ) -> Answer<'a, Record> {
        Box::pin(self.call("backfill", async move {
            let record: Record = self.inner.apply_change(step, change).await?;
            let SubscriptionChange::Deliver(handler, _) = change else {
                return Ok(record);
            };
            let pending: DeliveryQuery = DeliveryQuery::all().status(DeliveryStatus::Pending);
            let query: DeliveryQuery = pending.handler(handler.clone()).limit(MAX_PAGE);
            let page: DeliveryPage = self.inner.list_deliveries(&query, step.now).await?;
            for delivery in page.deliveries {
                let name: Name = (handler.to_string(), delivery.id.event_id().to_string());
                if self.process.world.model(|model| model.backfilled(&name)) {
                    self.process.say(format_args!("BACKFILLS {}", delivery.id));
                }
            }
            Ok(record)
        }))
    }
}
