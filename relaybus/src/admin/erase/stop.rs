//! Stops a key whose work an erasure will delete: pauses it, and waits until no worker has claimed any of that work.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use super::{Run, WAIT};
use crate::admin::action::Action;
use crate::admin::handle::Admin;
use crate::clock::Timestamp;
use crate::error::{Error, Result};
use crate::event::{HandlerId, OrderingKey};
use crate::store::operate::{Change, Delivery, Listing, Page, Pause, PauseTarget, Session};
use crate::store::subscriptions::Subscription;
use crate::store::{DEFAULT_PAGE, DeliveryId};

/// How long the action waits for a worker that renews its lease, before it returns an error.
const MAX_WAIT: Duration = Duration::from_secs(30);
/// After an outage of the database, a live worker needs a moment to renew its expired lease.
const GRACE: Duration = Duration::from_secs(2);

/// The first unfinished deliveries of one handler for a key. There is at least one.
pub(super) struct Line {
    /// The claimed delivery or parked dead letter that the others wait for, or else the first of them.
    pub(super) head: Delivery,
    pub(super) page: Page<Delivery>,
}

impl Run<'_> {
    /// `outside` is a claimed delivery that is not in its key's order.
    pub(super) async fn stop_key(&mut self, outside: Option<&DeliveryId>) -> Result {
        let (admin, since) = (self.admin, self.admin.now().await?);
        // For each session: its first expiry, and when its lease was last seen to be valid.
        let mut seen: HashMap<String, (Timestamp, Timestamp)> = HashMap::new();
        loop {
            let mut lines: Vec<Line> = admin.lines_of(&self.scope.key).await?;
            lines.retain(|line| self.scope.has_work_in(&line.page));
            let mut heads: Vec<Delivery> = lines.into_iter().map(|line| line.head).collect();
            let mut handlers =
                BTreeSet::from_iter(heads.iter().map(|one| one.id.handler().clone()));
            if let Some(id) = outside {
                heads.extend(admin.located(id).await?);
            }
            let now: Timestamp = admin.now().await?;
            let sessions: Vec<Session> = admin.sessions_at(now).await?;
            let mut waits_for: Option<(DeliveryId, Timestamp)> = None;
            let mut ends: Vec<Change> = Vec::new();
            for head in heads {
                let Some(session) = sessions
                    .iter()
                    .find(|one| head.session.as_ref() == Some(&one.owner))
                else {
                    continue;
                };
                let (first, valid_at) =
                    (seen.entry(session.owner.clone())).or_insert((session.expires_at, now));
                if session.expires_at > now {
                    *valid_at = now;
                }
                if now.since(*valid_at) >= GRACE {
                    ends.push(Change::EndSession(session.owner.clone()));
                } else if now.since(since) >= MAX_WAIT && session.expires_at > first.after(WAIT) {
                    let (id, number) = (&head.id, self.record.number);
                    return Err(Error::configuration(format!(
                        "the erasure is unfinished and keeps the key paused, because a worker still runs `{id}`: when that attempt has ended, run `relaybus actions continue {number}`"
                    )));
                }
                waits_for = Some((head.id, since));
            }
            if waits_for.is_some() {
                // A timer or a delayed event can become due during the wait, for a handler that has no line yet.
                let mut all: Vec<Subscription> = admin.subscriptions().await?;
                all.retain(|one| self.scope.has_type(&one.event_type));
                handlers.extend(all.into_iter().map(|one| one.handler));
            }
            let mut changes: Vec<Change> = self.missing_pauses(&handlers, since).await?;
            changes.extend(ends);
            if waits_for.is_some() || !changes.is_empty() {
                self.save(changes, |_, erasure| {
                    erasure.waits_for.clone_from(&waits_for)
                })
                .await?;
            }
            if waits_for.is_none() {
                return Ok(());
            }
            admin.clock.sleep(WAIT).await;
        }
    }

    async fn missing_pauses(
        &self,
        handlers: &BTreeSet<HandlerId>,
        since: Timestamp,
    ) -> Result<Vec<Change>> {
        let pauses: Vec<Pause> = self.admin.pauses().await?;
        let pause = |handler: &HandlerId| Pause {
            target: PauseTarget::new(handler, Some(&self.scope.key)),
            since,
            actor: Pause::ERASURE.to_owned(),
            reason: format!("action {}", self.record.number),
        };
        let missing = handlers
            .iter()
            .map(pause)
            .filter(|new| pauses.iter().all(|old| old.target != new.target));
        Ok(missing.map(Change::Pause).collect())
    }
}

impl Admin {
    /// The key's line of each handler that has one. This uses indexes.
    pub(super) async fn lines_of(&self, key: &OrderingKey) -> Result<Vec<Line>> {
        let mut lines: Vec<Line> = Vec::new();
        for handler in self.handlers_with_deliveries().await? {
            let listing = Listing::Key(handler, key.clone());
            let page: Page<Delivery> = self.store().page(&listing, None, DEFAULT_PAGE).await?;
            if let Some(first) = page.items.first() {
                let chain = self.store().chain(first).await?;
                lines.extend(chain.map(|chain| Line {
                    head: chain.first,
                    page,
                }));
            }
        }
        Ok(lines)
    }

    /// The changes that end the pauses of an erasure. Only one with `discard` has any.
    pub(super) async fn ends_of_pauses(&self, action: &Action) -> Result<Vec<Change>> {
        let Action::EraseKey {
            key, discard: true, ..
        } = action
        else {
            return Ok(Vec::new());
        };
        let pauses = self.pauses().await?.into_iter();
        let own =
            pauses.filter(|pause| pause.is_of_erasure() && pause.target.key.as_ref() == Some(key));
        Ok(own.map(|pause| Change::EndPause(pause.target)).collect())
    }
}
