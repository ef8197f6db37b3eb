//! Lists stored events within a byte budget.

use crate::engine::Engine;
use crate::error::Result;
use crate::store::operate::bodies::{BYTES_AT_ONCE, body_bytes, lacks_body, read_one};
use crate::store::{EventPage, EventQuery};

impl Engine {
    pub(super) async fn list_events(&self, query: &EventQuery) -> Result<EventPage> {
        let listed = self
            .store
            .admin()
            .list_events(&query.clone().limit(query.limit))
            .await?;
        let (mut events, mut bytes, mut last) = (Vec::new(), 0, None);
        for mut event in listed.events {
            if bytes > BYTES_AT_ONCE {
                return Ok(EventPage { events, next: last });
            }
            last = Some(event.id.clone());
            if lacks_body(&event) {
                let Some(whole) = read_one(self.store.admin(), &event.id).await? else {
                    continue;
                };
                event = whole.envelope;
            }
            bytes += body_bytes(&event);
            events.push(event);
        }
        Ok(EventPage { events, ..listed })
    }
}
