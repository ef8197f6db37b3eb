//! Finds acknowledged messages that the inbox lacks, and stores them again in order.
//!
//! A consumer that is ahead of the record proves nothing: another member, or release 0.11.0, may have stored the
//! messages long ago. The only evidence of a loss is a missing event that retention cannot have deleted.

use relaybus::__private::{Escaped, InboxMemory, Presence};
use relaybus::Result;
use relaybus::clock::Timestamp;

use super::error::closed;
use super::position::Record;
use super::reader::Reader;

/// The number of sequence numbers that a search examines first. Each further step doubles it.
const FIRST_WINDOW: u64 = 32;

impl Reader {
    /// Searches backwards from `undone`, and then from `passed`, up to which the consumer delivers nothing again.
    /// Returns the sequence number from which it has stored the messages, if the inbox lacked any.
    pub(super) async fn rewind(
        &self,
        memory: &dyn InboxMemory,
        record: Option<&Record>,
        undone: Option<u64>,
        passed: u64,
    ) -> Result<Option<u64>> {
        for end in undone.into_iter().chain([passed]) {
            let Some(start) = self.find_gap(memory, record, end.min(passed)).await? else {
                continue;
            };
            tracing::warn!(
                stream = %Escaped(&self.consumer.stream),
                subject = %Escaped(&self.consumer.subject),
                from = start,
                to = passed,
                "the NATS consumer has passed messages that the inbox lacks, as after a restore of the database or of the stream: reading them from the stream"
            );
            let mut next = start;
            while next <= passed {
                let batch = self.read_batch(&mut next, passed, 0).await?;
                self.store(&batch, 0).await?;
                self.check_open()?;
            }
            return Ok(Some(start));
        }
        Ok(None)
    }

    /// Returns the start of the messages that the inbox lacks just before `end`.
    async fn find_gap(
        &self,
        memory: &dyn InboxMemory,
        record: Option<&Record>,
        mut end: u64,
    ) -> Result<Option<u64>> {
        let (mut missing, mut has_stored, mut has_expired) = (None::<u64>, false, false);
        let (mut width, mut is_bounded) = (FIRST_WINDOW, false);
        while end > 0 && !is_bounded {
            let start = end.saturating_sub(width) + 1;
            let (mut next, mut oldest) = (start, None);
            while next <= end {
                let batch = self.read_batch(&mut next, end, 0).await?;
                let (mut sequences, mut events) = (Vec::new(), Vec::new());
                for delivery in &batch {
                    let message = &delivery.message;
                    if record.is_some_and(|record| record.covers(message)) {
                        is_bounded = true;
                    } else if !self.position.covers(message)
                        && let Ok(event) = self.connection.wire.decode(message)
                    {
                        sequences.push(delivery.sequence());
                        events.push((event, message.timestamp.unwrap_or(Timestamp::EPOCH)));
                    }
                }
                if !events.is_empty() {
                    let found = memory.look_up(events).await?;
                    for (sequence, presence) in sequences.into_iter().zip(found) {
                        match presence {
                            Presence::Ignored => continue,
                            Presence::Stored => has_stored = true,
                            Presence::Expired => has_expired = true,
                            Presence::Missing => {
                                missing = missing.into_iter().chain([sequence]).min();
                            }
                        }
                        oldest.get_or_insert(presence);
                    }
                }
                self.check_open()?;
            }
            is_bounded |= oldest.is_some_and(|oldest| oldest != Presence::Missing);
            (end, width) = (start - 1, width.saturating_mul(2));
        }
        if has_stored {
            // The database is newer than every older message, so the expired ones were stored too.
            return Ok(missing);
        }
        if has_expired && missing.is_none() {
            tracing::warn!(
                stream = %Escaped(&self.consumer.stream),
                subject = %Escaped(&self.consumer.subject),
                recorded = record.map(|record| record.sequence),
                "the NATS consumer has passed messages that are older than the inbox's retention, so they count as stored: if the database was restored from before them, send their events again"
            );
        }
        let unrecorded = record.map_or(0, |record| record.sequence).saturating_add(1);
        Ok(missing.map(|missing| missing.min(unrecorded)))
    }

    /// An unfinished rewind must fail, so that the record stays behind it.
    fn check_open(&self) -> Result<()> {
        if self.connection.closing.is_cancelled() {
            return Err(closed());
        }
        Ok(())
    }
}
