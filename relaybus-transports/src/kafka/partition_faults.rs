//! Names the partitions of a topic that cannot accept records. The client retries such records without reporting why.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use rdkafka::metadata::{Metadata, MetadataPartition};
use relaybus::__private::Escaped;

use crate::shared::background::lock;

/// The maximum number of partitions that one message lists.
const MAX_LISTED: usize = 5;

#[derive(Default)]
pub(super) struct PartitionFaults {
    /// The topic's `min.insync.replicas`, or 0 if it could not be read.
    pub(super) min_in_sync: AtomicUsize,
    /// Whether a send has timed out since all partitions were last available.
    pub(super) has_timed_out: AtomicBool,
    problem: Mutex<Option<String>>,
}

impl PartitionFaults {
    pub(super) fn problem(&self) -> Option<String> {
        lock(&self.problem).clone()
    }

    /// Reads the state of the partitions from `metadata`, and logs a change.
    pub(super) fn update(&self, topic: &str, metadata: &Metadata) {
        let found = metadata.topics().iter().find(|one| one.name() == topic);
        let partitions = found.into_iter().flat_map(|one| one.partitions());
        let mut faults: Vec<String> = partitions.filter_map(|one| self.fault_of(one)).collect();
        faults.sort();
        if faults.len() > MAX_LISTED {
            let others: usize = faults.split_off(MAX_LISTED).len();
            faults.push(format!("and {others} more"));
        }
        let problem = (!faults.is_empty()).then(|| {
            format!(
                "the topic `{topic}` has unavailable partitions ({}): restore their brokers",
                faults.join("; ")
            )
        });
        self.has_timed_out.fetch_and(problem.is_some(), Relaxed);
        if std::mem::replace(&mut *lock(&self.problem), problem.clone()) != problem {
            match problem {
                Some(problem) => tracing::warn!("{problem}", problem = Escaped(&problem)),
                None => tracing::info!(topic, "all partitions of the topic are available again"),
            }
        }
    }

    fn fault_of(&self, partition: &MetadataPartition) -> Option<String> {
        let (id, in_sync, replicas) = (
            partition.id(),
            partition.isr().len(),
            partition.replicas().len(),
        );
        let cause: String = match self.min_in_sync.load(Relaxed) {
            _ if partition.leader() < 0 => return Some(format!("partition {id} has no leader")),
            _ if in_sync >= replicas => return None,
            0 if self.has_timed_out.load(Relaxed) => {
                "which may be below `min.insync.replicas`".to_owned()
            }
            required if in_sync < required => format!("but `min.insync.replicas` is {required}"),
            _ => return None,
        };
        Some(format!(
            "partition {id} has {in_sync} of {replicas} replicas in sync, {cause}"
        ))
    }
}
