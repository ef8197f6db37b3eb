//! Decides from Kafka's offset and the store's record (see `positions.rs`) where a member starts in a partition.
//!
//! A commit is *tracked* if its metadata repeats its offset, which a member does only once the partition has a record. Kafka's
//! tool clears the metadata when an operator resets the offsets.
//!
//! | Kafka's offset | The partition's record | The member starts at |
//! | --- | --- | --- |
//! | Not tracked: from an operator, or from release 0.13.0 | Any | Kafka's offset |
//! | Tracked | Of the same topic id | The lower of the two |
//! | Tracked | None, or of an older topic | The oldest Kafka record that the inbox would remember |
//! | None | Of this topic id | The record |
//! | None | None, or of an older topic | The beginning |

use std::time::Duration;

use rdkafka::consumer::{CommitMode, Consumer, StreamConsumer};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::{Offset, TopicPartitionList};
use relaybus::Result;
use relaybus::clock::{Clock, SystemClock, Timestamp};

use super::permissions::Access;
use super::positions::{Positions, Record, Records};
use super::producer::ANSWER_TIME;
use super::rebalance::{Member, Partition};
use super::topic_ids::tracked_label;

/// A purge can delete the inbox's oldest events before the group has read them again.
const PURGE_MARGIN: Duration = Duration::from_mins(10);

/// The error that stops a consumer which has restored the group's offsets. `offsets.rs` says why it cannot seek to them.
pub(super) const OFFSETS_RESTORED: KafkaError = KafkaError::MessageConsumption(Code::NoOffset);

/// What the store says when partitions are assigned.
pub(super) struct Recorded {
    pub(super) records: Records,
    /// From when a partition without a record is read again. `from_beginning(false)` rules that out.
    since: Option<Timestamp>,
}

impl Recorded {
    pub(super) async fn read(positions: &Positions, from_beginning: bool) -> Result<Self> {
        let mut since: Option<Timestamp> = None;
        if let Some(memory) = positions.memory().filter(|_| from_beginning) {
            let now: Timestamp = SystemClock::default().now();
            let safe = |time: Timestamp| time.after(PURGE_MARGIN.min(now.since(time) / 10));
            since = Some(memory.horizon().await?.map_or(Timestamp::EPOCH, safe));
        }
        let records: Records = positions.load().await?;
        Ok(Self { records, since })
    }

    /// Applies the module's table to the group's committed offsets, and returns what to warn of. It blocks.
    ///
    /// It fails with [`OFFSETS_RESTORED`] after it has committed the records of partitions without an offset.
    pub(super) fn correct(
        &self,
        consumer: &StreamConsumer<Member>,
        starts: &TopicPartitionList,
        access: &Access,
    ) -> KafkaResult<Vec<String>> {
        let (mut warnings, mut missing) = (Vec::new(), TopicPartitionList::new());
        let ids = &consumer.context().topic_ids;
        for mut start in starts.elements() {
            let (topic, number) = (start.topic().to_owned(), start.partition());
            let record: Option<&Record> = self.records.get(&Partition::new(&topic, number));
            let (Offset::Offset(committed), Some(label)) = (start.offset(), tracked_label(&start))
            else {
                if start.offset() == Offset::Invalid
                    && let Some(record) = record
                    && ids.is_current(&topic, &record.label) == Some(true)
                {
                    start.set_offset(Offset::Offset(record.offset))?;
                    // One forbidden topic would fail the whole commit.
                    if record.offset > 0 && !access.forbids(&topic) {
                        let mut restored = missing.add_partition(&topic, number);
                        restored.set_offset(start.offset())?;
                        ids.label(&mut restored, true);
                    }
                }
                continue;
            };
            let is_same =
                |one: &&Record| one.label == label || one.label.is_empty() || label.is_empty();
            let recorded: Option<i64> = match (record.filter(is_same), self.since) {
                (Some(record), _) => Some(record.offset),
                (None, since) => {
                    warnings.push(format!("the database has no position for partition {number} of `{topic}`, which the group has read, as after a restore: if it lacks earlier events, reset the group's offsets"));
                    let first = since.map(|time| first_since(consumer, &topic, number, time));
                    first.transpose()?.flatten()
                }
            };
            if let Some(recorded) = recorded.filter(|recorded| *recorded < committed) {
                warnings.push(format!("the database is behind the group's offset in partition {number} of `{topic}`, as after a restore or a crash: reading the records {recorded} to {} again", committed - 1));
                // The element keeps the commit's leader epoch, so the seek still detects a truncated log.
                start.set_offset(Offset::Offset(recorded))?;
            }
        }
        if missing.count() > 0 {
            consumer.commit(&missing, CommitMode::Sync)?;
            return Err(OFFSETS_RESTORED);
        }
        Ok(warnings)
    }
}

/// The offset of a partition's first record since `time`, if it has one. It blocks.
fn first_since(
    consumer: &StreamConsumer<Member>,
    topic: &str,
    partition: i32,
    time: Timestamp,
) -> KafkaResult<Option<i64>> {
    let mut wanted = TopicPartitionList::new();
    wanted.add_partition_offset(topic, partition, Offset::Offset(time.as_millis().max(0)))?;
    let found: TopicPartitionList = consumer.offsets_for_times(wanted, ANSWER_TIME)?;
    let first = (found.elements().pop()).map(|one| one.error().map(|()| one.offset().to_raw()));
    Ok(first.transpose()?.flatten().filter(|offset| *offset >= 0))
}
