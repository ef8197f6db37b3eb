//! The SQL that derives a delivery's queue from its event's headers. PostgreSQL and SQLite both understand it.
//!
//! It repeats `QueueId::of`, so that SQL functions, triggers and older publishers get the same queue. The contract
//! suite compares the two.

use relaybus::event::{PRIORITY_HEADER, TENANT_HEADER, TENANT_LENGTH};

/// Returns an SQL expression for the name of the queue. `headers` is an SQL expression for the event's headers as JSON.
pub(crate) fn queue_of(headers: &str) -> String {
    let (priority, tenant) = (priority(headers), tenant(headers));
    format!(
        "CASE {priority} WHEN 'high' THEN '0' WHEN 'low' THEN '2' || {tenant} ELSE '1' || {tenant} END"
    )
}

/// Returns an SQL expression for the tenant of a high-priority delivery. It is null for any other delivery, whose queue
/// name already contains the tenant.
pub(crate) fn tenant_of(headers: &str) -> String {
    format!(
        "CASE {} WHEN 'high' THEN {} END",
        priority(headers),
        tenant(headers)
    )
}

/// Returns an SQL expression for the event's priority header in lowercase. `replace` handles the Turkish locale, in
/// which `lower` would turn the `I` of `HIGH` into a dotless letter.
fn priority(headers: &str) -> String {
    format!("lower(replace(trim({headers} ->> '{PRIORITY_HEADER}'), 'I', 'i'))")
}

fn tenant(headers: &str) -> String {
    format!("coalesce(substr({headers} ->> '{TENANT_HEADER}', 1, {TENANT_LENGTH}), '')")
}
