//! Decides whether a group reads `<queue>` or its successor, `<queue>.ordered`.
//!
//! A queue's arguments cannot be changed, so a group whose queue has those of an earlier release gets a second queue.
//! `old_queue.rs` moves the group there. Every stage is derived from the broker's state, so a crash loses nothing.

use lapin::options::{ExchangeDeleteOptions, QueueDeclareOptions, QueueDeleteOptions};
use lapin::types::{FieldTable, ShortString};
use lapin::{Channel, ExchangeKind, Queue};
use relaybus::Result;
use tokio::sync::watch;

use super::connection::Link;
use super::error::{ACCESS_REFUSED, RESOURCE_LOCKED, is_missing, reply_code};
use super::exchange::Exchange;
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
    /// An exchange that only shows whether the successor exists. Nothing is sent to it.
    marker: Exchange,
    stage: watch::Sender<Stage>,
}

impl Successor {
    pub(super) fn of(old: &ShortString) -> Result<Self> {
        let successor: ShortString = name(&format!("{old}.ordered"))?;
        Ok(Self {
            old: old.clone(),
            lock: name(&format!("{successor}.lock"))?,
            marker: Exchange::new(successor.clone(), Some(ExchangeKind::Fanout)),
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
    ///
    /// lapin and the broker log the check for a missing queue as an error, which would alarm every group that never
    /// moved. Deleting the marker "if unused" is silent when it is missing, and fails while the successor is bound to it.
    pub(super) async fn exists(&self, link: &Link) -> lapin::Result<bool> {
        let channel: Channel = link.channel().await?;
        if delete_if_unused(&channel, &self.name).await.is_ok() {
            return Ok(false);
        }
        match find_queue(&link.channel().await?, &self.name).await {
            Err(error) if is_missing(&error) || reply_code(&error) == Some(ACCESS_REFUSED) => {
                Ok(false)
            }
            found => found.map(|_| true),
        }
    }

    /// Binds the successor to its marker. That checks all three permissions on their name. The lock's permission is
    /// checked too, while the earlier release still runs, by deleting an exchange that does not exist.
    pub(super) async fn mark(&self, link: &Link) -> lapin::Result<()> {
        let (channel, key) = (self.marker.channel(link).await?, ShortString::default());
        delete_if_unused(&channel, &self.lock).await?;
        match self.marker.bind(&channel, &self.name, &key).await {
            // Another member's `exists` deleted the marker before the bind. That member declares it again.
            Err(error) if is_missing(&error) => Ok(()),
            bound => bound,
        }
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

async fn delete_if_unused(channel: &Channel, exchange: &ShortString) -> lapin::Result<()> {
    let (if_unused, nowait) = (true, false);
    let options = ExchangeDeleteOptions { if_unused, nowait };
    channel.exchange_delete(exchange.clone(), options).await
}
