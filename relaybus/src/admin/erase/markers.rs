//! The durable records of what erasures have left to do. A marker can outlive its cause, so a reader checks that.

use serde::{Deserialize, Serialize};

use crate::admin::handle::Admin;
use crate::error::Result;
use crate::event::OrderingKey;
use crate::store::operate::{Existing, Record};
use crate::store::{DeliveryId, StateKind, stable_hash};

/// A stored format, together with its key.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "camelCase")]
pub(super) enum Marker {
    /// The action with this number has begun.
    Unfinished { number: u64 },
    /// This delivery's handler wants to erase the key.
    Waiting { delivery: DeliveryId },
    /// This delivery's handler has erased the key, except for the delivery's own event.
    Erased { delivery: DeliveryId },
}

impl Marker {
    pub(super) fn delivery(&self) -> Option<&DeliveryId> {
        match self {
            Self::Unfinished { .. } => None,
            Self::Waiting { delivery } | Self::Erased { delivery } => Some(delivery),
        }
    }

    fn name(&self) -> String {
        match self {
            Self::Unfinished { number } => format!("action {number}"),
            Self::Waiting { delivery } | Self::Erased { delivery } => format!("{:016x}", stable_hash(&delivery.to_string())),
        }
    }
}

impl Admin {
    /// Erases the events of the erasers that have completed, and deletes the markers that are no longer needed.
    pub(crate) async fn finish_erasures(&self) -> Result {
        for (_, marker) in self.markers().await? {
            let is_over: bool = match &marker {
                Marker::Unfinished { number } => self.unfinished(*number).await?.is_none(),
                Marker::Waiting { delivery } => self.located(delivery).await?.is_none(),
                Marker::Erased { delivery } => self.erase_finished(std::slice::from_ref(delivery.event_id())).await?.1,
            };
            if is_over {
                self.unmark(&marker).await?;
            }
        }
        Ok(())
    }

    /// The key's unfinished erasures, oldest first.
    pub(in crate::admin) async fn unfinished_erasures(&self, key: &OrderingKey) -> Result<Vec<Record>> {
        let mut records: Vec<Record> = Vec::new();
        for marker in self.markers_of(key).await? {
            if let Marker::Unfinished { number } = marker {
                records.extend(self.unfinished(number).await?);
            }
        }
        records.sort_by_key(|record| record.number);
        Ok(records)
    }

    async fn unfinished(&self, number: u64) -> Result<Option<Record>> {
        let record: Option<Record> = self.store().records(number.checked_add(1), 1).await?.pop();
        Ok(record.filter(|record| record.number == number && !record.is_finished))
    }

    pub(super) async fn markers_of(&self, key: &OrderingKey) -> Result<Vec<Marker>> {
        let all = self.markers().await?.into_iter();
        Ok(all.filter_map(|(own, marker)| (own == *key).then_some(marker)).collect())
    }

    async fn markers(&self) -> Result<Vec<(OrderingKey, Marker)>> {
        let stored = self.store.state().read_state(StateKind::Erasure).await?;
        Ok(stored.iter().filter_map(|(_, body)| serde_json::from_str(body).ok()).collect())
    }

    pub(super) async fn mark(&self, key: &OrderingKey, marker: Marker) -> Result {
        let existing: Existing = match marker {
            // A handler that fails after its erasure runs again.
            Marker::Waiting { .. } => Existing::Keep,
            _ => Existing::Replace,
        };
        self.store.state().save(StateKind::Erasure, &marker.name(), &(key, &marker), existing).await
    }

    pub(super) async fn unmark_action(&self, number: u64) -> Result {
        self.unmark(&Marker::Unfinished { number }).await
    }

    async fn unmark(&self, marker: &Marker) -> Result {
        self.store.state().write_state(StateKind::Erasure, &marker.name(), None, Existing::Replace).await
    }
}
