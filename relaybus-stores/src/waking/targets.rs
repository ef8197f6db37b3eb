//! The targets of a wake-up: the handlers and lanes that have new deliveries, or *everything*, which wakes all workers.
//!
//! The targets may include too much, because all their handlers share one set of lanes, and a handler is identified
//! only by a hash of its id. A needless wake-up only costs an empty claim.

use relaybus::store::stable_hash;
#[cfg(feature = "postgres")]
use relaybus::store::{AppendBatch, AppendOutcome, NewEvent, lane_of};

use crate::lanes::LaneSet;

/// A wake-up for more handlers than this wakes all workers instead of listing the handlers. This keeps its `NOTIFY`
/// payload below 3 kB.
const MAX_HANDLERS: usize = 256;

/// The handlers and lanes that a wake-up is for. The default value targets nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct WakeTargets {
    is_everything: bool,
    /// The hashes of the handlers' ids, sorted.
    handlers: Vec<u32>,
    lanes: LaneSet,
}

impl WakeTargets {
    pub(crate) fn everything() -> Self {
        Self {
            is_everything: true,
            ..Self::default()
        }
    }

    #[cfg(feature = "mongodb-any-bson")]
    pub(crate) fn one(handler: &str, lane: u8) -> Self {
        let mut targets = Self::default();
        targets.lanes.add(lane);
        targets.add_handler(hash_of(handler));
        targets
    }

    pub(crate) fn is_everything(&self) -> bool {
        self.is_everything
    }

    pub(super) fn intersects(&self, handler: u32, lanes: LaneSet) -> bool {
        self.is_everything
            || (self.handlers.binary_search(&handler).is_ok() && !self.lanes.and(lanes).is_empty())
    }

    pub(super) fn add_lanes(&mut self, handler: u32, lanes: LaneSet) {
        if !lanes.is_empty() {
            lanes.lanes().for_each(|lane| self.lanes.add(lane));
            self.add_handler(handler);
        }
    }

    fn add_handler(&mut self, hash: u32) {
        match self.handlers.binary_search(&hash) {
            Ok(_) => {}
            Err(_) if self.handlers.len() == MAX_HANDLERS => self.is_everything = true,
            Err(index) => self.handlers.insert(index, hash),
        }
    }
}

#[cfg(feature = "postgres")]
impl WakeTargets {
    /// Returns the targets for those deliveries of `batch` that are due immediately. `outcomes` holds the result of
    /// storing each event, or is empty if the results are unknown.
    pub(crate) fn of(batch: &AppendBatch, outcomes: &[AppendOutcome]) -> Self {
        let mut targets = Self::default();
        for (index, event) in batch.events.iter().enumerate() {
            let is_known = match outcomes.get(index) {
                _ if event.due_at > batch.now => continue,
                Some(outcome) if outcome.deliveries() == 0 => continue,
                Some(outcome) => matches!(outcome, AppendOutcome::Known { .. }),
                None => !event.fresh_id,
            };
            targets.add_event(event);
            if let Some(key) = event.envelope.key.as_ref().filter(|_| is_known) {
                // The event may duplicate a stored event. New deliveries then get their lane from the stored event:
                // from its key if it is ordered, and otherwise from its id. Target both lanes.
                targets.lanes.add(lane_of(key.as_str()));
                targets.lanes.add(lane_of(event.envelope.id.as_str()));
            }
        }
        targets
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.is_everything && self.handlers.is_empty()
    }

    /// Whether `owns` accepts the lanes for each handler's hash.
    pub(super) fn is_owned(&self, owns: impl Fn(u32, LaneSet) -> bool) -> bool {
        !self.is_everything && self.handlers.iter().all(|&hash| owns(hash, self.lanes))
    }

    /// Adds the handlers and the lane of a new event's deliveries.
    pub(crate) fn add_event(&mut self, event: &NewEvent) {
        let key = event.order_key().map(|key| key.as_str());
        self.lanes
            .add(lane_of(key.unwrap_or(event.envelope.id.as_str())));
        for handler in event.handlers.iter() {
            self.add_handler(hash_of(handler.as_str()));
        }
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.is_everything |= other.is_everything;
        other.lanes.lanes().for_each(|lane| self.lanes.add(lane));
        other.handlers.iter().for_each(|&one| self.add_handler(one));
    }

    /// Serializes the targets for a `NOTIFY` payload: eight hexadecimal digits for each handler's hash, a colon, and
    /// two hexadecimal digits for each lane. The empty string wakes all workers.
    pub(crate) fn to_text(&self) -> String {
        if self.is_everything {
            return String::new();
        }
        let handlers = self.handlers.iter().map(|hash| format!("{hash:08x}"));
        let lanes = self.lanes.lanes().map(|lane| format!("{lane:02x}"));
        handlers.chain([":".to_owned()]).chain(lanes).collect()
    }

    /// Parses the output of [`to_text`](Self::to_text). Any other string is treated as a wake-up for everything.
    pub(crate) fn from_text(text: &str) -> Self {
        let read = || {
            let (handlers, lanes) = text.split_once(':')?;
            let mut targets = Self::default();
            for at in (0..handlers.len()).step_by(8) {
                targets.add_handler(u32::from_str_radix(handlers.get(at..at + 8)?, 16).ok()?);
            }
            for at in (0..lanes.len()).step_by(2) {
                let lane = u8::from_str_radix(lanes.get(at..at + 2)?, 16).ok()?;
                targets.lanes.add(lane);
            }
            (!targets.is_empty() && !targets.lanes.is_empty()).then_some(targets)
        };
        read().unwrap_or_else(Self::everything)
    }
}

pub(super) fn hash_of(handler: &str) -> u32 {
    let hash = stable_hash(handler);
    u32::try_from((hash ^ (hash >> 32)) & 0xffff_ffff).unwrap_or(0)
}

#[cfg(all(test, feature = "postgres"))]
mod tests {
    use super::*;

    #[test]
    fn the_wake_up_payload_lists_handlers_and_lanes() {
        let targets = WakeTargets::from_text("00000001ffffffff:00ff");
        assert_eq!(targets.to_text(), "00000001ffffffff:00ff");
        let intersects = |handler, lane| targets.intersects(handler, [lane].into_iter().collect());
        assert!(intersects(1, 255) && intersects(u32::MAX, 0));
        assert!(!intersects(2, 0) && !intersects(1, 1));
    }

    #[test]
    fn an_empty_malformed_or_overlong_payload_wakes_everything() {
        let hashes = (0..=MAX_HANDLERS).map(|hash| format!("{hash:08x}"));
        let overlong: String = hashes.chain([":00".to_owned()]).collect();
        for text in [
            "",
            ":",
            "00000001:",
            ":00",
            "0000001:00",
            "0000000é:00",
            "00000001:00:",
            &overlong,
        ] {
            assert!(WakeTargets::from_text(text).is_everything(), "{text}");
        }
    }
}
