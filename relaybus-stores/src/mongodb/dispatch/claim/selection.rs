//! The last part of a claim: chooses which of the runs that were read are returned, and loads their events.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use mongodb::bson::doc;
use relaybus::event::{EventId, RawPayload};
use relaybus::store::{Claimed, Run};
use relaybus::{Envelope, Error, Result, clock::Timestamp, observe::ErrorInfo};

use super::limits::ClaimLimits;
use super::runs::CandidateRun;
use crate::mongodb::dispatch::Sessions;
use crate::mongodb::dispatch::lease::session::{HeldRun, MongoSession};
use crate::mongodb::dispatch::settle::{dead_letter_update, park_update};
use crate::mongodb::encoding::documents::{Row, due_field, event_id, fence};

const UNREADABLE: &str = "the event of this delivery cannot be read, because another program deleted or changed it: publish it again";

type Events = HashMap<EventId, (Arc<Envelope<RawPayload>>, Timestamp)>;

/// Removes from `found` the runs that do not fit the limits in `left`. The next claim finds the removed runs again.
///
/// Runs with earlier due times are preferred. In a claim from priority and tenant queues, the runs keep their order
/// instead, because the dispatcher has chosen the order of those queues.
pub(super) fn choose(
    session: &mut MongoSession,
    left: &mut ClaimLimits<'_>,
    found: &mut Vec<CandidateRun>,
) {
    if left.queues.is_none() {
        found.sort_by_key(|run| run.rows.first().map(|row| (row.due, row.position)));
    }
    // Deduplicate the runs: MongoDB can return a document twice if a concurrent write moves it within the index.
    let mut seen = HashSet::new();
    found.retain_mut(|CandidateRun { rows, exhausts_key }| {
        let Some(
            head @ Row {
                handler: Some(id),
                bucket: Some(bucket),
                ..
            },
        ) = rows.first()
        else {
            return false;
        };
        // Skip a bucket that the sweep of this dispatch cycle has just decided to give up.
        let own = session
            .handlers
            .get_mut(id)
            .filter(|own| own.buckets.active().has(*bucket));
        let Some(handler) = own.filter(|_| seen.insert(head.delivery_id())) else {
            return false;
        };
        let has_slot = left.runs_of(id) > 0;
        let length = rows
            .iter()
            .take_while(|row| has_slot && left.take_delivery(row.bytes))
            .count();
        match (length, &head.key) {
            (0, Some(key)) => handler.scanner.put_back(key.clone(), head.due),
            (0, None) => {
                handler.scanner.unkeyed_low_water_mark =
                    handler.scanner.unkeyed_low_water_mark.min(head.due)
            }
            _ => left.take_run(id),
        }
        *exhausts_key &= length == rows.len();
        rows.truncate(length);
        length > 0
    });
}

impl Sessions {
    /// Loads the events of the chosen runs. Returns each run in two forms: a `Run` with the events for the dispatcher,
    /// and a `HeldRun` with which the session tracks the claim.
    ///
    /// If the event of a run's first delivery is missing or incomplete, that delivery is dead-lettered. It can never
    /// run, and every later claim would otherwise select it again.
    pub(super) async fn load_events(
        &self,
        session: &mut MongoSession,
        mut found: Vec<CandidateRun>,
        is_queued: bool,
        now: Timestamp,
    ) -> Result<(Vec<Run>, Vec<HeldRun>)> {
        let mut commands = self.commands(session, "read events").in_one_snapshot();
        let mut events = Events::new();
        take_events(&mut events, found.iter_mut().flat_map(|run| &mut run.rows));
        let missing = missing(&found, &events).into_iter().map(event_id).collect();
        let mut read: Vec<Row> = commands.rows_by_id(missing, doc! {}).await?;
        take_events(&mut events, &mut read);
        let (mut runs, mut held, mut dead_letters) = (Vec::new(), Vec::new(), Vec::new());
        for CandidateRun { rows, exhausts_key } in found {
            let mut run = Run {
                deliveries: rows
                    .iter()
                    .map_while(|row| claimed(row, session.epoch, &events))
                    .collect(),
            };
            if is_queued && let Some((head, row)) = run.deliveries.first_mut().zip(rows.first()) {
                head.queue = Some(row.queue.clone().unwrap_or_default());
            }
            if !run.deliveries.is_empty() {
                let exhausts_key = exhausts_key && run.deliveries.len() == rows.len();
                held.push(HeldRun {
                    leases: run.deliveries.iter().map(|one| one.lease.clone()).collect(),
                    last_of_key: rows.last().filter(|_| exhausts_key).map(|row| row.position),
                });
                runs.push(run);
            } else if let Some(row) = rows.into_iter().next()
                && let Some(id) = row.handler
            {
                let error = ErrorInfo::of(&Error::store(UNREADABLE, None)).to_json();
                let dead_letter_update = if session.parks(&id, row.key.as_ref()) {
                    park_update(&id, row.due, &error, now)
                } else {
                    dead_letter_update(&id, due_field(row.key.as_ref()), &error, now)
                };
                dead_letters.push((fence(vec![row.id], row.claims), dead_letter_update));
                if let Some((handler, key)) = session.handlers.get_mut(&id).zip(row.key) {
                    handler.scanner.continue_key(key, row.due);
                }
            }
        }
        commands.update(dead_letters).await?;
        Ok((runs, held))
    }
}

fn take_events<'r>(events: &mut Events, rows: impl IntoIterator<Item = &'r mut Row>) {
    for row in rows {
        if let Some((event, stored_at)) = row.take_event().zip(row.stored_at) {
            events.insert(event.id.clone(), (Arc::new(event), stored_at));
        }
    }
}

fn missing<'f>(found: &'f [CandidateRun], events: &Events) -> HashSet<&'f EventId> {
    let ids = found
        .iter()
        .flat_map(|run| &run.rows)
        .filter_map(|row| row.event_id.as_ref());
    ids.filter(|id| !events.contains_key(*id)).collect()
}

fn claimed(row: &Row, epoch: i64, events: &Events) -> Option<Claimed> {
    let lease = row.lease(epoch)?;
    let (event, stored_at) = events.get(&lease.event_id)?;
    let event = Arc::clone(event);
    Some(Claimed::new(lease, event, row.attempts, *stored_at))
}
