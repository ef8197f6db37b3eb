//! Batches the completions of successful deliveries.
//!
//! A batch is written when it is full, when its oldest completion has waited for the completion window, or when no
//! other completion can join it. A completion stays here until the store has acknowledged it.

use std::sync::Arc;
use std::time::Duration;

use crate::engine::DispatcherOptions;
use crate::event::{Envelope, RawPayload};
use crate::observe::AttemptInfo;
use crate::store::{Completed, RunPart};

/// A completion that the store has not acknowledged yet.
#[derive(Debug)]
pub(super) struct PendingCompletion {
    pub(super) completed: Completed,
    pub(super) event: Arc<Envelope<RawPayload>>,
    /// The number of the attempt that succeeded.
    pub(super) attempt: u32,
    /// The strictly ordered run that is waiting for this completion.
    pub(super) waits: Option<usize>,
    /// The completion was sent before and the response was lost. A result of `Gone` then means that the earlier
    /// statement completed the delivery.
    pub(super) repeated: bool,
}

impl PendingCompletion {
    pub(super) fn frees_its_key(&self) -> bool {
        self.completed.lease.key.is_some() && self.completed.part == RunPart::Last
    }

    pub(super) fn info(&self) -> AttemptInfo<'_> {
        AttemptInfo::new(&self.completed.lease.handler, &self.event, self.attempt)
    }
}

/// The completions that are waiting to be written.
#[derive(Debug)]
pub(super) struct Completions {
    pending: Vec<PendingCompletion>,
    /// When the group began to wait.
    since: Duration,
    window: Duration,
    batch: usize,
}

impl Completions {
    pub(super) fn new(options: &DispatcherOptions) -> Self {
        Self {
            pending: Vec::new(),
            since: Duration::ZERO,
            window: options.completion_window,
            batch: options.completion_batch,
        }
    }

    /// Adds a completion. The clock is read only for the first completion of a batch.
    pub(super) fn add(&mut self, completion: PendingCompletion, now: impl FnOnce() -> Duration) {
        if self.pending.is_empty() {
            self.since = now();
        }
        self.pending.push(completion);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }

    pub(super) fn iter(&self) -> std::slice::Iter<'_, PendingCompletion> {
        self.pending.iter()
    }

    /// The completions that the next dispatch cycle writes. With a zero window, that is a single completion.
    pub(super) fn group(&self) -> &[PendingCompletion] {
        let most = if self.window.is_zero() { 1 } else { self.batch };
        &self.pending[..self.pending.len().min(most)]
    }

    /// The runs that end with the next dispatch cycle, whatever the store returns for their completions.
    pub(super) fn ending_runs(&self) -> impl Iterator<Item = usize> {
        self.group()
            .iter()
            .filter(|pending| pending.completed.part == RunPart::Last)
            .filter_map(|pending| pending.waits)
    }

    /// Whether completions of chained runs will still be pending after the next dispatch cycle. They occupy no slot, so
    /// without this check claims could outpace completions indefinitely.
    pub(super) fn fall_behind(&self) -> bool {
        let mut later = self.pending.iter().skip(self.batch);
        later.any(|pending| pending.waits.is_none())
    }

    /// When the batch's window ends, or `Duration::MAX` if there are no completions.
    pub(super) fn due_at(&self) -> Duration {
        if self.pending.is_empty() {
            Duration::MAX
        } else {
            self.since + self.window
        }
    }

    pub(super) fn is_due(&self, now: Duration) -> bool {
        self.pending.len() >= self.batch || now >= self.due_at()
    }

    /// Removes the first `count` completions, which the store has acknowledged, and restarts the window for the rest.
    pub(super) fn answered(
        &mut self,
        count: usize,
        now: impl FnOnce() -> Duration,
    ) -> Vec<PendingCompletion> {
        let answered = self.pending.drain(..count).collect();
        if !self.pending.is_empty() {
            self.since = now();
        }
        answered
    }

    /// Marks the first `count` completions as in doubt, because the store's response was lost.
    pub(super) fn in_doubt(&mut self, count: usize) {
        for pending in &mut self.pending[..count] {
            pending.repeated = true;
        }
    }

    /// Removes all completions, because their session was lost.
    pub(super) fn lost(&mut self) -> Vec<PendingCompletion> {
        std::mem::take(&mut self.pending)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::Timestamp;
    use crate::event::HandlerId;
    use crate::event::{EventId, EventType};
    use crate::store::{Lease, LeaseToken};

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn pending(run: usize, part: RunPart) -> PendingCompletion {
        let (id, at) = (EventId::new("e").unwrap(), Timestamp::EPOCH);
        let token = LeaseToken {
            lane: 0,
            epoch: 1,
            claims: 0,
        };
        let lease = Lease::new(id.clone(), HandlerId::from_static("h"), None, 0, at, token);
        let payload = RawPayload::stored("{}");
        let event = Envelope::new(id, EventType::from_static("e"), "t", payload, at);
        PendingCompletion {
            completed: Completed::new(lease, part),
            event: Arc::new(event),
            attempt: 1,
            waits: Some(run),
            repeated: false,
        }
    }

    fn with(options: DispatcherOptions) -> Completions {
        let mut completions = Completions::new(&options);
        for run in 0..5 {
            let part = if run == 1 {
                RunPart::Continues
            } else {
                RunPart::Last
            };
            completions.add(pending(run, part), || ms(10 + run as u64));
        }
        completions
    }

    #[test]
    fn a_completion_batch_is_due_after_its_window_or_when_it_is_full() {
        let waiting = with(DispatcherOptions::default());
        assert!(
            !waiting.is_due(ms(11)) && waiting.is_due(ms(12)),
            "since the first one"
        );
        assert!(with(DispatcherOptions::default().completion_batch(5)).is_due(ms(10)));
        let none = Completions::new(&DispatcherOptions::default());
        assert!(!none.is_due(ms(1_000_000)) && none.due_at() == Duration::MAX);
    }

    #[test]
    fn a_cycle_writes_one_completion_batch_and_restarts_the_window_for_the_rest() {
        let mut completions = with(DispatcherOptions::default().completion_batch(3));
        assert_eq!(completions.ending_runs().collect::<Vec<_>>(), [0, 2]);
        completions.in_doubt(3);
        let answered = completions.answered(3, || ms(20));
        assert!(answered.len() == 3 && answered.iter().all(|one| one.repeated));
        assert_eq!((completions.len(), completions.due_at()), (2, ms(22)));
        assert!(completions.iter().all(|one| !one.repeated));
        let one_by_one = with(DispatcherOptions::default().completion_window(ms(0)));
        assert_eq!(one_by_one.group().len(), 1);
    }
}
