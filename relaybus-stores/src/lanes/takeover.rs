//! Determines which deliveries of a crashed worker a takeover counts an attempt for.

use std::collections::HashMap;
use std::hash::Hash;

/// Returns, for each delivery that a crashed worker had claimed, whether a takeover treats it as started and so may
/// count an attempt for it. That holds for every delivery without a key, and for the first delivery of each key.
///
/// A later delivery of a run may have started too, because the worker can crash before it has stored the completions of
/// the earlier ones. The takeover counts no attempt for such a delivery, but must still end its claim. The delivery is
/// then next claimed alone instead of in a run. If it is a poison message, it is the first of its key at the next
/// crash, and so counts as started.
///
/// `claimed` holds the ordering key and the sequence number of each claimed delivery that is not completed.
pub(crate) fn may_have_started<K: Eq + Hash>(claimed: &[(Option<K>, i64)]) -> Vec<bool> {
    let mut firsts: HashMap<&K, i64> = HashMap::new();
    for (key, sequence) in claimed {
        if let Some(key) = key {
            let first = firsts.entry(key).or_insert(*sequence);
            *first = (*first).min(*sequence);
        }
    }
    let is_first = |(key, sequence): &(Option<K>, i64)| match key {
        Some(key) => firsts.get(key) == Some(sequence),
        None => true,
    };
    claimed.iter().map(is_first).collect()
}

#[cfg(test)]
mod tests {
    use super::may_have_started;

    #[test]
    fn only_unkeyed_deliveries_and_the_first_of_each_key_count_as_started() {
        let claimed = [
            (Some("a"), 8),
            (None, 1),
            (Some("a"), 3),
            (Some("b"), 9),
            (None, 2),
            (Some("a"), 5),
        ];
        let started = may_have_started(&claimed);
        assert_eq!(started, [false, true, true, true, true, false]);
    }
}
