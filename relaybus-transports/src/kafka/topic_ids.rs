//! Tells a recreated topic from the deleted topic of the same name, by the id that Kafka gives each topic.
//!
//! The client notices a new id, but keeps its offsets. It reveals ids only in its debug log, whose lines arrive in the
//! same queue as the records, and ahead of the first record of the new topic. The wording is not an API, so a test on a
//! real broker checks it. Without such a line, ids are unknown and no offset is rejected.
//!
//! **A consumer labels each offset with the id of the topic that the offset counts in.** Once an id has changed, the
//! consumer stores and marks nothing more, and is replaced. Its successor rejects the offsets of the old topic.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use rdkafka::ClientConfig;
use rdkafka::topic_partition_list::TopicPartitionListElem;

use crate::shared::background::lock;

/// Precedes the id in the metadata of a committed offset.
const LABEL: &str = "relaybus-topic-id=";
/// The id that a broker without topic ids reports.
const NO_ID: &str = "AAAAAAAAAAAAAAAAAAAAAA";

/// The topic ids that one consumer knows.
#[derive(Default)]
pub(super) struct TopicIds {
    by_topic: Mutex<BTreeMap<String, String>>,
    has_changed: AtomicBool,
}

impl TopicIds {
    pub(super) fn for_successor(&self) -> Self {
        Self {
            by_topic: Mutex::new(lock(&self.by_topic).clone()),
            has_changed: AtomicBool::new(false),
        }
    }

    /// Whether a topic was recreated, so that this consumer must be replaced.
    pub(super) fn has_changed(&self) -> bool {
        self.has_changed.load(Relaxed)
    }

    /// Learns an id from a line such as `Topic orders changed id from A to B`, and ignores other lines.
    pub(super) fn read_log(&self, line: &str) {
        let Some((before, after)) = line.split_once(" changed id from ") else {
            return;
        };
        let (Some((_, topic)), Some((_, id))) =
            (before.rsplit_once("Topic "), after.split_once(" to "))
        else {
            return;
        };
        if id != NO_ID
            && let Some(old_id) = lock(&self.by_topic).insert(topic.to_owned(), id.to_owned())
            && old_id != id
        {
            self.has_changed.store(true, Relaxed);
            tracing::warn!(
                topic,
                old_id,
                id,
                "a Kafka topic was deleted and recreated: restarting the consumer to read it from the beginning"
            );
        }
    }

    pub(super) fn label(&self, position: &mut TopicPartitionListElem<'_>) {
        if let Some(id) = lock(&self.by_topic).get(position.topic()) {
            position.set_metadata(format!("{LABEL}{id}"));
        }
    }

    /// Whether a committed offset belongs to another topic of the same name.
    ///
    /// If the client has not logged the topic's id yet, the offset's id is assumed. The log then corrects it before the
    /// first record.
    pub(super) fn rejects(&self, committed: &TopicPartitionListElem<'_>) -> bool {
        // The client panics on another program's metadata if that is not UTF-8.
        let metadata: &str = catch_unwind(AssertUnwindSafe(|| committed.metadata())).unwrap_or("");
        metadata.strip_prefix(LABEL).is_some_and(|id| {
            let mut by_topic = lock(&self.by_topic);
            let known = by_topic.entry(committed.topic().to_owned());
            known.or_insert_with(|| id.to_owned()) != id
        })
    }
}

/// The settings of a consumer that logs topic ids, in addition to what the user has asked it to log.
///
/// The context `topic` has the same line, but can deadlock a poll: librdkafka then logs the end of a deleted partition
/// while it holds the lock of the queue that takes the log.
pub(super) fn with_logging(config: &ClientConfig) -> ClientConfig {
    let contexts: String = match config.get("debug") {
        None | Some("") => "metadata".to_owned(),
        Some(own) => format!("{own},metadata"),
    };
    let mut config: ClientConfig = config.clone();
    config.set("debug", contexts);
    config
}
