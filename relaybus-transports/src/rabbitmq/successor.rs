//! Decides whether a group reads `<queue>` or its successor, `<queue>.ordered`.
//!
//! A queue's arguments cannot be changed, so a group whose queue has those of an earlier release gets a second queue.
//! `old_queue.rs` moves the group there. Every stage is derived from the broker's state, so a crash loses nothing.

use lapin::options::{QueueDeclareOptions, QueueDeleteOptions};
use lapin::types::{FieldTable, ShortString};
use lapin::{Channel, Queue};
use relaybus::Result;
use tokio::sync::watch;

use super::connection::Link;
use super::error::{ACCESS_REFUSED, RESOURCE_LOCKED, is_missing, reply_code};
use super::message::text;
use super::queue::{find_queue, name};

/// How far this process has seen the group's move advance. It never goes back.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Unknown,
    /// The group reads `<queue>`, and has no successor.
    InPlace,
    /// Another member reads the old queue. Binding the successor now would fill it with duplicates for as long as a
    /// member of an earlier release runs.
    Waiting,
    /// The successor is bound, but its messages must wait for those in the old queue.
    Emptying,
    Moved,
    /// The old queue has been deleted.
    Finished,
}

pub(super) struct Successor {
    old: ShortString,
    pub(super) name: ShortString,
    /// The exclusive queue that a member holds while it reads, binds or unbinds the old queue.
    lock: ShortString,
    stage: watch::Sender<Stage>,
}

impl Successor {
    pub(super) fn of(old: &ShortString) -> Result<Self> {
        let successor: ShortString = name(&format!("{old}.ordered"))?;
        Ok(Self {
            old: old.clone(),
            lock: name(&format!("{successor}.lock"))?,
            name: successor,
            stage: watch::Sender::new(Stage::Unknown),
        })
    }

    pub(super) fn stage(&self) -> Stage {
        *self.stage.borrow()
    }

    pub(super) fn advance(&self, to: Stage) {
        self.stage.send_modify(|stage| *stage = to.max(*stage));
    }

    pub(super) async fn reached(&self, stage: Stage) {
        let mut stages = self.stage.subscribe();
        // This cannot fail, because `self` has the sender.
        let _ = stages.wait_for(|current| *current >= stage).await;
    }

    /// Whether the successor exists, which it can even after an operator has deleted the old queue.
    pub(super) async fn exists(&self, link: &Link) -> lapin::Result<bool> {
        match find_queue(&link.channel().await?, &self.name).await {
            Err(error) if is_missing(&error) || reply_code(&error) == Some(ACCESS_REFUSED) => {
                Ok(false)
            }
            found => found.map(|_| true),
        }
    }

    /// Fails if the user lacks a permission that the move needs, so that it fails while the earlier release still runs.
    pub(super) async fn check_permissions(&self, link: &Link) -> lapin::Result<()> {
        let (channel, name) = (link.channel().await?, || self.name.clone());
        // Removing a binding that does not exist needs `write` and `read` on these names, and changes nothing.
        let unbinding =
            channel.queue_unbind(name(), name(), self.lock.clone(), FieldTable::default());
        unbinding.await?;
        if self.try_lock(&channel).await? {
            self.unlock(&channel).await?;
        }
        Ok(())
    }

    /// Takes the lock for the channel's connection. If another connection has it, the broker closes `channel`.
    pub(super) async fn try_lock(&self, channel: &Channel) -> lapin::Result<bool> {
        let (lock, mut arguments) = (self.lock.clone(), FieldTable::default());
        arguments.insert("x-queue-type".into(), text("classic"));
        let locking = channel.queue_declare(lock, QueueDeclareOptions::exclusive(), arguments);
        match locking.await {
            Err(error) if reply_code(&error) == Some(RESOURCE_LOCKED) => Ok(false),
            locked => locked.map(|_| true),
        }
    }

    pub(super) async fn unlock(&self, channel: &Channel) -> lapin::Result<()> {
        let unlocking = channel.queue_delete(self.lock.clone(), QueueDeleteOptions::default());
        unlocking.await.map(drop)
    }

    /// Advances the stage, and returns the old queue's counts. If that queue is missing, the broker closes `channel`.
    pub(super) async fn survey(&self, channel: &Channel) -> lapin::Result<Option<Queue>> {
        // A member subscribes to the successor only after the old queue has been emptied.
        let is_moved: bool = self.stage() >= Stage::Moved
            || find_queue(channel, &self.name).await?.consumer_count() > 0;
        let old: Option<Queue> = match find_queue(channel, &self.old).await {
            Err(error) if is_missing(&error) => None,
            found => Some(found?),
        };
        self.advance(match &old {
            None => Stage::Finished,
            Some(_) if is_moved => Stage::Moved,
            Some(old) if old.consumer_count() == 0 => Stage::Emptying,
            Some(_) => Stage::Waiting,
        });
        Ok(old)
    }
}
