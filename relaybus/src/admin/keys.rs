//! Lists blocked ordering keys and pauses.

use std::cmp::Reverse;

use serde::Serialize;

use super::handle::Admin;
use crate::error::Result;
use crate::event::OrderingKey;
use crate::handler_id::HandlerId;
use crate::store::operate::{Count, Delivery, Listing, Page, Pause};

/// How many of a handler's failing deliveries an overview reads.
const COMPARED: usize = 100;
/// For how many of those deliveries the overview counts the deliveries waiting behind them.
const WORST: usize = 10;

/// A blocked ordering key. Its first delivery has failed, and later deliveries with the key must wait for the
/// retry (head-of-line blocking).
#[doc(alias("BlockedKey", "head_of_line_blocking"))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct HeldKey {
    /// The ordering key.
    pub key: OrderingKey,
    /// The failing delivery that blocks the key. The delivery's id also shows which handler is affected.
    pub first: Delivery,
    /// The number of later deliveries with this ordering key that are waiting for the failing delivery.
    pub behind: Count,
}

impl Admin {
    /// Returns a page of blocked ordering keys, for one handler or for all handlers. A key is blocked when its later
    /// deliveries must wait for a failed delivery to be retried. Within a page, the key with the most waiting
    /// deliveries comes first. `after` is the [`Page::next`] of the previous page.
    ///
    /// # Errors
    /// Returns the store's error if a query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    #[doc(alias("blocked_keys", "stuck"))]
    pub async fn held_keys(
        &self,
        handler: Option<&HandlerId>,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Page<HeldKey>> {
        let failing = self
            .across(handler, after, limit, Listing::Failing, |_| true)
            .await?;
        Ok(Page {
            items: self.held_by(failing.items).await?,
            next: failing.next,
        })
    }

    /// Returns the blocked keys of a handler that have failed most often. These are rarely the next ones due.
    pub(super) async fn worst_keys(&self, handler: &HandlerId) -> Result<Vec<HeldKey>> {
        let listing = Listing::Failing(handler.clone());
        let mut failing = self.store()?.page(&listing, None, COMPARED).await?.items;
        failing.sort_by_key(|first| (Reverse(first.attempts), first.stored_at));
        failing.truncate(WORST);
        self.held_by(failing).await
    }

    async fn held_by(&self, mut failing: Vec<Delivery>) -> Result<Vec<HeldKey>> {
        self.redact(&mut failing).await?;
        let mut items = Vec::new();
        for first in failing {
            if let Some(chain) = self.store()?.chain(&first).await?
                && chain.first.id == first.id
                && let Some(key) = first.key.clone()
            {
                items.push(HeldKey {
                    key,
                    first,
                    behind: chain.behind,
                });
            }
        }
        items.sort_by_key(|held| Reverse(held.behind.number()));
        Ok(items)
    }

    /// Returns the handlers and ordering keys that an operator has paused, sorted by handler and key.
    ///
    /// # Errors
    /// Returns the store's error if a query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    pub async fn pauses(&self) -> Result<Vec<Pause>> {
        let mut pauses = self.store()?.pauses().await?;
        pauses.sort_by(|one, other| one.target.cmp(&other.target));
        Ok(pauses)
    }
}
