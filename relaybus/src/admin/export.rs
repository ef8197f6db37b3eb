//! Reads deliveries with their events for an export, a few payloads at a time.

use std::collections::VecDeque;

use super::deliveries::{Deliveries, WithEvent, event_ids};
use super::filters::has_message;
use super::handle::Admin;
use crate::error::Result;
use crate::event::EventId;
use crate::store::operate::bodies::{BYTES_AT_ONCE, body_bytes, with_body};
use crate::store::operate::{Delivery, StoredEvent};

/// How many deliveries are listed at a time, without their payloads.
const PAGE: usize = 200;
/// How many events are asked for at a time.
const BATCH: usize = 32;

/// An export in progress, from [`Admin::export`].
#[derive(Debug)]
pub struct Export {
    admin: Admin,
    /// The query for the next page, or `None` after the last one.
    query: Option<Deliveries>,
    message: Option<String>,
    listed: VecDeque<Delivery>,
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
        }
    }
}

impl Export {
    /// Returns the next few deliveries, or `None` at the end. A batch can be empty. It ends after 32 events, or
    /// with the event that takes its payloads to 2 MiB.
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
        let ids: Vec<EventId> = event_ids(self.listed.iter().take(BATCH));
        let events: Vec<StoredEvent> = admin.stored(&ids, ids.len()).await?;
        let (mut batch, mut taken, mut bytes) = (Vec::new(), 0, 0);
        while taken < ids.len() && bytes < BYTES_AT_ONCE {
            let event = match events.iter().find(|event| event.envelope.id == ids[taken]) {
                Some(event) => with_body(admin.store(), event.clone()).await?,
                None => None,
            };
            let mut delivery: Delivery = self.listed[taken].clone();
            let secrets = event
                .as_ref()
                .map(|event| admin.redaction.secrets(&event.envelope));
            admin.redact_one(&mut delivery, secrets.as_ref());
            taken += 1;
            bytes += event
                .as_ref()
                .map_or(0, |event| body_bytes(&event.envelope));
            if has_message(&delivery, self.message.as_deref()) {
                let event = event.map(|event| admin.view_of(&event));
                batch.push(WithEvent { delivery, event });
            }
        }
        self.listed.drain(..taken);
        Ok(Some(batch))
    }
}
