//! Records the group's offsets in the receiver's store, which is restored together with the inbox and never expires.
//!
//! **A record is never ahead of the inbox.** It is written after its batches, and only if the inbox still has them (see
//! `shared/witnesses.rs`). It may lag, because the inbox drops duplicates. So members need no fence: a late write only makes
//! the group read again. `starts.rs` says how the records are used.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use rdkafka::{Offset, TopicPartitionList};
use relaybus::__private::InboxMemory;
use relaybus::Result;
use relaybus::transport::Inbox;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::rebalance::{Member, Partition};
use crate::shared::background::lock;
use crate::shared::witnesses::Witnesses;

/// How often a member advances its records, and checks that the store still has them.
pub(super) const INTERVAL: Duration = Duration::from_secs(5);

/// How far the group has read one partition.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Record {
    topic: String,
    partition: i32,
    /// Names the cluster and the topic's id. It is empty while they are unknown.
    pub(super) label: String,
    /// Every earlier Kafka record is stored or handled as invalid, or was skipped on purpose.
    pub(super) offset: i64,
}

pub(super) type Records = BTreeMap<Partition, Record>;

pub(super) struct Positions {
    inbox: Inbox,
    scope: String,
    /// The records as this member has last written or found them.
    known: Mutex<Records>,
    pub(super) witnesses: Witnesses,
}

impl Positions {
    pub(super) fn new(inbox: Inbox, group: &str, transport: &str) -> Self {
        Self {
            inbox,
            scope: format!("kafka {group} {transport}"),
            known: Mutex::default(),
            witnesses: Witnesses::default(),
        }
    }

    /// `None` if the store keeps no positions. One that a restart empties would have the group read its topics again.
    pub(super) fn memory(&self) -> Option<&dyn InboxMemory> {
        self.inbox.__memory().filter(|memory| memory.is_durable())
    }

    pub(super) async fn load(&self) -> Result<Records> {
        let Some(memory) = self.memory() else {
            return Ok(Records::new());
        };
        let found = memory.positions(&self.scope).await?.into_iter();
        let records = found.filter_map(|one| serde_json::from_value::<Record>(one).ok());
        Ok(Records::from_iter(records.map(|one| (one.key(), one))))
    }

    /// Records where newly assigned partitions start, even if that is before their `stored` records.
    pub(super) async fn adopt(
        &self,
        starts: &TopicPartitionList,
        stored: &Records,
        member: &Member,
    ) -> Result<()> {
        self.save(self.records_of(starts, member), stored).await
    }

    /// Advances the records to the `marked` offsets. Returns `false` instead if the store has lost earlier writes.
    pub(super) async fn advance(
        &self,
        marked: &TopicPartitionList,
        member: &Member,
    ) -> Result<bool> {
        let mut records: Vec<Record> = self.records_of(marked, member);
        records.retain(|one| !member.awaits_seek(&one.topic, one.partition));
        if records.is_empty() {
            return Ok(true);
        }
        let (stored, known) = (self.load().await?, lock(&self.known).clone());
        let offset = |all: &Records, one: &Record| all.get(&one.key()).map(|found| found.offset);
        if (records.iter()).any(|one| offset(&stored, one) < offset(&known, one)) {
            return Ok(false);
        }
        // If a record is ahead, another member has written it, and this one has probably lost the partition.
        records.retain(|one| {
            let found: Option<&Record> = stored.get(&one.key());
            found.is_none_or(|found| found.label != one.label || found.offset < one.offset)
        });
        if !records.is_empty() && !self.witnesses.are_stored(&self.inbox).await? {
            return Ok(false);
        }
        self.save(records, &stored).await.map(|()| true)
    }

    /// Whether the records, as this member knows them, differ from these offsets.
    pub(super) fn differ_from(&self, offsets: &TopicPartitionList, member: &Member) -> bool {
        let records: Vec<Record> = self.records_of(offsets, member);
        (records.iter()).any(|one| lock(&self.known).get(&one.key()) != Some(one))
    }

    /// Writes the changed records at once, because a failover between the check and a write would go unnoticed.
    async fn save(&self, records: Vec<Record>, stored: &Records) -> Result<()> {
        let changed = (records.iter()).filter(|one| stored.get(&one.key()) != Some(one));
        let named = |one: &Record| (format!("{} {}", one.topic, one.partition), json!(one));
        let changed = Vec::from_iter(changed.map(named));
        if let Some(memory) = self.memory().filter(|_| !changed.is_empty()) {
            memory.save_positions(&self.scope, changed).await?;
        }
        lock(&self.known).extend(records.into_iter().map(|one| (one.key(), one)));
        Ok(())
    }

    /// A partition from which nothing was polled keeps its offset, but may learn its label.
    fn records_of(&self, offsets: &TopicPartitionList, member: &Member) -> Vec<Record> {
        let record = |((topic, partition), offset): ((String, i32), Offset)| {
            let offset: i64 = match offset {
                Offset::Offset(offset) => offset,
                _ => (lock(&self.known).get(&Partition::new(&topic, partition))?).offset,
            };
            Some(Record {
                label: member.topic_ids.label_of(&topic),
                topic,
                partition,
                offset,
            })
        };
        Vec::from_iter(offsets.to_topic_map().into_iter().filter_map(record))
    }
}

impl Record {
    fn key(&self) -> Partition {
        Partition::new(&self.topic, self.partition)
    }
}
