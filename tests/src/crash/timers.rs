//! Timers in the crash test. Each publisher sets and cancels its own few timers, and any process may fire them.
//!
//! Checks that each committed timer is replaced, cancelled or fired exactly once, and that setting or cancelling a timer
//! correctly reports whether it was pending.
//!
//! The transaction that changes a timer also publishes an event that records the result. The record is in the
//! correlation id, which survives payload erasure: `<timer> <transaction number> set|cancel <was pending>`, or
//! `<timer> <number> fired`.

use std::collections::BTreeMap;
use std::time::Duration;

use relaybus::{BoxError, RelayBus};

use super::base::Connection;
use super::events::Tallied;
use super::{Base, Process};

/// The beginning of every timer's name, and therefore of every record.
pub(super) const PREFIX: &str = "timer/";
/// A file in the test's folder, which exists once a publisher has committed a timer.
pub(super) const WAS_SET: &str = "timer-was-set";

/// How many timers were `published`, `replaced` and `cancelled`.
pub(super) type Ends = BTreeMap<&'static str, usize>;

/// Sets or cancels one timer after the publisher's transaction `number`. Some changes roll back.
pub(super) async fn change<B: Base>(
    bus: &RelayBus<B>,
    me: &Process,
    number: u32,
) -> Result<(), BoxError> {
    let mut rng =
        fastrand::Rng::with_seed(!me.seed ^ (u64::from(me.slot) << 40) ^ (u64::from(number) << 20));
    // Consecutive changes use the same timer, so that they often find it pending even on a slow machine.
    let name: String = format!("{PREFIX}{}.{}", me.slot, number / 10 % 4);
    let event = || Tallied { name: name.clone() };
    let mut transaction = bus.begin().await?;
    let tx: &mut Connection<B> = B::connection(transaction.store_transaction());
    let cancels: bool = rng.u32(..3) == 0;
    let record: String = if cancels {
        format!(
            "{name} {number} cancel {}",
            bus.cancel_timer(tx, &name).await?
        )
    } else {
        let delay: Duration = Duration::from_millis([1, 100, 1_000][rng.usize(..3)]);
        let mut set = bus
            .publish(tx, event())
            .correlation_id(format!("{name} {number} fired"))
            .delay(delay)
            .timer(&name);
        if rng.bool() {
            set = set.key(name.clone());
        }
        if rng.u32(..4) == 0 {
            set = set.max_wait(delay);
        }
        format!("{name} {number} set {}", set.await?.replaced_timer())
    };
    bus.publish(tx, event())
        .key(name.clone())
        .correlation_id(record)
        .await?;
    if rng.u32(..6) > 0 {
        transaction.commit().await?;
        if !cancels {
            std::fs::write(me.folder.join(WAS_SET), "")?;
        }
    }
    Ok(())
}

/// Returns the violations in the records, and how many timers were published, replaced and cancelled.
pub(super) fn judge(records: &[String]) -> (Vec<String>, Ends) {
    let mut changes: BTreeMap<&str, BTreeMap<u32, (&str, bool)>> = BTreeMap::new();
    let mut firings: BTreeMap<(&str, u32), usize> = BTreeMap::new();
    for record in records {
        let words: Vec<&str> = record.split(' ').collect();
        let (name, number): (&str, u32) =
            (words[0], words[1].parse().expect("a transaction number"));
        match words[2] {
            "fired" => *firings.entry((name, number)).or_default() += 1,
            kind => {
                _ = changes
                    .entry(name)
                    .or_default()
                    .insert(number, (kind, words[3] == "true"))
            }
        }
    }
    let (mut faults, mut ends): (Vec<String>, Ends) = Default::default();
    // Only one publisher at a time changes a timer, so the changes commit in the order of their transaction numbers.
    for (name, mut changes) in changes {
        // No timer is pending after the drain.
        changes.insert(u32::MAX, ("end", false));
        let mut last_set: Option<u32> = None;
        for (number, (kind, was_pending)) in changes {
            if let Some(set) = last_set {
                let end: &str = match (was_pending, kind) {
                    (false, _) => "published",
                    (true, "set") => "replaced",
                    (true, _) => "cancelled",
                };
                *ends.entry(end).or_default() += 1;
                let times: usize = firings.remove(&(name, set)).unwrap_or(0);
                if times != usize::from(!was_pending) {
                    faults.push(format!(
                        "set {set} of `{name}` counts as {end}, and has fired {times} times"
                    ));
                }
            } else if was_pending {
                faults.push(format!(
                    "{kind} {number} of `{name}` found a timer that was never set"
                ));
            }
            last_set = (kind == "set").then_some(number);
        }
    }
    for (name, set) in firings.into_keys() {
        faults.push(format!(
            "set {set} of `{name}` has fired, but never committed"
        ));
    }
    (faults, ends)
}

#[cfg(test)]
mod tests {
    fn faults(records: &str) -> usize {
        let records: Vec<String> = records.split(", ").map(|one| format!("t {one}")).collect();
        super::judge(&records).0.len()
    }

    #[test]
    fn lost_duplicated_and_wrongly_fired_timers_are_detected() {
        assert_eq!(
            faults("1 set false, 2 set true, 3 cancel true, 4 set false, 4 fired, 10 cancel false"),
            0
        );
        for records in [
            "1 set false",
            "1 set false, 1 fired, 1 fired",
            "1 set false, 2 cancel true, 1 fired",
            "1 set false, 2 cancel false",
            "1 set false, 2 set true, 1 fired, 2 fired",
            "1 cancel true",
            "1 fired",
        ] {
            assert_eq!(faults(records), 1, "{records}");
        }
    }
}
