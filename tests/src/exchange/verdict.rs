//! Compares the events that a service has recorded with those that were sent.

use std::collections::{HashMap, HashSet};

use super::plan::{SEND_SPAN, is_too_large, key, traceparent};

/// A received event's number and trace context.
pub(super) type Note = (i64, Option<String>);

/// Finds lost, duplicated, reordered and wrongly traced events. `notes` are in handling order, and `sent` is the number
/// of events.
pub(super) fn faults(notes: &[Note], sent: i64) -> Vec<String> {
    let (mut faults, mut seen, mut latest) = (Vec::new(), HashSet::new(), HashMap::new());
    for (number, trace) in notes {
        if !seen.insert(*number) {
            faults.push(format!("{number} was handled twice"));
        } else if let Some(later) = latest
            .insert(key(*number), number)
            .filter(|last| *last > number)
        {
            faults.push(format!("{number} was handled after {later}"));
        }
        if *trace != Some(traceparent(*number, SEND_SPAN)) {
            faults.push(format!("{number} came with the trace {trace:?}"));
        }
    }
    let lost = (0..sent).filter(|number| !is_too_large(*number) && !seen.contains(number));
    faults.extend(lost.map(|number| format!("{number} was lost")));
    faults
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_duplicated_reordered_and_untraced_events_are_detected() {
        let mut notes =
            [10, 0, 1, 1, 3].map(|number| (number, Some(traceparent(number, SEND_SPAN))));
        notes[4].1 = None;
        let found = [
            "0 was handled after 10",
            "1 was handled twice",
            "3 came with the trace None",
            "2 was lost",
        ];
        assert_eq!(faults(&notes, 4), found);
    }
}
