//! The first read of a turn: due deliveries without a key, keys that have due deliveries, and for a
//! sweep the other sessions and the pauses. It is one command, so an idle worker sends no other.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use mongodb::bson::{Bson, Document, RawDocument, RawDocumentBuf, doc};
use relaybus::event::OrderingKey;
use relaybus::registry::HandlerId;
use relaybus::store::queues::QueueEntry;
use relaybus::store::{PauseSet, RateLimit};
use relaybus::{Result, clock::Timestamp};

use super::paused::target_in;
use super::queues::entry_in;
use super::search::{Candidate, Search};
use super::wanted::Wanted;
use crate::background::instant;
use crate::mongodb::connection::commands::Query;
use crate::mongodb::documents::{Row, field, id_of, long, number_at};
use crate::mongodb::error::malformed;
use crate::mongodb::inner::Inner;
use crate::mongodb::lease::document::Peer;
use crate::mongodb::lease::session::{Handler, MongoSession};
use crate::mongodb::rate_limits::rate_limit_in;

/// Deliveries of a window, and keys of a page of a walk.
const WINDOW: usize = 256;
const PAGE: usize = 1_000;
/// Handlers of one query. The server merges at most 200 ranges of an index without sorting.
const MERGED: usize = 64;
/// How far a claim looks back, in microseconds, for commits that no change stream told of.
const LOOK_BACK: i64 = 1_000_000;

#[derive(Debug, Default)]
pub(super) struct Scanned {
    pub(super) unkeyed: Vec<Row>,
    /// A query of those ended at its limit.
    pub(super) more: bool,
    pub(super) sessions: Vec<Peer>,
    pub(super) server_time: Option<Timestamp>,
    /// When the newest event was stored, if that is in the future.
    pub(super) ahead: Option<Timestamp>,
    /// For each search, the oldest due deliveries if it asks for them.
    pub(super) found: Vec<Vec<QueueEntry>>,
    paused: PauseSet,
    rate_limits: Vec<RateLimit>,
}

/// Handlers that share a query, and its limit.
type Group<'w> = (Vec<&'w HandlerId>, usize);

impl Inner {
    pub(super) async fn scan(
        &self,
        session: &mut MongoSession,
        wanted: &Wanted<'_>,
        mut queries: Vec<Query<'_>>,
    ) -> Result<Scanned> {
        let reads_pauses = !std::mem::replace(&mut session.paused.is_current, true);
        if reads_pauses {
            let fields = doc! { "is": "pause", "h": 1, "k": 1 };
            queries.push(Query {
                collection: &self.server.pauses,
                stages: vec![doc! { "$project": fields }],
            });
        }
        let reads_limits = reads_pauses && self.options.scheduling;
        queries.extend(reads_limits.then(|| self.all_rate_limits()));
        let mut scanned = self.scan_once(session, wanted, queries).await?;
        if reads_limits {
            session.rate_limits = Some(std::mem::take(&mut scanned.rate_limits));
        }
        if reads_pauses && scanned.paused != session.paused.set {
            // What was read beside them was chosen by the pauses before.
            session.paused.set = std::mem::take(&mut scanned.paused);
            for handler in session.handlers.values_mut() {
                handler.search = Search::default();
            }
            let anew = self.scan_once(session, wanted, Vec::new()).await?;
            (scanned.unkeyed, scanned.more) = (anew.unkeyed, anew.more);
        }
        Ok(scanned)
    }

    async fn scan_once(
        &self,
        session: &mut MongoSession,
        wanted: &Wanted<'_>,
        mut queries: Vec<Query<'_>>,
    ) -> Result<Scanned> {
        let (groups, keyed) = match wanted.queues {
            Some(claim) => {
                queries.extend(self.queue_reads(session, claim, wanted.now));
                (Vec::new(), Vec::new())
            }
            None => groups(session, wanted),
        };
        let oldest = wanted
            .searches
            .iter()
            .enumerate()
            .filter(|(_, search)| search.after.is_none());
        queries.extend(oldest.map(|(place, search)| self.oldest_queued(search, place, wanted.now)));
        queries.extend(
            groups
                .iter()
                .map(|group| self.unkeyed(session, group, wanted.now)),
        );
        queries.extend(
            keyed
                .chunks(MERGED)
                .map(|ids| self.window(session, ids, wanted.now)),
        );
        let mut commands = self.server.to("claim deliveries").within(session.limit());
        let (mut scanned, mut keys, sent) = (Scanned::default(), Vec::new(), instant());
        scanned.found.resize(wanted.searches.len(), Vec::new());
        for document in commands.ask(queries).await? {
            match field(&document, "is").and_then(|is| is.as_str()) {
                Some("session") => {
                    let told = document.get_datetime("now").map_err(malformed)?;
                    scanned.server_time = Some(self.server.clock.learn(sent, told));
                    scanned.sessions.push(Peer::read(&document));
                }
                Some("ahead") => {
                    scanned.ahead = number_at(&document, "at").map(Timestamp::from_micros)
                }
                Some("pause") => scanned.paused.extend(target_in(&document)),
                Some("limit") => scanned.rate_limits.extend(rate_limit_in(&document)),
                Some("queued") => {
                    let place: Option<usize> = number_at(&document, "search");
                    if let Some(found) = place.and_then(|place| scanned.found.get_mut(place)) {
                        found.extend(entry_in(&document));
                    }
                }
                Some(_) => keys.push(document),
                None => scanned
                    .unkeyed
                    .push(Row::read(&document).map_err(malformed)?),
            }
        }
        for group in &groups {
            scanned.more |= move_on(session, group, &scanned.unkeyed, wanted.now);
        }
        for ids in keyed.chunks(MERGED) {
            take_in_window(session, ids, &keys, wanted);
        }
        self.walk(session, wanted, keyed).await?;
        Ok(scanned)
    }

    /// The next page of each walk whose window has not brought enough.
    async fn walk(
        &self,
        session: &mut MongoSession,
        wanted: &Wanted<'_>,
        keyed: Vec<&HandlerId>,
    ) -> Result<()> {
        let mut commands = self.server.to("claim deliveries").within(session.limit());
        let mut walks = Vec::new();
        for id in keyed {
            if let Some(Handler { search, .. }) = session.handlers.get_mut(id)
                && (wanted.sweeps || search.needs_keys(wanted.runs_of(id)))
            {
                walks.extend(search.walk.as_ref().map(|after| (id, self.page(id, after))));
            }
        }
        let (walking, pages): (Vec<_>, _) = walks.into_iter().unzip();
        let heads = commands.ask(pages).await?;
        for (id, handler) in session
            .handlers
            .iter_mut()
            .filter(|(id, _)| walking.contains(id))
        {
            let heads = of_handler(&heads, id);
            if heads.len() == PAGE && !heads.is_sorted_by_key(|head| head.key.as_str()) {
                // It did not jump, so these may be any of the keys: the page is read again.
                self.sorts_pages.store(true, Ordering::Relaxed);
                continue;
            }
            let last = heads.iter().map(|head| head.key.as_str()).max();
            handler.search.walk = last.filter(|_| heads.len() == PAGE).map(str::to_owned);
            offer(heads, handler, wanted);
        }
        Ok(())
    }

    fn unkeyed(&self, session: &MongoSession, (ids, limit): &Group<'_>, now: i64) -> Query<'_> {
        let handlers = || ids.iter().filter_map(|id| session.handlers.get(*id));
        let from = handlers().map(|handler| handler.search.unkeyed_from).min();
        let held: Vec<Bson> = handlers()
            .flat_map(|handler| handler.held.unkeyed.values())
            .map(id_of)
            .collect();
        let mut filter = doc! {
            "h": any_of(ids), "u": { "$gte": from, "$lte": now },
            "l": { "$in": handlers().next().map(Handler::claimed) },
        };
        if !held.is_empty() {
            filter.insert("_id", doc! { "$nin": held });
        }
        self.server.query(filter).first(*limit, doc! { "u": 1 })
    }

    /// It has no condition on buckets or keys: the limit bounds what the server steps over.
    fn window(&self, session: &MongoSession, ids: &[&HandlerId], now: i64) -> Query<'_> {
        let from = ids
            .iter()
            .filter_map(|id| Some(session.handlers.get(*id)?.search.keyed_from))
            .min();
        let keys = doc! {
            "_id": { "h": "$h", "k": "$k" }, "l": { "$first": "$l" },
            "d": { "$min": "$d" }, "n": { "$max": "$n" }, "rows": { "$sum": 1 },
            "end": { "$max": "$d" },
        };
        self.server
            .query(doc! { "h": any_of(ids), "d": { "$gte": from, "$lte": now } })
            .first(WINDOW, doc! { "d": 1 })
            .then(doc! { "$group": keys })
            .then(doc! { "$set": { "is": "key", "h": "$_id.h", "_id": "$_id.k" } })
    }

    /// The server jumps from key to key only if the index answers all conditions, as it does not
    /// for `$exists`, and the group has nothing but `$first`.
    fn page(&self, id: &HandlerId, after: &str) -> Query<'_> {
        let first = doc! { "_id": "$k", "h": { "$first": "$h" }, "l": { "$first": "$l" }, "d": { "$first": "$d" } };
        let heads = self
            .server
            .query(doc! { "h": id.as_str(), "k": { "$gt": after }, "l": { "$gte": 0 } })
            .then(doc! { "$sort": { "h": 1, "k": 1, "n": 1 } })
            .then(doc! { "$group": first });
        if self.sorts_pages.load(Ordering::Relaxed) {
            heads.first(PAGE, doc! { "_id": 1 })
        } else {
            heads.then(doc! { "$limit": long(PAGE) })
        }
    }
}

fn any_of(ids: &[&HandlerId]) -> Document {
    doc! { "$in": ids.iter().map(|id| id.as_str()).collect::<Vec<_>>() }
}

/// Who shares a query for deliveries without a key, and who needs keys. A handler with fewer slots
/// than the claim has its own query, or its backlog would hide the others.
fn groups<'w>(
    session: &mut MongoSession,
    wanted: &Wanted<'w>,
) -> (Vec<Group<'w>>, Vec<&'w HandlerId>) {
    let (mut groups, mut keyed, mut alike) = (Vec::new(), Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for (&id, &limit) in &wanted.slots {
        let Some(handler) = session
            .handlers
            .get_mut(id)
            .filter(|handler| !handler.buckets.claimed().is_empty())
            .filter(|_| !session.paused.set.blocks(id, None))
        else {
            continue;
        };
        if session.scheduled.contains(id) {
            // Only its keys are scanned.
        } else if limit < wanted.runs {
            groups.push((vec![id], limit));
        } else {
            alike.entry(handler.claimed()).or_default().push(id);
        }
        if handler.search.needs_keys(limit) {
            keyed.push(id);
        }
    }
    groups.extend(
        alike
            .values()
            .flat_map(|ids| ids.chunks(MERGED))
            .map(|ids| (ids.to_vec(), wanted.runs)),
    );
    (groups, keyed)
}

/// Moves the group's place behind what was read. Whether its query ended at its limit.
fn move_on(session: &mut MongoSession, (ids, limit): &Group<'_>, rows: &[Row], now: i64) -> bool {
    let mut rows = rows
        .iter()
        .filter(|row| row.handler.as_ref().is_some_and(|id| ids.contains(&id)));
    let last = rows.nth(limit - 1).map(|row| row.due);
    for (_, handler) in session
        .handlers
        .iter_mut()
        .filter(|(id, _)| ids.contains(id))
    {
        handler.search.unkeyed_from = last.unwrap_or(now.saturating_sub(LOOK_BACK));
    }
    last.is_some()
}

fn take_in_window(
    session: &mut MongoSession,
    ids: &[&HandlerId],
    keys: &[RawDocumentBuf],
    wanted: &Wanted<'_>,
) {
    let keys: Vec<Vec<Key>> = ids.iter().map(|id| of_handler(keys, id)).collect();
    let is_full = keys.iter().flatten().map(|key| key.rows).sum::<usize>() >= WINDOW;
    let end = keys.iter().flatten().map(|key| key.last_due).max();
    for (id, keys) in ids.iter().zip(keys) {
        let Some(handler) = session.handlers.get_mut(*id) else {
            continue;
        };
        // A walk that is under way may have passed keys that lie behind the window, and may last
        // as long as a backlog does. So the window moves on beside it, step by step.
        let recent = wanted.now.saturating_sub(LOOK_BACK);
        let end = end.filter(|_| is_full && handler.search.walk.is_some());
        handler.search.keyed_from = end.map_or(recent, |end| end.saturating_add(1).min(recent));
        if is_full {
            handler.search.walk.get_or_insert_default();
        }
        offer(keys, handler, wanted);
    }
}

/// What a window or a walk tells of a key.
struct Key {
    key: OrderingKey,
    bucket: u8,
    due: i64,
    last_due: i64,
    /// The last position that was seen; a walk does not tell.
    last: i64,
    rows: usize,
}

fn of_handler(keys: &[RawDocumentBuf], id: &HandlerId) -> Vec<Key> {
    let keys = keys
        .iter()
        .filter(|key| key.get_str("h").ok() == Some(id.as_str()));
    keys.filter_map(|key| Key::read(key)).collect()
}

/// Those that are due longest come first.
fn offer(mut keys: Vec<Key>, handler: &mut Handler, wanted: &Wanted<'_>) {
    keys.sort_by_key(|key| (key.due, key.last));
    for key in keys {
        key.offer_to(handler, wanted);
    }
}

impl Key {
    fn read(document: &RawDocument) -> Option<Self> {
        Some(Self {
            key: OrderingKey::stored(document.get_str("_id").ok()?.to_owned()),
            bucket: number_at(document, "l")?,
            due: number_at(document, "d")?,
            last_due: number_at(document, "end").unwrap_or(i64::MIN),
            last: number_at(document, "n").unwrap_or(i64::MAX),
            rows: number_at(document, "rows").unwrap_or(1),
        })
    }

    fn offer_to(self, handler: &mut Handler, wanted: &Wanted<'_>) {
        if let Some(run) = handler.held.runs.get_mut(&self.key) {
            run.ends_key_at = run
                .ends_key_at
                .filter(|&end| self.last == end && self.rows <= run.leases.len());
        } else if self.due <= wanted.now && handler.buckets.claimed().has(self.bucket) {
            let is_long = self.rows > wanted.run_length;
            handler.search.offer(
                Candidate {
                    key: self.key,
                    due: self.due,
                    is_long,
                    goes_on: false,
                },
                wanted.now,
            );
        }
    }
}
