//! The final check, which compares the tables with the imported file. It must pass even after crashes and retries.

use std::collections::{BTreeMap, HashMap, HashSet};

use relaybus::store::DeliveryRecord;

use crate::events::Webhook;
use crate::handlers::ARCHIVE_LIMIT;
use crate::import::File;
use crate::tables::{Rows, WebhookRow};

/// The only handler that is not transactional, and may therefore log an event twice after a crash.
const MAY_REPEAT: &str = "announce";

/// Runs all checks, and returns a message for each problem found.
pub fn check(file: &File, times: usize, rows: &Rows, dead: &[DeliveryRecord]) -> Vec<String> {
    let mut problems = Vec::new();
    let webhooks: HashMap<&str, (usize, &WebhookRow)> = rows
        .webhooks
        .iter()
        .enumerate()
        .map(|(position, row)| (row.event_id.as_str(), (position, row)))
        .collect();
    check_import(file, times, &webhooks, &mut problems);
    check_projection(rows, &mut problems);
    check_deliveries(file, times, rows, dead, &mut problems);
    check_order(rows, &webhooks, &mut problems);
    problems
}

/// Checks that every line of the file has a matching row in `webhooks`.
fn check_import(
    file: &File,
    times: usize,
    webhooks: &HashMap<&str, (usize, &WebhookRow)>,
    problems: &mut Vec<String>,
) {
    for round in 1..=times {
        for line in &file.lines {
            let id = file.event_id(round, line);
            match webhooks.get(id.as_str()) {
                Some((_, row)) if row.kind == line.kind && row.repository == line.repository => {}
                Some((_, row)) => problems.push(format!(
                    "line {} of round {round} does not match its stored row {row:?}",
                    line.number
                )),
                None => problems.push(format!(
                    "line {} of round {round} was not imported",
                    line.number
                )),
            }
        }
    }
}

/// Checks that the `activity` table counts every webhook exactly once.
fn check_projection(rows: &Rows, problems: &mut Vec<String>) {
    let mut expected: BTreeMap<(String, String), i64> = BTreeMap::new();
    for row in &rows.webhooks {
        *expected
            .entry((row.repository.clone(), row.kind.clone()))
            .or_default() += 1;
    }
    for (counted, events) in &expected {
        let found = rows.activity.get(counted).copied().unwrap_or_default();
        if found != *events {
            problems.push(format!(
                "activity of {counted:?} is {found}, expected {events}"
            ));
        }
    }
    for counted in rows
        .activity
        .keys()
        .filter(|counted| !expected.contains_key(counted))
    {
        problems.push(format!("activity of {counted:?} was never imported"));
    }
}

/// Checks that every delivery was either handled or dead-lettered, as expected, and that no transactional handler
/// logged an event twice.
fn check_deliveries(
    file: &File,
    times: usize,
    rows: &Rows,
    dead: &[DeliveryRecord],
    problems: &mut Vec<String>,
) {
    let mut logged: HashMap<(&str, &str), usize> = HashMap::new();
    for row in &rows.log {
        *logged
            .entry((handler_of(&row.handler), &row.event_id))
            .or_default() += 1;
    }
    let dead: HashSet<(&str, &str)> = dead
        .iter()
        .map(|record| {
            (
                handler_of(record.id.handler().as_str()),
                record.id.event_id().as_str(),
            )
        })
        .collect();
    for (handler, event) in logged
        .iter()
        .filter(|(_, times)| **times > 1)
        .map(|(delivery, _)| delivery)
    {
        if *handler != MAY_REPEAT {
            problems.push(format!("{handler} handled {event} twice"));
        }
    }
    for round in 1..=times {
        for line in &file.lines {
            let id = file.event_id(round, line);
            for (handler, must_reject) in expected(&line.webhook) {
                let delivery = (handler, id.as_str());
                match (
                    must_reject,
                    logged.contains_key(&delivery),
                    dead.contains(&delivery),
                ) {
                    (false, true, false) | (true, false, true) => {}
                    (_, false, false) => problems.push(format!("{handler} never handled {id}")),
                    (true, ..) => problems.push(format!("{handler} should have rejected {id}")),
                    (false, ..) => problems.push(format!("{handler} dead-lettered {id}")),
                }
            }
        }
    }
}

/// Returns each handler of a webhook, and whether that handler must reject it.
fn expected(webhook: &Webhook) -> Vec<(&'static str, bool)> {
    match webhook {
        Webhook::Pushed(_) => vec![("activity", false), ("announce", false)],
        Webhook::Other(other) => vec![
            ("activity", false),
            ("archive", other.payload.len() > ARCHIVE_LIMIT),
        ],
        _ => vec![("activity", false)],
    }
}

/// Returns the first part of a handler id, such as `activity` for `activity.push`.
pub fn handler_of(id: &str) -> &str {
    id.split('.').next().unwrap_or(id)
}

/// Checks that each handler processed the events of each repository in import order.
fn check_order(
    rows: &Rows,
    webhooks: &HashMap<&str, (usize, &WebhookRow)>,
    problems: &mut Vec<String>,
) {
    let mut latest: HashMap<(&str, &str), usize> = HashMap::new();
    let mut seen: HashSet<(&str, &str)> = HashSet::new();
    for row in &rows.log {
        let Some((position, webhook)) = webhooks.get(row.event_id.as_str()) else {
            problems.push(format!(
                "{} handled {}, which was never imported",
                row.handler, row.event_id
            ));
            continue;
        };
        let is_repeat = !seen.insert((&row.handler, &row.event_id));
        if webhook.repository.is_empty() || is_repeat {
            continue;
        }
        match latest.insert((&row.handler, &webhook.repository), *position) {
            Some(before) if before > *position => {
                problems.push(format!(
                    "{} handled {} out of order",
                    row.handler, row.event_id
                ));
            }
            _ => {}
        }
    }
}
