//! Compares two snapshots of a catalog and works out who is affected by each change.

mod alternatives;
mod change;
mod decoding;
mod fields;
mod samples;
mod shape;
mod variants;
mod walk;
mod words;

pub use change::{Audience, Change, Comparison, Severity};
pub use decoding::decoding_problems;

use super::snapshot::{CatalogSnapshot, EventSnapshot};
use Audience::{DeployedConsumers, DeployedPublishers, StoredEvents};
use Severity::{Breaking, Caution, Compatible};
use walk::{Direction, Finding, Walk};

pub(super) fn compare(old: &CatalogSnapshot, new: &CatalogSnapshot) -> Comparison {
    let mut changes = Vec::new();
    if old.catalog != new.catalog {
        let (before, now) = (&old.catalog, &new.catalog);
        let what = format!("the catalog `{before}` was renamed to `{now}`");
        let why = format!(
            "pending deliveries for the handlers `{before}.on_..` lose their handler, unless `prefix` keeps the \
             handler ids unchanged"
        );
        changes.push(Change::new(Breaking, "", what, &[(StoredEvents, &why)]));
    }
    for (event_type, event) in &old.events {
        match new.events.get(event_type) {
            Some(new) => changes.extend(compare_events(event_type, event, new)),
            None => match new
                .events
                .iter()
                .find(|(_, other)| other.formerly.contains(event_type))
            {
                Some((now, other)) => changes.extend(retyped(event_type, event, now, other)),
                None => changes.push(gone(event_type, event, new)),
            },
        }
    }
    let is_new = |(event_type, event): &(&String, &EventSnapshot)| {
        let is_same = |(known, old): (&String, &EventSnapshot)| {
            old.name == event.name || event.formerly.contains(known)
        };
        let renamed = old
            .events
            .iter()
            .any(|known| is_same(known) && !new.events.contains_key(known.0));
        !old.events.contains_key(*event_type) && !renamed
    };
    for (event_type, event) in new.events.iter().filter(is_new) {
        let (event, what) = (title(event_type, event), "the event was added".to_owned());
        changes.push(Change::new(Compatible, &event, what, &[]));
    }
    changes.sort_by_key(|change| std::cmp::Reverse(change.severity));
    Comparison { changes }
}

fn title(event_type: &str, event: &EventSnapshot) -> String {
    format!("{} ({event_type})", event.name)
}

/// An event type that the new catalog has under another name, and still reads.
fn retyped(before: &str, old: &EventSnapshot, now: &str, new: &EventSnapshot) -> Vec<Change> {
    let what = format!(
        "the event type changed from `{before}` to `{now}`, and upgraded consumers accept both types"
    );
    let why = "these consumers will stop receiving the event, because they do not know its new type: upgrade consumers before publishers";
    let renamed = Change::new(Caution, &title(now, new), what, &[(DeployedConsumers, why)]);
    // The name on the wire follows the type, where it has no other.
    let wire = if old.wire == before && new.wire == now {
        &new.wire
    } else {
        &old.wire
    };
    let old = EventSnapshot {
        wire: wire.clone(),
        ..old.clone()
    };
    std::iter::once(renamed)
        .chain(compare_events(now, &old, new))
        .collect()
}

/// An event type that the new catalog does not have.
fn gone(event_type: &str, event: &EventSnapshot, new: &CatalogSnapshot) -> Change {
    let renamed = new
        .events
        .iter()
        .find(|(_, other)| other.name == event.name);
    let (what, deployed): (String, &str) = match renamed {
        Some((now, _)) => (
            format!("the event type changed from `{event_type}` to `{now}`"),
            "these consumers will stop receiving the event, because they do not know its new type",
        ),
        None => (
            "the event was removed".to_owned(),
            "they no longer receive the event",
        ),
    };
    let affects = [
        (DeployedConsumers, deployed),
        (StoredEvents, "nothing handles those events"),
        (
            DeployedPublishers,
            "nothing handles the events that they send",
        ),
    ];
    Change::new(Breaking, &title(event_type, event), what, &affects)
}

fn compare_events(event_type: &str, old: &EventSnapshot, new: &EventSnapshot) -> Vec<Change> {
    let event = title(event_type, new);
    let mut changes: Vec<Change> = compare_names(&event, old, new);
    changes.extend(compare_keys(&event, old, new));
    changes.extend(compare_payloads(&event, old, new));
    changes
}

/// The names of an event: its variant, the earlier ones of its type, and on the wire.
fn compare_names(event: &str, old: &EventSnapshot, new: &EventSnapshot) -> Vec<Change> {
    let mut changes = Vec::new();
    if old.name != new.name {
        let what = format!("the variant `{}` was renamed to `{}`", old.name, new.name);
        let why = "the handler ids `<prefix>.on_<event>` change with the variant, so pending deliveries lose their \
                   handler: reassign them with `relaybus hand-over OLD_ID NEW_ID`";
        changes.push(Change::new(Breaking, event, what, &[(StoredEvents, why)]));
    }
    for former in old
        .formerly
        .iter()
        .filter(|former| !new.formerly.contains(former))
    {
        let what = format!("`{former}` was removed from the event's `formerly` list");
        let stored = "events that were stored under the removed name become dead letters";
        let sent = "no handler will receive events that these publishers still send under the removed name";
        let affects = [(StoredEvents, stored), (DeployedPublishers, sent)];
        changes.push(Change::new(Breaking, event, what, &affects));
    }
    if old.wire != new.wire {
        let what = format!(
            "the wire name changed from `{}` to `{}`",
            old.wire, new.wire
        );
        let stored = "messages that are still in the broker carry the old name, which these consumers do not know";
        let sent = "these publishers still send the old wire name, which upgraded consumers do not recognize";
        let affects = [
            (DeployedConsumers, "they do not know the new name"),
            (StoredEvents, stored),
            (DeployedPublishers, sent),
        ];
        changes.push(Change::new(Breaking, event, what, &affects));
    }
    changes
}

fn compare_keys(event: &str, old: &EventSnapshot, new: &EventSnapshot) -> Option<Change> {
    if old.key == new.key {
        return None;
    }
    let shown = |key: &Option<String>| {
        key.as_ref()
            .map_or_else(|| "none".to_owned(), |key| format!("`{key}`"))
    };
    let (before, now) = (shown(&old.key), shown(&new.key));
    let what = format!("the ordering key changed from {before} to {now}");
    let deployed = "these consumers may receive events in a different order than they expect";
    let stored = "events stored before and after the change are not kept in order with each other";
    let affects = [(DeployedConsumers, deployed), (StoredEvents, stored)];
    Some(Change::new(Breaking, event, what, &affects))
}

fn compare_payloads(event: &str, old: &EventSnapshot, new: &EventSnapshot) -> Vec<Change> {
    // An unchanged payload needs no comparison, however complex it is.
    if (&old.reads, &old.writes) == (&new.reads, &new.writes) {
        return Vec::new();
    }
    let mut found = findings(old, new).unwrap_or_else(|| vec![Walk::too_complex()]);
    found.sort_by(|a, b| (&a.path, &a.what).cmp(&(&b.path, &b.what)));
    // The same change may concern both directions, and be met in several variants.
    found.dedup_by(|later, first| {
        let is_same: bool = (&later.path, &later.what) == (&first.path, &first.what);
        if is_same {
            first.severity = first.severity.max(later.severity);
            first.affects.append(&mut later.affects);
        }
        is_same
    });
    let change = |mut finding: Finding| {
        finding.affects.sort();
        finding.affects.dedup();
        Change::new(finding.severity, event, finding.what, &finding.affects)
    };
    found.into_iter().map(change).collect()
}

fn findings(old: &EventSnapshot, new: &EventSnapshot) -> Option<Vec<Finding>> {
    // What is stored may be older than the contract before this one: whatever that had to read.
    let stored = Walk::compare(Direction::OldToNew, &old.reads, &new.reads)?;
    let mut deployed = Walk::compare(Direction::NewToDeployed, &new.writes, &old.reads)?;
    // A type whose two sides do not fit each other, a field that is left out and must be there, has
    // not changed by that.
    let before = Walk::compare(Direction::NewToDeployed, &old.writes, &old.reads)?;
    deployed.retain(|finding| !before.contains(finding));
    Some([stored, deployed].concat())
}

#[cfg(test)]
mod tests;
