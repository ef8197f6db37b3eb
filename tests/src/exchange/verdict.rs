//! Compares what a service has noted with what was sent.

use std::collections::{HashMap, HashSet};

use super::broker::Broker;
use super::plan::{SEND_SPAN, is_too_large, key, traceparent};

/// A number, and the trace context that came with it.
pub(super) type Note = (i64, Option<String>);

/// What is wrong with these notes, in the order of their making, after so many events were sent.
pub(super) fn faults<B: Broker>(notes: &[Note], sent: i64) -> Vec<String> {
    let (mut faults, mut seen, mut latest) = (Vec::new(), HashSet::new(), HashMap::new());
    for (number, trace) in notes {
        if !seen.insert(*number) {
            faults.push(format!("{number} was handled twice"));
        } else if let Some(later) = latest
            .insert(key(*number), number)
            .filter(|last| B::KEEPS_ORDER && *last > number)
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
    fn each_kind_of_fault_is_found() {
        let mut notes =
            [10, 0, 1, 1, 3].map(|number| (number, Some(traceparent(number, SEND_SPAN))));
        notes[4].1 = None;
        let found = [
            "0 was handled after 10",
            "1 was handled twice",
            "3 came with the trace None",
            "2 was lost",
        ];
        assert_eq!(faults::<crate::exchange::OnKafka>(&notes, 4), found);
    }
}
