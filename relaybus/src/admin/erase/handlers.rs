//! Lets a handler erase the key of its own event. Its delivery is an *eraser*.
//!
//! **Invariant:** such an erasure pauses nothing, and neither counts nor deletes an eraser or work that can finish by itself.
//!
//! | Interleaving | Rule |
//! | --- | --- |
//! | Another handler has work on the key | The caller is postponed, before anything is scanned or recorded in the audit log. |
//! | Two handlers erase the key | Each stores a marker before it is postponed, and does not wait for a marked delivery. |
//! | Deliveries behind the caller are claimed in its run | The caller is postponed once, and then runs alone. |
//! | The process dies after the caller's completion | The marker remains, and the next purge erases the caller's event. |

use std::time::Duration;

use super::markers::Marker;
use super::scope::Scope;
use super::stop::Line;
use crate::admin::handle::Admin;
use crate::cause;
use crate::dispatch::engine_of_handler;
use crate::error::{Error, Result};
use crate::event::OrderingKey;
use crate::store::DeliveryId;
use crate::store::operate::Delivery;

/// A caller is postponed by a quarter of its event's age, within these bounds.
const MIN_DELAY: Duration = Duration::from_millis(250);
const MAX_DELAY: Duration = Duration::from_secs(60);

impl Admin {
    /// The deliveries with this key that the calling task handles. There are none if it handles another store's.
    pub(super) async fn own_deliveries(&self, key: &OrderingKey) -> Result<Vec<Delivery>> {
        let ids: Vec<DeliveryId> = cause::deliveries_with(key);
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let mut own: Vec<Delivery> = self.store().locate_deliveries(&ids).await?;
        own.retain(|one| ids.contains(&one.id));
        Ok(own)
    }

    /// Marks the caller as an eraser, and postpones it while other work on the key can finish.
    pub(super) async fn yield_to_other_handlers(&self, scope: &mut Scope) -> Result {
        for own in &scope.own {
            self.mark(&scope.key, Marker::Waiting { delivery: own.id.clone() }).await?;
        }
        if !self.must_yield(scope).await? {
            return Ok(());
        }
        let age: Duration = self.now().await?.since(scope.own[0].stored_at);
        Err(Error::postponed((age / 4).clamp(MIN_DELAY, MAX_DELAY)))
    }

    /// Whether a handler calls, and other work can finish. Adds the other erasers and the blocked handlers to `scope`.
    pub(super) async fn must_yield(&self, scope: &mut Scope) -> Result<bool> {
        if scope.own.is_empty() {
            return Ok(false);
        }
        let markers: Vec<Marker> = self.markers_of(&scope.key).await?;
        scope.erasers.extend(markers.iter().filter_map(Marker::delivery).cloned());
        for Line { head, page } in self.lines_of(&scope.key).await? {
            let has_work: bool = page.next.is_some() || page.items.iter().any(|one| scope.may_cover(one));
            let has_run: bool = head.session.is_some() && head.claims == 0;
            if head.is_parked || scope.is_eraser(&head) && !(has_run && has_work) {
                scope.blocked.insert(head.id.handler().clone());
            } else if has_work {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Arranges that the caller's events are erased after it completes.
    pub(super) async fn leave_own_events(&self, scope: &Scope) -> Result {
        for own in &scope.own {
            if scope.has_type(&own.event_type) {
                self.mark(&scope.key, Marker::Erased { delivery: own.id.clone() }).await?;
            }
            if let Some(engine) = engine_of_handler() {
                engine.finished_events.watch(own.id.event_id());
            }
        }
        Ok(())
    }
}
