//! Pages through a selection of dead letters, to count it for a plan or to change it.

use std::time::Duration;

use super::action::DeadLetters;
use super::handle::Admin;
use crate::clock::Timestamp;
use crate::error::Result;
use crate::store::DeliveryId;
use crate::store::operate::{Counting, Delivery, Listing, Page};

/// Rows that one transaction of an action changes.
pub(crate) const BATCH: usize = 500;

impl Admin {
    /// The dead letters of all handlers that a purge deletes because they have reached this age.
    pub(super) async fn count_purged(&self, age: Option<Duration>, now: Timestamp) -> Result<u64> {
        let Some(age) = age else { return Ok(0) };
        let (until, mut count) = (now.before(age).max(Timestamp::EPOCH), 0);
        for handler in self.handlers_with_deliveries().await? {
            let parked = Listing::Parked(handler.clone());
            let parks = !self.first_of(parked, 1).await?.is_empty();
            let selection = DeadLetters::of(handler).until(until);
            count += if parks {
                self.count_where(&selection, |letter| !letter.is_parked)
                    .await?
            } else {
                self.count_selected(&selection).await?
            };
        }
        Ok(count)
    }

    /// The next dead letters of a selection, those of each key in its order.
    pub(super) async fn selected(
        &self,
        selection: &DeadLetters,
        after: Option<&str>,
    ) -> Result<Page<Delivery>> {
        let mut page = if let Some(event) = &selection.event {
            let id = DeliveryId::new(selection.handler.clone(), event.clone());
            Page {
                items: self.located(&id).await?.into_iter().collect(),
                next: None,
            }
        } else {
            self.store()
                .page(&Listing::DeadInOrder(selection.range()), after, BATCH)
                .await?
        };
        page.items
            .retain(|delivery| selection.has_apart_from_message(delivery));
        self.keep_with_message(&mut page.items, selection.message.as_deref())
            .await?;
        Ok(page)
    }

    pub(super) async fn count_selected(&self, selection: &DeadLetters) -> Result<u64> {
        if selection.is_its_range() {
            return Ok(self
                .store()
                .count_dead(&selection.range(), Counting::Exact)
                .await?
                .number());
        }
        self.count_where(selection, |_| true).await
    }

    async fn count_where(
        &self,
        selection: &DeadLetters,
        counts: fn(&Delivery) -> bool,
    ) -> Result<u64> {
        let (mut count, mut after) = (0, None);
        loop {
            let page = self.selected(selection, after.as_deref()).await?;
            count += page.items.into_iter().filter(counts).count() as u64;
            after = page.next;
            if after.is_none() {
                return Ok(count);
            }
        }
    }
}
