//! Admin queries for sessions and their claimed deliveries. Only the session documents record claims; a delivery's own
//! document does not.

use std::collections::HashSet;

use mongodb::bson::doc;
use relaybus::registry::HandlerId;
use relaybus::store::operate::Session;
use relaybus::{Result, clock::Timestamp};

use super::Operator;
use crate::mongodb::connection::Collection;
use crate::mongodb::connection::commands::{Commands, Query};
use crate::mongodb::dispatch::lease::document::{SessionDocument, peers};
use crate::mongodb::dispatch::lease::takeover::own_clock;
use crate::mongodb::encoding::documents::{Row, number_at};

/// A lookup of which session holds a delivery. Each session is paired with the `_id` and claim counter of every
/// delivery that its document lists.
#[derive(Default)]
pub(super) struct Holders(Vec<(SessionDocument, HashSet<(String, i64)>)>);

impl Holders {
    /// Returns the name of the session that holds this delivery, if any does.
    pub(super) fn of(&self, row: &Row) -> Option<&str> {
        let (peer, listed) = self.0.iter().find(|(peer, _)| peer.owns(row))?;
        listed
            .contains(&(format!("{:?}", row.id), row.claims))
            .then_some(&peer.lease.owner)
    }
}

impl Operator {
    pub(super) async fn read_sessions(
        &self,
        now: Timestamp,
        monotonic: Timestamp,
    ) -> Result<Vec<Session>> {
        let fields =
            doc! { "x": 1, "ls": 1, "ck": 1, "hs": 1, "millis": { "$subtract": ["$$NOW", "$r"] } };
        let all = Query::on(Collection::SESSIONS, doc! {}).then(doc! { "$project": fields });
        let mut sessions = Vec::new();
        for document in self.admin_commands().fetch(vec![all]).await? {
            let SessionDocument {
                lease, handlers, ..
            } = SessionDocument::read(&document);
            let left = if lease.clock == own_clock() {
                lease.expires_at.saturating_sub(monotonic.as_micros())
            } else {
                // The session's expiry was measured on the monotonic clock of another machine or process, which cannot
                // be compared with this one. So estimate the remaining lease from the server time that has passed since
                // its last renewal.
                let passed: i64 = number_at(&document, "millis").unwrap_or(0);
                lease.lease.saturating_sub(passed.saturating_mul(1_000))
            };
            let expires_at = Timestamp::from_micros(now.as_micros().saturating_add(left));
            sessions.push(Session {
                owner: lease.owner,
                handlers,
                expires_at,
            });
        }
        Ok(sessions)
    }
}

/// Reads the sessions that own the bucket of any of these deliveries, and therefore may have claimed them.
pub(super) async fn holders_of(commands: &mut Commands<'_>, rows: &[Row]) -> Result<Holders> {
    let mut holders = Holders::default();
    if rows.iter().all(|row| row.bucket.is_none()) {
        return Ok(holders);
    }
    for peer in peers(commands).await? {
        if rows.iter().any(|row| peer.owns(row)) {
            let listed = peer
                .listed()
                .map(|(id, claims)| (format!("{id:?}"), claims))
                .collect();
            holders.0.push((peer, listed));
        }
    }
    Ok(holders)
}

/// Returns all deliveries that sessions currently hold, optionally only those of one handler.
pub(super) async fn held(
    commands: &mut Commands<'_>,
    handler: Option<&HandlerId>,
) -> Result<Vec<Row>> {
    let mut held = Vec::new();
    for peer in peers(commands).await? {
        if handler.is_none_or(|handler| peer.handlers.contains(handler)) {
            let in_flight = peer.in_flight(commands).await?;
            held.extend(in_flight.into_iter().map(|one| one.row));
        }
    }
    held.retain(|row| handler.is_none() || row.handler.as_ref() == handler);
    Ok(held)
}
