//! Keys that are held up by a delivery that fails, and pauses.

use std::cmp::Reverse;

use serde::Serialize;

use super::handle::Admin;
use crate::error::Result;
use crate::event::OrderingKey;
use crate::handler_id::HandlerId;
use crate::store::operate::{Count, Delivery, Listing, Page, Pause};

/// Failing deliveries of a handler that an overview reads.
const COMPARED: usize = 100;
/// Those of them whose followers it counts.
const WORST: usize = 10;

/// A key whose first delivery has failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct HeldKey {
    /// The key.
    pub key: OrderingKey,
    /// The delivery that holds it; its id has the handler.
    pub first: Delivery,
    /// How many wait behind it.
    pub behind: Count,
}

impl Admin {
    /// A page of held keys, of one handler or of all. On each page the longest line is first.
    ///
    /// # Errors
    /// The store's.
    ///
    /// # Cancel safety
    /// Reads only.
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

    /// Some held keys of a handler: those that have failed most often, which are seldom the next due.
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

    /// Everything that is paused, by handler and key.
    ///
    /// # Errors
    /// The store's.
    ///
    /// # Cancel safety
    /// Reads only.
    pub async fn pauses(&self) -> Result<Vec<Pause>> {
        let mut pauses = self.store()?.pauses().await?;
        pauses.sort_by(|one, other| one.target.cmp(&other.target));
        Ok(pauses)
    }
}
