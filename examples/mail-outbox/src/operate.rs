//! The operations that change the queue: `retry`, `resume` and the expiry of keys.

use std::time::Duration;

use relaybus::admin::{Action, Actor, Admin, EventView, PauseTarget};
use relaybus::clock::Timestamp;
use relaybus::event::EventId;
use relaybus::store::Requeued;

use crate::Result;
use crate::audit::{Entry, Kind};
use crate::inspect::{Pause, no_such_job};
use crate::job::{HANDLER, JobRef};
use crate::keys::Key;
use crate::outbox::Outbox;

impl Outbox {
    /// Gives a failed job all its attempts again. A job whose mail may have been sent needs `force`.
    ///
    /// # Errors
    /// Fails if the job has not failed, has lost its data or needs `force`, or with the database's error.
    pub async fn retry(&self, id: &str, force: bool) -> Result {
        let not_failed = || format!("job `{id}` has not failed: `get` shows its state");
        let event: EventView = self
            .explain(id)
            .await?
            .event
            .ok_or_else(|| no_such_job(id))?;
        // The key is read before the state. In the other order, a concurrent `retry` could restart the job in
        // between, and this call would release the reservation of a running attempt.
        let job = JobRef::new(id, event.occurred_at);
        let key: Option<Key> = self.tables().key(&job).await?;
        let reservation: Option<Key> = key.filter(|key| key.receipt.is_none());
        let explanation = self.explain(id).await?;
        let delivery = explanation
            .delivery
            .filter(|delivery| delivery.died_at.is_some())
            .ok_or_else(not_failed)?;
        if event.headers.contains_key("relaybus-erased") {
            return Err(format!(
                "the data of job `{id}` was erased: enqueue the mail with a new key"
            )
            .into());
        }
        if reservation.is_some() && !force {
            return Err(format!(
                "the mail of job `{id}` may have been sent: check the provider's log, and add `--force` to send it again"
            )
            .into());
        }
        let entry = Entry {
            claim: delivery.claims,
            ..Entry::new(
                explanation.read_at,
                Kind::Retried,
                &job,
                &event.correlation_id,
            )
        };
        self.bus()
            .transaction(async |tx| -> Result {
                if let Some(key) = &reservation {
                    self.tables().release(tx, key).await?;
                }
                self.tables().append(tx, &entry).await
            })
            .await?;
        match self.bus().requeue(&[delivery.id]).await?[..] {
            [Requeued::Requeued] => Ok(()),
            _ => Err(not_failed().into()),
        }
    }

    /// Ends all pauses of the queue and of its tenants, and returns them.
    ///
    /// # Errors
    /// Returns the database's error.
    pub async fn resume(&self) -> Result<Vec<Pause>> {
        let pauses: Vec<Pause> = self.pauses().await?;
        if !pauses.is_empty() {
            let admin: Admin = self.bus().admin();
            let target = PauseTarget {
                handler: HANDLER,
                key: None,
            };
            let plan = admin.plan(Action::Resume(target)).await?;
            admin
                .act(plan, &Actor::new("mail-outbox"), "resume")
                .await?;
        }
        Ok(pauses)
    }

    /// Deletes the keys that are older than `retention` and whose jobs have expired. Returns their number.
    ///
    /// Age alone is not enough. If all workers were stopped for longer than the retention, an interrupted job would
    /// find its key gone and be sent again.
    ///
    /// # Errors
    /// Returns the database's error.
    pub async fn expire_keys(&self, retention: Duration) -> Result<usize> {
        let admin: Admin = self.bus().admin();
        let before: Timestamp = admin.now().await?.before(retention);
        let (mut after, mut deleted): (Timestamp, usize) = (Timestamp::EPOCH, 0);
        loop {
            let mut keys: Vec<Key> = self.tables().keys_with_deadline(after, before).await?;
            let Some(last) = keys.last() else {
                return Ok(deleted);
            };
            after = last.deadline;
            let ids: Vec<EventId> = keys
                .iter()
                .map(|key| EventId::new(&key.job.id))
                .collect::<relaybus::Result<_>>()?;
            for event in admin.events(&ids).await? {
                let stored = JobRef::new(event.id.as_str(), event.occurred_at);
                keys.retain(|key| key.job != stored);
            }
            self.bus()
                .transaction(async |tx| self.tables().delete_keys(tx, &keys).await)
                .await?;
            deleted += keys.len();
        }
    }
}
