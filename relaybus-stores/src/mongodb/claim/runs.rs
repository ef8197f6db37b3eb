//! The runs of keys: each is read from its first unfinished delivery on, whatever led to the key.

use std::collections::{BTreeMap, HashMap};

use mongodb::bson::doc;
use relaybus::Result;
use relaybus::event::OrderingKey;
use relaybus::registry::HandlerId;
use relaybus::store::lane_of;

use super::search::Candidate;
use super::wanted::Wanted;
use crate::mongodb::connection::commands::{Query, rows};
use crate::mongodb::documents::{Row, bucket_of};
use crate::mongodb::inner::Inner;
use crate::mongodb::lease::session::{Handler, MongoSession};

/// Keys of one query; each may have 64 KiB.
const KEYS_OF_A_QUERY: usize = 100;

/// Deliveries that can be handed out as a run; never none.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) rows: Vec<Row>,
    /// Their key has no others.
    pub(super) is_all: bool,
}

/// Keys of a handler that one query reads, in the order of the index.
struct Probe<'w> {
    handler: &'w HandlerId,
    keys: Vec<Candidate>,
    limit: usize,
}

impl Inner {
    /// The runs of the keys that are next. Those that became due after `before` would lose against
    /// what the claim has found already.
    pub(super) async fn read_runs(
        &self,
        session: &mut MongoSession,
        wanted: &Wanted<'_>,
        before: i64,
    ) -> Result<Vec<Found>> {
        let probes = probes(next_keys(session, wanted.clone(), before), wanted);
        let queries = probes.iter().map(|probe| self.runs_of(probe)).collect();
        let answer = self
            .server
            .to("claim deliveries")
            .within(session.limit())
            .in_one_snapshot()
            .ask(queries)
            .await?;
        let mut read = HashMap::<(HandlerId, OrderingKey), Vec<Row>>::new();
        for row in rows(answer)? {
            if let Some(name) = row.handler.clone().zip(row.key.clone()) {
                read.entry(name).or_default().push(row);
            }
        }
        let mut found = Vec::new();
        for Probe {
            handler,
            keys,
            mut limit,
        } in probes
        {
            let Some(Handler { search, .. }) = session.handlers.get_mut(handler) else {
                continue;
            };
            for Candidate { key, due, .. } in keys {
                let mut rows = read
                    .remove(&(handler.clone(), key.clone()))
                    .unwrap_or_default();
                rows.sort_by_key(|row| row.position);
                limit = limit.saturating_sub(rows.len());
                match rows.first() {
                    Some(head) if head.due > wanted.now => search.block(key, head.due),
                    Some(_) => {
                        let length = run_length(&rows, wanted);
                        let is_all = limit > 0 && length == rows.len();
                        rows.truncate(length);
                        found.push(Found { rows, is_all });
                    }
                    // The keys before it have used up the query.
                    None if limit == 0 => search.put_back(key, due),
                    None => {}
                }
            }
        }
        Ok(found)
    }

    fn runs_of(&self, probe: &Probe<'_>) -> Query<'_> {
        let keys: Vec<&str> = probe.keys.iter().map(|one| one.key.as_str()).collect();
        let filter = doc! { "h": probe.handler.as_str(), "k": { "$in": keys }, "l": { "$gte": 0 } };
        self.server
            .query(filter)
            .first(probe.limit, doc! { "k": 1, "n": 1 })
    }
}

/// A run ends before what is not due, and all its deliveries have the same `claims`. A delivery that was claimed before
/// runs alone, so that it is the only one charged if it crashes its worker again. `settle` records the exceptions.
fn run_length(rows: &[Row], wanted: &Wanted<'_>) -> usize {
    let fresh = rows.iter().take_while(|row| {
        let may_join = row.claims == row.rejoins_at && row.attempts == 0;
        may_join && row.claims == rows[0].claims && row.due <= wanted.now
    });
    fresh.count().clamp(1, wanted.run_length)
}

fn next_keys<'w>(
    session: &mut MongoSession,
    mut left: Wanted<'w>,
    before: i64,
) -> BTreeMap<&'w HandlerId, Vec<Candidate>> {
    let mut next = BTreeMap::<_, Vec<_>>::new();
    while left.deliveries > 0 {
        let open = left.slots.keys().copied().filter(|id| left.runs_of(id) > 0);
        let oldest = open
            .filter_map(|id| Some((session.handlers.get(id)?.search.next_due()?, id)))
            .min();
        let Some((_, id)) = oldest.filter(|&(due, _)| due <= before) else {
            break;
        };
        if let Some(handler) = session.handlers.get_mut(id)
            && let Some(candidate) = handler.search.take()
            && handler
                .buckets
                .claimed()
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

/// The server plans each query, so keys that seem to have few deliveries share one.
fn probes<'w>(
    next: BTreeMap<&'w HandlerId, Vec<Candidate>>,
    wanted: &Wanted<'_>,
) -> Vec<Probe<'w>> {
    let count = next.values().map(Vec::len).sum::<usize>().max(1);
    let each = wanted.run_length.min(wanted.deliveries.div_ceil(count));
    let mut probes = Vec::new();
    for (handler, keys) in next {
        let (long, mut short): (Vec<_>, Vec<_>) = keys.into_iter().partition(|key| key.is_long);
        // One more tells whether that was all.
        probes.extend(long.into_iter().map(|key| Probe {
            handler,
            keys: vec![key],
            limit: wanted.run_length + 1,
        }));
        short.sort_by(|a, b| a.key.as_str().cmp(b.key.as_str()));
        while !short.is_empty() {
            let keys = short.split_off(short.len().saturating_sub(KEYS_OF_A_QUERY));
            probes.push(Probe {
                handler,
                limit: keys.len() * each + 1,
                keys,
            });
        }
    }
    probes
}
