//! Reads deliveries with their events for an export, a few payloads at a time.

use std::collections::VecDeque;

use super::deliveries::{Deliveries, WithEvent};
use super::filters::has_message;
use super::handle::Admin;
use crate::error::Result;
use crate::event::EventId;
use crate::store::operate::{Delivery, EventSearch, StoredEvent};

/// How many deliveries are listed at a time, without their payloads.
const PAGE: usize = 200;
/// The size that the payloads of one query should add up to.
const BYTES_AT_ONCE: usize = 2 << 20;
/// Sizes are known only after a query, so this limits the memory when large events follow small ones.
const MOST_AT_ONCE: usize = 32;

/// An export in progress, from [`Admin::export`].
#[derive(Debug)]
pub struct Export {
    admin: Admin,
    /// The query for the next page, or `None` after the last one.
    query: Option<Deliveries>,
    message: Option<String>,
    listed: VecDeque<Delivery>,
    at_once: usize,
}

impl Admin {
    /// Starts to read all deliveries that match `query`, together with their events. Nothing is read until you call
    /// [`Export::next_batch`].
    #[must_use]
    pub fn export(&self, query: Deliveries) -> Export {
        Export {
            admin: self.clone(),
            message: query.message.clone(),
            query: Some(query),
            listed: VecDeque::new(),
            at_once: 1,
        }
    }
}

impl Export {
    /// Returns the next few deliveries, or `None` at the end. A batch can be empty. It usually holds up to 2 MiB of
    /// payloads, and never more than 32 events.
    ///
    /// # Errors
    /// The same as for [`Admin::deliveries`].
    ///
    /// # Cancel safety
    /// If the future is dropped or fails, the next call reads the same batch again.
    pub async fn next_batch(&mut self) -> Result<Option<Vec<WithEvent>>> {
        let admin: &Admin = &self.admin;
        if self.listed.is_empty() {
            let Some(query) = &mut self.query else {
                return Ok(None);
            };
            let page = admin.unredacted(query, PAGE).await?;
            (self.listed, query.after) = (page.items.into(), page.next);
            self.query.take_if(|query| query.after.is_none());
        }
        let ids: Vec<EventId> = self
            .listed
            .iter()
            .take(self.at_once)
            .map(|one| one.id.event_id().clone())
            .collect();
        if ids.is_empty() {
            return Ok(Some(Vec::new()));
        }
        let events: Vec<StoredEvent> = admin
            .store()?
            .events(EventSearch::Ids(&ids), ids.len())
            .await?
            .items;
        let sizes = events.iter().map(|event| {
            event.envelope.payload.as_str().len() + event.envelope.headers.as_json().len()
        });
        self.at_once = (BYTES_AT_ONCE / sizes.max().unwrap_or(0).max(1)).clamp(1, MOST_AT_ONCE);
        let batch = self.listed.drain(..ids.len()).filter_map(|mut delivery| {
            let event = events
                .iter()
                .find(|event| event.envelope.id == *delivery.id.event_id());
            let secrets = event.map(|event| admin.redaction.secrets(&event.envelope));
            admin.redact_one(&mut delivery, secrets.as_ref());
            has_message(&delivery, self.message.as_deref()).then(|| WithEvent {
                delivery,
                event: event.map(|event| admin.view_of(event)),
            })
        });
        Ok(Some(batch.collect()))
    }
}
