//! Finds acknowledged messages that the inbox lacks, and stores them again in order.
//!
//! A consumer that is ahead of the position proves nothing: another member, or one that kept no position, may have stored the
//! messages long ago. The only evidence of a loss is a missing event that retention cannot have deleted. A stored event
//! says nothing about earlier messages, because its message may be a resent copy. So the search examines every message
//! back to the position, or to the retention's limit.

use futures_util::future::try_join_all;
use relaybus::__private::{Escaped, InboxMemory, Presence};
use relaybus::Result;
use relaybus::clock::Timestamp;

use super::error::closed;
use super::position::Record;
use super::reader::Reader;

/// The number of ranges that a search reads at once, because each message takes a round trip.
const RANGES: u64 = 8;
/// The length of a search's first ranges. Each further step doubles it.
const FIRST_LENGTH: u64 = 4;

/// What the inbox knows about a range of messages.
#[derive(Default)]
struct Findings {
    /// The first message whose event is missing.
    missing: Option<u64>,
    /// The first message whose event is stored.
    stored: Option<u64>,
    has_expired: bool,
    has_recorded: bool,
}

impl Reader {
    /// Searches from `passed`, up to which the consumer delivers nothing again, back to the stream's `first` message.
    /// Returns the sequence number from which it has stored the messages, if the inbox lacked any.
    pub(super) async fn rewind(
        &self,
        memory: &dyn InboxMemory,
        record: Option<&Record>,
        first: u64,
        passed: u64,
    ) -> Result<Option<u64>> {
        let found = self.search(memory, record, first, passed).await?;
        let Some(start) = self.start_of_gap(&found, record) else {
            return Ok(None);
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
        Ok(Some(start))
    }

    async fn search(
        &self,
        memory: &dyn InboxMemory,
        record: Option<&Record>,
        first: u64,
        mut end: u64,
    ) -> Result<Findings> {
        let (mut found, mut length) = (Findings::default(), FIRST_LENGTH);
        while end >= first.max(1) && !found.has_recorded && !found.has_expired {
            let ranges = (0..RANGES).map(|_| {
                let last = end;
                end = end.saturating_sub(length);
                self.examine(memory, record, end + 1, last)
            });
            for earlier in try_join_all(ranges).await? {
                found.missing = earlier.missing.or(found.missing);
                found.stored = earlier.stored.or(found.stored);
                found.has_expired |= earlier.has_expired;
                found.has_recorded |= earlier.has_recorded;
            }
            length = length.saturating_mul(2);
        }
        Ok(found)
    }

    async fn examine(
        &self,
        memory: &dyn InboxMemory,
        record: Option<&Record>,
        mut next: u64,
        last: u64,
    ) -> Result<Findings> {
        let mut found = Findings::default();
        while next <= last {
            let batch = self.read_batch(&mut next, last, 0).await?;
            let (mut sequences, mut events) = (Vec::new(), Vec::new());
            for delivery in &batch {
                let message = &delivery.message;
                if record.is_some_and(|record| record.covers(message)) {
                    found.has_recorded = true;
                } else if !self.position.covers(message)
                    && let Ok(event) = self.connection.wire.decode(message)
                {
                    sequences.push(delivery.sequence());
                    events.push((event, message.timestamp.unwrap_or(Timestamp::EPOCH)));
                }
            }
            if !events.is_empty() {
                for (sequence, presence) in sequences.into_iter().zip(memory.look_up(events).await?)
                {
                    match presence {
                        Presence::Ignored => {}
                        Presence::Stored => found.stored = found.stored.or(Some(sequence)),
                        Presence::Missing => found.missing = found.missing.or(Some(sequence)),
                        Presence::Expired => found.has_expired = true,
                    }
                }
            }
            self.check_open()?;
        }
        Ok(found)
    }

    /// The inbox cannot say whether it has had the expired messages, so the message after them decides.
    fn start_of_gap(&self, found: &Findings, record: Option<&Record>) -> Option<u64> {
        if (found.stored).is_some_and(|stored| found.missing.is_none_or(|missing| stored < missing))
        {
            return found.missing;
        }
        if let (Some(missing), Some(record)) = (found.missing, record) {
            return Some(missing.min(record.sequence.saturating_add(1)));
        }
        if found.has_expired {
            tracing::warn!(
                stream = %Escaped(&self.consumer.stream),
                subject = %Escaped(&self.consumer.subject),
                recorded = record.map(|record| record.sequence),
                "the NATS consumer has passed messages that are older than the inbox's retention, so they count as stored: if the database was restored from before them, send their events again"
            );
        }
        found.missing
    }

    /// An unfinished rewind must fail, so that the record stays behind it.
    fn check_open(&self) -> Result<()> {
        if self.connection.closing.is_cancelled() {
            return Err(closed());
        }
        Ok(())
    }
}
