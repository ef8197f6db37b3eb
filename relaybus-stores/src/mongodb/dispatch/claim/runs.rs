//! Reads the runs of *candidate keys*: the ordering keys that may have due deliveries, according to a scan. A run is
//! always read from the key's head, regardless of which of its deliveries the scan found.

use std::collections::{BTreeMap, HashMap};

use mongodb::bson::doc;
use relaybus::Result;
use relaybus::event::OrderingKey;
use relaybus::registry::HandlerId;
use relaybus::store::lane_of;

use super::limits::ClaimLimits;
use crate::mongodb::connection::commands::{Query, rows};
use crate::mongodb::dispatch::Sessions;
use crate::mongodb::dispatch::lease::session::{MongoSession, SessionHandler};
use crate::mongodb::dispatch::scan::state::Candidate;
use crate::mongodb::encoding::documents::{Row, bucket_of};

/// The maximum number of ordering keys in one query. It bounds the command's size, because a key can be 64 KiB long.
const KEYS_PER_QUERY: usize = 100;

/// Deliveries that can be claimed together as one run. `rows` is never empty.
#[derive(Debug)]
pub(super) struct CandidateRun {
    pub(super) rows: Vec<Row>,
    /// Whether `rows` contains all unfinished deliveries of the handler and key.
    pub(super) exhausts_key: bool,
}

/// One query for the unfinished deliveries of several ordering keys of one handler. `keys` is sorted as the server
/// returns them, and `limit` bounds the number of deliveries for all keys together.
struct RunQuery<'w> {
    handler: &'w HandlerId,
    keys: Vec<Candidate>,
    limit: usize,
}

impl Sessions {
    /// Reads a run for each of the next candidate keys, which it takes from the handlers' in-memory queues. It stops at
    /// the first key whose due time is later than `before`. The caller has already found enough deliveries without a
    /// key that were due by `before`, and older deliveries are claimed first.
    pub(super) async fn read_runs(
        &self,
        session: &mut MongoSession,
        limits: &ClaimLimits<'_>,
        before: i64,
    ) -> Result<Vec<CandidateRun>> {
        let run_queries = run_queries(next_keys(session, limits.clone(), before), limits);
        let queries = run_queries.iter().map(runs_of).collect();
        let commands = self.commands(session, "claim deliveries");
        let result = commands.in_one_snapshot().fetch(queries).await?;
        let mut read = HashMap::<(HandlerId, OrderingKey), Vec<Row>>::new();
        for row in rows(result)? {
            if let Some(name) = row.handler.clone().zip(row.key.clone()) {
                read.entry(name).or_default().push(row);
            }
        }
        let mut found = Vec::new();
        for RunQuery {
            handler,
            keys,
            mut limit,
        } in run_queries
        {
            let Some(SessionHandler { scanner, .. }) = session.handlers.get_mut(handler) else {
                continue;
            };
            for Candidate { key, due, .. } in keys {
                let mut rows = read
                    .remove(&(handler.clone(), key.clone()))
                    .unwrap_or_default();
                rows.sort_by_key(|row| row.position);
                limit = limit.saturating_sub(rows.len());
                match rows.first() {
                    Some(head) if head.due > limits.now => {
                        scanner.block(key, head.due, head.is_reserved)
                    }
                    Some(_) => {
                        let length = run_length(&rows, limits);
                        let exhausts_key = limit > 0 && length == rows.len();
                        rows.truncate(length);
                        found.push(CandidateRun { rows, exhausts_key });
                    }
                    // Several keys shared one query, and the earlier ones used up its row limit, so this key may have
                    // deliveries that were not returned. Keep it for the next claim.
                    None if limit == 0 => scanner.put_back(key, due),
                    None => {}
                }
            }
        }
        Ok(found)
    }
}

fn runs_of(query: &RunQuery<'_>) -> Query {
    let keys: Vec<&str> = query.keys.iter().map(|one| one.key.as_str()).collect();
    let filter = doc! { "h": query.handler.as_str(), "k": { "$in": keys }, "l": { "$gte": 0 } };
    Query::outbox(filter).top(query.limit, doc! { "k": 1, "n": 1 })
}

/// Returns how many of a key's deliveries form the run. A run ends before a delivery that is not due or has been
/// claimed a different number of times than the head.
///
/// A delivery that was claimed before runs alone: if it crashes its worker again, no other delivery loses an attempt.
/// The exception is a delivery that was released from a run without a crash, and has no counted attempt. Such a release
/// stores the new claim counter in `rejoins_at`, so `claims == rejoins_at` holds until another claim ends. For a
/// delivery that was never claimed, both are 0.
fn run_length(rows: &[Row], limits: &ClaimLimits<'_>) -> usize {
    let fresh = rows.iter().take_while(|row| {
        let may_join = row.claims == row.rejoins_at && row.attempts == 0;
        may_join && row.claims == rows[0].claims && row.due <= limits.now
    });
    fresh.count().clamp(1, limits.run_length)
}

fn next_keys<'w>(
    session: &mut MongoSession,
    mut left: ClaimLimits<'w>,
    before: i64,
) -> BTreeMap<&'w HandlerId, Vec<Candidate>> {
    let mut next = BTreeMap::<_, Vec<_>>::new();
    while left.deliveries > 0 {
        let open = left.slots.keys().copied().filter(|id| left.runs_of(id) > 0);
        let oldest = open
            .filter_map(|id| Some((session.handlers.get(id)?.scanner.next_due()?, id)))
            .min();
        let Some((_, id)) = oldest.filter(|&(due, _)| due <= before) else {
            break;
        };
        if let Some(handler) = session.handlers.get_mut(id)
            && let Some(candidate) = handler.scanner.take()
            && handler
                .buckets
                .active()
                .has(bucket_of(lane_of(candidate.key.as_str())))
            && !session.paused.set.blocks(id, Some(&candidate.key))
            && !handler.held.runs.contains_key(&candidate.key)
        {
            left.take_run(id);
            left.deliveries = left.deliveries.saturating_sub(if candidate.is_long {
                left.run_length
            } else {
                1
            });
            next.entry(id).or_default().push(candidate);
        }
    }
    next
}

/// Distributes the ordering keys in `next` over the queries that will read their runs. The server spends time on
/// planning each query, so keys that probably have few deliveries share a query. A key that may have more deliveries
/// than fit in one run (`is_long`) gets its own query, because it could use up the row limit of a shared one.
fn run_queries<'w>(
    next: BTreeMap<&'w HandlerId, Vec<Candidate>>,
    limits: &ClaimLimits<'_>,
) -> Vec<RunQuery<'w>> {
    let count = next.values().map(Vec::len).sum::<usize>().max(1);
    let each = limits.run_length.min(limits.deliveries.div_ceil(count));
    let mut run_queries = Vec::new();
    for (handler, keys) in next {
        let (long, mut short): (Vec<_>, Vec<_>) = keys.into_iter().partition(|key| key.is_long);
        // Read one extra delivery, to learn whether the key has more after this run.
        run_queries.extend(long.into_iter().map(|key| RunQuery {
            handler,
            keys: vec![key],
            limit: limits.run_length + 1,
        }));
        short.sort_by(|a, b| a.key.as_str().cmp(b.key.as_str()));
        while !short.is_empty() {
            let keys = short.split_off(short.len().saturating_sub(KEYS_PER_QUERY));
            run_queries.push(RunQuery {
                handler,
                limit: keys.len() * each + 1,
                keys,
            });
        }
    }
    run_queries
}
