//! Erases the payloads of finished events.

use std::sync::Arc;

use super::state::{State, Status};
use crate::event::{EventId, Headers, RawPayload};
use crate::store::operate::Page;
use crate::store::{ERASED_HEADERS, ERASED_PAYLOAD, EraseRequest, is_erased};

/// The number of events that one page looks at.
const PAGE: usize = 2_000;

impl State {
    pub(super) fn erase_payloads(&mut self, request: &EraseRequest<'_>) -> u64 {
        let needs_payload = |status: Status| match status {
            Status::Pending | Status::Processing { .. } => true,
            Status::Dead { is_parked, .. } => is_parked || request.keeps_dead,
            Status::Completed { .. } => false,
        };
        let mut erased = 0;
        for id in request.events {
            let Some(row) = self.ids.get(id).and_then(|at| self.events.get_mut(at)) else {
                continue;
            };
            if row.event.headers.as_json() != ERASED_HEADERS
                && !row.deliveries.iter().any(|one| needs_payload(one.status))
            {
                let event = Arc::make_mut(&mut row.event);
                event.payload = RawPayload::stored(ERASED_PAYLOAD);
                event.headers = Headers::stored(ERASED_HEADERS.to_owned());
                erased += 1;
            }
            if request.clears_errors && is_erased(&row.event) {
                for delivery in &mut row.deliveries {
                    (delivery.last_error, delivery.failures) = Default::default();
                }
            }
        }
        erased
    }

    pub(super) fn unerased_events(&self, after: Option<&str>) -> Page<EventId> {
        let from: i64 = after.and_then(|text| text.parse().ok()).unwrap_or(0);
        let mut rows = self.events.range(from..);
        let delivered = rows
            .by_ref()
            .take(PAGE)
            .filter(|(_, row)| !row.handlers.is_empty());
        let events = delivered.map(|(_, row)| &row.event);
        let unerased = events.filter(|event| event.headers.as_json() != ERASED_HEADERS);
        let items = unerased.map(|event| event.id.clone()).collect();
        let next = rows.next().map(|(position, _)| position.to_string());
        Page { items, next }
    }
}
