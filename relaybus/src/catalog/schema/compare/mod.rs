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
use walk::{Direction, Finding, Walk};

pub(super) fn compare(old: &CatalogSnapshot, new: &CatalogSnapshot) -> Comparison {
    let mut changes = Vec::new();
    if old.catalog != new.catalog {
        changes.push(Change {
            severity: Severity::Breaking,
            event: String::new(),
            what: format!(
                "the catalog `{}` was renamed to `{}`",
                old.catalog, new.catalog
            ),
            affects: vec![(
                Audience::StoredEvents,
                format!(
                    "pending deliveries for the handlers `{}.on_..` lose their handler, unless `prefix` keeps the \
                     handler ids unchanged",
                    old.catalog
                ),
            )],
        });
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
    changes.extend(
        new.events
            .iter()
            .filter(is_new)
            .map(|(event_type, event)| Change {
                severity: Severity::Compatible,
                event: title(event_type, event),
                what: "the event was added".to_owned(),
                affects: Vec::new(),
            }),
    );
    changes.sort_by_key(|change| std::cmp::Reverse(change.severity));
    Comparison { changes }
}

fn title(event_type: &str, event: &EventSnapshot) -> String {
    format!("{} ({event_type})", event.name)
}

/// An event type that the new catalog has under another name, and still reads.
fn retyped(before: &str, old: &EventSnapshot, now: &str, new: &EventSnapshot) -> Vec<Change> {
    let renamed = Change {
        severity: Severity::Caution,
        event: title(now, new),
        what: format!("the event type changed from `{before}` to `{now}`, and upgraded consumers accept both types"),
        affects: vec![(
            Audience::DeployedConsumers,
            "these consumers will stop receiving the event, because they do not know its new type: upgrade consumers before publishers".to_owned(),
        )],
    };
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
    let what = match renamed {
        Some((now, _)) => format!("the event type changed from `{event_type}` to `{now}`"),
        None => "the event was removed".to_owned(),
    };
    let deployed = if renamed.is_some() {
        "these consumers will stop receiving the event, because they do not know its new type"
    } else {
        "they no longer receive the event"
    };
    Change {
        severity: Severity::Breaking,
        event: title(event_type, event),
        what,
        affects: vec![
            (Audience::DeployedConsumers, deployed.to_owned()),
            (
                Audience::StoredEvents,
                "nothing handles those events".to_owned(),
            ),
            (
                Audience::DeployedPublishers,
                "nothing handles the events that they send".to_owned(),
            ),
        ],
    }
}

fn compare_events(event_type: &str, old: &EventSnapshot, new: &EventSnapshot) -> Vec<Change> {
    let event = title(event_type, new);
    let breaking = |(what, affects)| Change {
        severity: Severity::Breaking,
        event: event.clone(),
        what,
        affects,
    };
    let said = compare_names(old, new)
        .into_iter()
        .chain(compare_keys(old, new));
    let mut changes: Vec<Change> = said.map(breaking).collect();
    changes.extend(compare_payloads(&event, old, new));
    changes
}

/// What changed, and whom it breaks.
type Break = (String, Vec<(Audience, String)>);

/// The names of an event: its variant, the earlier ones of its type, and on the wire.
fn compare_names(old: &EventSnapshot, new: &EventSnapshot) -> Vec<Break> {
    let mut changes = Vec::new();
    if old.name != new.name {
        let why = "the handler ids `<prefix>.on_<event>` change with the variant, so pending deliveries lose their \
                   handler: reassign them with `relaybus hand-over OLD_ID NEW_ID`";
        changes.push((
            format!("the variant `{}` was renamed to `{}`", old.name, new.name),
            vec![(Audience::StoredEvents, why.to_owned())],
        ));
    }
    for former in old
        .formerly
        .iter()
        .filter(|former| !new.formerly.contains(former))
    {
        changes.push((
            format!("`{former}` was removed from the event's `formerly` list"),
            vec![
                (
                    Audience::StoredEvents,
                    "events that were stored under the removed name become dead letters".to_owned(),
                ),
                (
                    Audience::DeployedPublishers,
                    "no handler will receive events that these publishers still send under the removed name".to_owned(),
                ),
            ],
        ));
    }
    if old.wire != new.wire {
        changes.push((
            format!(
                "the wire name changed from `{}` to `{}`",
                old.wire, new.wire
            ),
            vec![
                (
                    Audience::DeployedConsumers,
                    "they do not know the new name".to_owned(),
                ),
                (
                    Audience::StoredEvents,
                    "messages that are still in the broker carry the old name, which these consumers do not \
                     know".to_owned(),
                ),
                (
                    Audience::DeployedPublishers,
                    "these publishers still send the old wire name, which upgraded consumers do not recognize"
                        .to_owned(),
                ),
            ],
        ));
    }
    changes
}

fn compare_keys(old: &EventSnapshot, new: &EventSnapshot) -> Option<Break> {
    if old.key == new.key {
        return None;
    }
    let shown = |key: &Option<String>| {
        key.as_ref()
            .map_or_else(|| "none".to_owned(), |key| format!("`{key}`"))
    };
    let why = "events stored before and after the change are not kept in order with each other";
    Some((
        format!(
            "the ordering key changed from {} to {}",
            shown(&old.key),
            shown(&new.key)
        ),
        vec![
            (
                Audience::DeployedConsumers,
                "these consumers may receive events in a different order than they expect"
                    .to_owned(),
            ),
            (Audience::StoredEvents, why.to_owned()),
        ],
    ))
}

fn compare_payloads(event: &str, old: &EventSnapshot, new: &EventSnapshot) -> Vec<Change> {
    // An unchanged payload needs no comparison, however complex it is.
    if (&old.reads, &old.writes) == (&new.reads, &new.writes) {
        return Vec::new();
    }
    let mut found = findings(old, new).unwrap_or_else(|| vec![Walk::too_complex()]);
    found.sort_by(|a, b| (&a.path, &a.what).cmp(&(&b.path, &b.what)));
    found
        .into_iter()
        .map(
            |Finding {
                 what,
                 severity,
                 mut affects,
                 ..
             }| {
                affects.sort();
                Change {
                    severity,
                    event: event.to_owned(),
                    what,
                    affects,
                }
            },
        )
        .collect()
}

fn findings(old: &EventSnapshot, new: &EventSnapshot) -> Option<Vec<Finding>> {
    // What is stored may be older than the contract before this one: whatever that had to read.
    let stored = Walk::compare(Direction::OldToNew, &old.reads, &new.reads)?;
    let mut deployed = Walk::compare(Direction::NewToDeployed, &new.writes, &old.reads)?;
    // A type whose two sides do not fit each other, a field that is left out and must be there, has
    // not changed by that.
    let before = Walk::compare(Direction::NewToDeployed, &old.writes, &old.reads)?;
    deployed.retain(|finding| !before.contains(finding));
    let mut found = Vec::new();
    for finding in stored.into_iter().chain(deployed) {
        add(&mut found, finding);
    }
    Some(found)
}

/// Adds a finding: the same change may concern both directions, and be met in several variants.
fn add(found: &mut Vec<Finding>, finding: Finding) {
    match found
        .iter_mut()
        .find(|known| known.path == finding.path && known.what == finding.what)
    {
        Some(known) => {
            known.severity = known.severity.max(finding.severity);
            let new = finding
                .affects
                .into_iter()
                .filter(|affected| !known.affects.contains(affected));
            let new: Vec<_> = new.collect();
            known.affects.extend(new);
        }
        None => found.push(finding),
    }
}

#[cfg(test)]
mod tests;
