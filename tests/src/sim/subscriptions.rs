//! Durable subscriptions in the simulated store. The steps of a catch-up or backfill fail like other calls, and the model learns
//! of the deliveries that they add.

use relaybus::store::operate::{Answer, Change, Page, Record, Step};
use relaybus::store::subscriptions::{Decide, EventSummary, Scan, Subscription, SubscriptionStore};
use relaybus::store::{DeliveryPage, DeliveryQuery, DeliveryStatus, EventStore, MAX_PAGE};

use super::model::Name;
use super::store::Link;

impl SubscriptionStore for Link {
    fn version(&self) -> Answer<'_, i64> {
        self.inner.parts().subscriptions.version()
    }

    fn subscriptions(&self) -> Answer<'_, Vec<Subscription>> {
        self.inner.parts().subscriptions.subscriptions()
    }

    fn change_subscriptions<'a>(&'a self, decide: Decide<'a>) -> Answer<'a, ()> {
        let store = &self.inner.parts().subscriptions;
        Box::pin(self.send("subscribe", store.change_subscriptions(decide)))
    }

    fn renew_subscriptions<'a>(&'a self, subscriptions: &'a [Subscription]) -> Answer<'a, ()> {
        self.inner
            .parts()
            .subscriptions
            .renew_subscriptions(subscriptions)
    }

    fn remove_subscriptions<'a>(&'a self, subscriptions: &'a [Subscription]) -> Answer<'a, ()> {
        self.inner
            .parts()
            .subscriptions
            .remove_subscriptions(subscriptions)
    }

    fn advance_version(&self) -> Answer<'_, ()> {
        Box::pin(self.send(
            "advance version",
            self.inner.parts().subscriptions.advance_version(),
        ))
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
        scan: Scan<'a>,
        after: Option<&'a str>,
        limit: usize,
    ) -> Answer<'a, Page<EventSummary>> {
        // Small pages let faults and crashes interrupt a backfill.
        self.inner
            .parts()
            .subscriptions
            .scan_events(scan, after, limit.min(16))
    }
}

impl Link {
    pub(super) async fn backfill(&self, step: &Step) -> relaybus::Result<Record> {
        let admin = &self.inner.parts().admin;
        let record: Record = admin.step(step).await?;
        for (change, _) in &step.changes {
            let Change::Deliver(handler, _) = change else {
                continue;
            };
            let pending: DeliveryQuery = DeliveryQuery::all().status(DeliveryStatus::Pending);
            let query: DeliveryQuery = pending.handler(handler.clone()).limit(MAX_PAGE);
            let page: DeliveryPage = admin.list_deliveries(&query, step.now).await?;
            for delivery in page.deliveries {
                let name: Name = (handler.to_string(), delivery.id.event_id().to_string());
                if self.process.world.model(|model| model.backfilled(&name)) {
                    self.process.say(format_args!("BACKFILLS {}", delivery.id));
                }
            }
        }
        Ok(record)
    }
}
