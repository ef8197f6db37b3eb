//! Lets a handler erase the key of its own event. Its delivery is an *eraser*.
//!
//! **Invariant:** such an erasure pauses nothing, and neither counts nor deletes an eraser or work that can finish by itself.
//!
//! | Interleaving | Rule |
//! | --- | --- |
//! | Another handler has work on the key | The caller is postponed, before anything is scanned or recorded in the audit log. |
//! | A backfill may add work on the key | The same. |
//! | Two handlers erase the key | Each stores a marker before it is postponed, and does not wait for a marked delivery. |
//! | Deliveries behind the caller are claimed in its run | The caller is postponed once. If the store claims the same run again, one attempt fails, because a retry runs alone. |
//! | Another eraser covers fewer types | Each erasure marks every covered event that it leaves, whichever eraser has it. |
//! | The process dies after the caller's completion | The marker remains, and the next purge erases the caller's event. |

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::scope::Scope;
use super::stop::Line;
use crate::admin::handle::Admin;
use crate::dispatch::engine_of_handler;
use crate::engine::cause;
use crate::error::{Error, Result};
use crate::event::OrderingKey;
use crate::store::operate::{Delivery, Existing};
use crate::store::{DeliveryId, StateKind, stable_hash};

/// A caller is postponed by a quarter of its event's age, within these bounds.
const MIN_DELAY: Duration = Duration::from_millis(250);
const MAX_DELAY: Duration = Duration::from_secs(60);

/// The durable record of an eraser. This is a stored format.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Marker {
    key: OrderingKey,
    delivery: DeliveryId,
    /// Whether an erasure has covered the delivery's event, and has left it for later.
    has_erased: bool,
}

impl Admin {
    /// The deliveries with this key that the calling task handles. There are none if it handles another store's.
    pub(super) async fn own_deliveries(&self, key: &OrderingKey) -> Result<Vec<Delivery>> {
        let (ids, is_transactional): (Vec<DeliveryId>, bool) = cause::deliveries_with(key);
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        if is_transactional {
            return Err(Error::configuration(
                "a transactional handler cannot erase its own key, because the erasure would not see its transaction: erase from a separate handler without `transactional`",
            ));
        }
        let mut own: Vec<Delivery> = self.store().locate_deliveries(&ids).await?;
        own.retain(|one| ids.contains(&one.id));
        Ok(own)
    }

    /// Marks the caller as an eraser, and postpones it while other work on the key can finish.
    pub(super) async fn yield_to_other_handlers(&self, scope: &mut Scope) -> Result {
        for own in &scope.own {
            self.add_eraser(&scope.key, own, false).await?;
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
        if (scope.undelivered).is_backfilling(|name| scope.has_type(name)) {
            return Ok(true);
        }
        let markers = self.markers(&prefix_of(&scope.key)).await?;
        let markers = markers.into_iter().map(|(_, marker)| marker);
        scope.erasers.extend(
            markers
                .filter(|one| one.key == scope.key)
                .map(|one| one.delivery),
        );
        for Line { head, page } in self.lines_of(&scope.key).await? {
            let has_work: bool = scope.has_work_in(&page);
            let has_run: bool = head.session.is_some() && head.claims == 0;
            let is_in_run = |one: &Delivery| one.session.is_some() && !scope.is_eraser(one);
            if scope.discard
                && has_work
                && !has_run
                && scope.own.iter().any(|own| own.id == head.id)
                && page.items.iter().any(is_in_run)
            {
                return Err(Error::lifecycle(
                    "the erasure cannot delete the deliveries that were claimed with this one: the next attempt runs alone, and deletes them",
                ));
            }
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
                self.add_eraser(&scope.key, own, true).await?;
            }
            if let Some(engine) = engine_of_handler() {
                engine.finished_events.watch(&own.id);
            }
        }
        Ok(())
    }

    /// Erases the events of the erasers that have completed, and deletes their markers.
    pub(crate) async fn finish_erasures(&self) -> Result {
        for (name, marker) in self.markers("").await? {
            let is_over: bool = match marker.has_erased {
                true => {
                    self.erase_finished(std::slice::from_ref(marker.delivery.event_id()))
                        .await?
                        .1
                }
                false => self.located(&marker.delivery).await?.is_none(),
            };
            if is_over {
                let state = self.store.state();
                state.delete_state(StateKind::Erasure, &name).await?;
            }
        }
        Ok(())
    }

    async fn markers(&self, prefix: &str) -> Result<Vec<(String, Marker)>> {
        self.store.state().load(StateKind::Erasure, prefix).await
    }

    /// Each state has its own record, so that neither a retry nor a purge can undo `has_erased`.
    pub(super) async fn add_eraser(
        &self,
        key: &OrderingKey,
        own: &Delivery,
        has_erased: bool,
    ) -> Result {
        let delivery: u64 = stable_hash(&own.id.to_string());
        let name = format!("{}{delivery:016x} {has_erased}", prefix_of(key));
        let marker = Marker {
            key: key.clone(),
            delivery: own.id.clone(),
            has_erased,
        };
        self.store
            .state()
            .save(StateKind::Erasure, &name, &marker, Existing::Keep)
            .await
    }
}

/// The beginning of the names of a key's markers.
fn prefix_of(key: &OrderingKey) -> String {
    format!("{:016x} ", stable_hash(key.as_str()))
}
