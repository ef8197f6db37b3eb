//! The connection that moves a group from the queue of an earlier release to its successor.
//!
//! When the old queue has no consumer, a member binds the successor, unbinds the old queue, and stores what that queue
//! holds. Only then does it subscribe to the successor. Every message is in at least one of the two queues, the old queue
//! has the earlier ones, and the inbox drops the overlap. The member holds a lock throughout, so that no other member
//! reads the old queue, or binds it again after a gap.
//!
//! **The broker reports a queue that is slow to respond as empty and unused.** The member therefore unbinds the old queue,
//! and leaves it, only after a count that shows a message or the member's own consumer.
//!
//! The old queue is read for as long as it exists, because its retry queues and its other bindings still fill it. That
//! has its own connection, so that a failure does not requeue the successor's messages.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use relaybus::{Error, Result};

use super::connection::{Link, close_channel};
use super::error::{cannot, is_missing};
use super::queue::find_queue;
use super::reader::Reader;
use super::reconnect::{Duty, Keeper};
use super::settle::Settler;
use super::status::Part;
use super::successor::Stage;
use crate::shared::background::{sleep, within};

const STANDBY: &str = "this member is on standby until the group's old queue has no consumer";
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long the reader waits for a message that it has counted, which may have expired or gone to another consumer.
const MAX_IDLE: Duration = Duration::from_secs(10);

pub(super) struct OldQueue {
    settler: Arc<Settler>,
    reader: Reader,
}

impl OldQueue {
    /// Connects if the group turns out to have an old queue, and works until it is deleted or the transport stops.
    pub(super) async fn tend(settler: Arc<Settler>) {
        let (successor, stopping) = (&settler.topology.successor, &settler.stopping);
        let moving = stopping.run_until_cancelled(successor.reached(Stage::Waiting));
        if moving.await.is_some() && successor.stage() != Stage::Finished {
            let (reader, settler) = (Reader::new(settler.clone()), settler.clone());
            let options = settler.options.clone();
            let keeper = Keeper::new(Arc::new(Self { settler, reader }), &options);
            keeper.keep(None, stopping.clone()).await;
        }
    }

    async fn watch(&self, link: &Link) -> lapin::Result<()> {
        let (successor, stopping) = (&self.settler.topology.successor, &self.settler.stopping);
        let (status, channel) = (&self.settler.status, link.channel().await?);
        while let Some(surveyed) = stopping
            .run_until_cancelled(successor.survey(&channel))
            .await
            && let Some(old) = surveyed?
        {
            let is_moved: bool = successor.stage() >= Stage::Moved;
            let is_waiting: bool = !is_moved && old.consumer_count() > 0;
            status.report(Part::OldQueue, is_waiting.then(|| STANDBY.to_owned()));
            if old.consumer_count() == 0 && (!is_moved || old.message_count() > 0) {
                self.take_over(link, is_moved).await?;
            }
            status.report(Part::Move, None);
            stopping.run_until_cancelled(sleep(CHECK_INTERVAL)).await;
        }
        Ok(())
    }

    /// Moves the group, unless another member has the lock. An error closes the connection, which releases the lock.
    async fn take_over(&self, link: &Link, is_moved: bool) -> lapin::Result<()> {
        let (successor, channel) = (&self.settler.topology.successor, link.channel().await?);
        if !successor.try_lock(&channel).await? {
            return Ok(());
        }
        if self.backlog(link).await?.is_some() {
            self.unbind(link, is_moved).await?;
            if self.empty(link).await? {
                successor.advance(Stage::Moved);
            }
        }
        successor.unlock(&channel).await
    }

    async fn unbind(&self, link: &Link, is_moved: bool) -> lapin::Result<()> {
        let (topology, channel) = (&self.settler.topology, link.channel().await?);
        match topology.bind(link, &channel).await {
            // A missing exchange has no bindings.
            Err(error) if is_missing(&error) => return Ok(()),
            bound => bound?,
        }
        if !is_moved {
            // Messages that were routed before the bind must reach the old queue before it is counted. The broker also
            // needs about a second until a new queue survives a crash.
            sleep(CHECK_INTERVAL).await;
        }
        topology.unbind_old_queue(&channel).await
    }

    /// Stores the messages that the old queue has now, and returns whether they are all stored. It does not wait for
    /// an empty queue, because another binding may keep filling it.
    async fn empty(&self, link: &Link) -> lapin::Result<bool> {
        let count: u32 = match self.backlog(link).await? {
            None => return Ok(false),
            Some(0) => return Ok(true),
            Some(count) => count,
        };
        let (old, mut channel) = (&self.settler.topology.queue, link.channel().await?);
        let consumer = self.reader.subscribe(link, &mut channel, old).await?;
        let read = (self.reader).read(link, &channel, consumer, count.into(), MAX_IDLE);
        read.await
    }

    /// Returns the length of the old queue, or `None` if it has a consumer or must be counted again.
    async fn backlog(&self, link: &Link) -> lapin::Result<Option<u32>> {
        let (old, mut channel) = (&self.settler.topology.queue, link.channel().await?);
        let counts = find_queue(&channel, old).await?;
        if counts.message_count() > 0 || counts.consumer_count() > 0 {
            return Ok((counts.consumer_count() == 0).then_some(counts.message_count()));
        }
        let mut consumer = self.reader.subscribe(link, &mut channel, old).await?;
        let counts = find_queue(&channel, old).await?;
        // The count omits the messages that are on their way to this consumer. Closing the channel requeues them.
        let is_empty: bool = (counts.message_count(), counts.consumer_count()) == (0, 1)
            && within(CHECK_INTERVAL, consumer.next()).await.is_none();
        close_channel(&channel).await;
        // A queue with a single active consumer counts only that one, which may have been another member.
        let counts = find_queue(&link.channel().await?, old).await?;
        let is_unused: bool = (counts.message_count(), counts.consumer_count()) == (0, 0);
        Ok((is_empty && is_unused).then_some(0))
    }
}

impl Duty for OldQueue {
    const ROLE: &'static str = "old queue";
    type Session = ();

    async fn prepare(&self, _link: &Arc<Link>) -> Result<()> {
        Ok(())
    }

    async fn serve(&self, link: &Link, (): ()) -> Result<()> {
        let watching = self.watch(link).await;
        let queue = &self.settler.topology.queue;
        watching.map_err(|error| cannot(&format!("empty the old queue `{queue}`"), &error))?;
        self.settler.status.report(Part::Move, None);
        self.settler.status.report(Part::OldQueue, None);
        link.close().await;
        Ok(())
    }

    fn went_down(&self, why: &Error) {
        let is_moved: bool = self.settler.topology.successor.stage() >= Stage::Moved;
        let part: Part = if is_moved { Part::OldQueue } else { Part::Move };
        self.settler.status.report(part, Some(why.to_string()));
    }
}
