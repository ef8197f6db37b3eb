//! Determines which deliveries of a crashed worker may have started, so that a takeover counts an attempt only for
//! those.

use std::collections::HashMap;
use std::hash::Hash;

/// Returns, for each delivery that a crashed worker had claimed, whether its handler may have started. That holds for
/// every delivery without a key, and for the first delivery of each key. The later deliveries of a run start only after
/// the first has finished.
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
    fn followers_of_a_run_never_started() {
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
