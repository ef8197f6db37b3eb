//! The first read of a dispatch cycle. It finds due deliveries without a key and keys that have due deliveries. In a
//! sweep, it also reads the other sessions and the pauses. These queries are combined into one command, so an idle
//! worker's poll needs only one read.
//!
//! Keys are normally found by reading a limited number of the oldest due deliveries (the *window*). If that query
//! reaches its limit, it may have missed keys, so the session also reads the head of every key, page by page (the
//! *walk*).

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use mongodb::bson::{Bson, Document, RawDocument, RawDocumentBuf, doc};
use relaybus::event::OrderingKey;
use relaybus::registry::HandlerId;
use relaybus::store::queues::QueueEntry;
use relaybus::store::{PauseSet, RateLimit};
use relaybus::{Result, clock::Timestamp};

use super::limits::ClaimLimits;
use super::queues::{entry_in, oldest_queued, queue_reads};
use crate::background::instant;
use crate::mongodb::connection::Collection;
use crate::mongodb::connection::commands::Query;
use crate::mongodb::dispatch::Sessions;
use crate::mongodb::dispatch::lease::document::SessionDocument;
use crate::mongodb::dispatch::lease::paused::target_in;
use crate::mongodb::dispatch::lease::session::{MongoSession, SessionHandler};
use crate::mongodb::dispatch::scan::state::{Candidate, Scanner};
use crate::mongodb::dispatch::settle::rate_limits::{all_rate_limits, rate_limit_in};
use crate::mongodb::encoding::documents::{Row, field, id_of, long, number_at};
use crate::mongodb::error::malformed;

/// A scan finds the ordering keys that have work by reading the `WINDOW` oldest due deliveries. If the result is full,
/// further keys may have due deliveries beyond it. The session then also reads the head of every key, `PAGE` keys per
/// query.
const WINDOW: usize = 256;
const PAGE: usize = 1_000;
/// The maximum number of handlers that share one query. Each adds an index range, and the server merges at most 200
/// ranges without an in-memory sort.
const MAX_HANDLERS_PER_QUERY: usize = 64;
/// A scan that has read all due deliveries lets the next scan start at the due time `now - SCAN_OVERLAP`, in
/// microseconds. Starting before `now` finds deliveries that committed late and that no change stream reported.
const SCAN_OVERLAP: i64 = 1_000_000;

#[derive(Debug, Default)]
pub(super) struct Scanned {
    pub(super) unkeyed: Vec<Row>,
    /// Whether a query for deliveries without a key reached its limit, so that more may be due.
    pub(super) more: bool,
    pub(super) sessions: Vec<SessionDocument>,
    pub(super) server_time: Option<Timestamp>,
    /// When the newest event was stored, if that time is in the future. It indicates that the clock jumped backwards.
    pub(super) ahead: Option<Timestamp>,
    /// The results of the dispatcher's searches for priority and tenant queues that have work, one list per
    /// `QueueSearch`. The scan only fills the lists of searches that ask for a handler's oldest due deliveries. A
    /// search by queue name needs its own command, so `claim` fills its list afterwards.
    pub(super) found: Vec<Vec<QueueEntry>>,
    paused: PauseSet,
    rate_limits: Vec<RateLimit>,
}

/// The handlers that share one query for deliveries without a key, and that query's limit.
type Handlers<'w> = (Vec<&'w HandlerId>, usize);

impl Sessions {
    pub(super) async fn scan(
        &self,
        session: &mut MongoSession,
        limits: &ClaimLimits<'_>,
        mut queries: Vec<Query>,
    ) -> Result<Scanned> {
        let reads_pauses = !std::mem::replace(&mut session.paused.is_current, true);
        if reads_pauses {
            let fields = doc! { "is": "pause", "h": 1, "k": 1 };
            queries.push(Query {
                collection: Collection::PAUSES,
                stages: vec![doc! { "$project": fields }],
            });
        }
        let reads_limits = reads_pauses && self.db.options.scheduling;
        queries.extend(reads_limits.then(all_rate_limits));
        let mut scanned = self.scan_once(session, limits, queries).await?;
        if reads_limits {
            session.paused.rate_limits = Some(std::mem::take(&mut scanned.rate_limits));
        }
        if reads_pauses && scanned.paused != session.paused.set {
            // The pauses have changed. One command read both the pauses and the deliveries, so the queries for the
            // deliveries still used the old pauses. Scan again with the new pauses.
            session.paused.set = std::mem::take(&mut scanned.paused);
            for handler in session.handlers.values_mut() {
                handler.scanner = Scanner::default();
            }
            let rescanned = self.scan_once(session, limits, Vec::new()).await?;
            (scanned.unkeyed, scanned.more) = (rescanned.unkeyed, rescanned.more);
        }
        Ok(scanned)
    }

    async fn scan_once(
        &self,
        session: &mut MongoSession,
        limits: &ClaimLimits<'_>,
        mut queries: Vec<Query>,
    ) -> Result<Scanned> {
        let (groups, keyed) = match limits.queues {
            Some(claim) => {
                queries.extend(queue_reads(session, claim, limits.now));
                (Vec::new(), Vec::new())
            }
            None => groups(session, limits),
        };
        let oldest = limits
            .searches
            .iter()
            .enumerate()
            .filter(|(_, search)| search.after.is_none());
        queries.extend(oldest.map(|(index, search)| oldest_queued(search, index, limits.now)));
        for group in &groups {
            queries.push(unkeyed(session, group, limits.now));
        }
        // A shared window starts at its handlers' earliest mark, so those that skip deliveries need their own.
        let skips = |id: &&HandlerId| {
            session
                .handlers
                .get(*id)
                .is_some_and(|own| own.scanner.is_skipping())
        };
        let (skipping, others): (Vec<&HandlerId>, Vec<&HandlerId>) =
            keyed.iter().copied().partition(skips);
        let windows = [&skipping, &others].map(|ids| ids.chunks(MAX_HANDLERS_PER_QUERY));
        for ids in windows.clone().into_iter().flatten() {
            queries.push(keyed_query(session, ids, limits.now));
        }
        let mut commands = self.commands(session, "claim deliveries");
        let (mut scanned, mut keys, sent) = (Scanned::default(), Vec::new(), instant());
        scanned.found.resize(limits.searches.len(), Vec::new());
        for document in commands.fetch(queries).await? {
            match field(&document, "is").and_then(|is| is.as_str()) {
                Some("session") => {
                    let server_time = document.get_datetime("now").map_err(malformed)?;
                    scanned.server_time =
                        Some(self.db.connections.clock().update(sent, server_time));
                    scanned.sessions.push(SessionDocument::read(&document));
                }
                Some("ahead") => {
                    scanned.ahead = number_at(&document, "at").map(Timestamp::from_micros)
                }
                Some("pause") => scanned.paused.extend(target_in(&document)),
                Some("limit") => scanned.rate_limits.extend(rate_limit_in(&document)),
                Some("queued") => {
                    let index: Option<usize> = number_at(&document, "search");
                    if let Some(found) = index.and_then(|index| scanned.found.get_mut(index)) {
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
            scanned.more |= advance_unkeyed(session, group, &scanned.unkeyed, limits.now);
        }
        for ids in windows.into_iter().flatten() {
            advance_keyed(session, ids, &keys, limits);
        }
        self.scan_heads(session, limits, keyed).await?;
        Ok(scanned)
    }

    /// Continues each handler's paged scan over the heads of all its ordering keys, if one is in progress, and queues
    /// the keys that are due. It reads a page only if the handler has too few keys queued for this claim, or in a
    /// sweep.
    async fn scan_heads(
        &self,
        session: &mut MongoSession,
        limits: &ClaimLimits<'_>,
        keyed: Vec<&HandlerId>,
    ) -> Result<()> {
        let mut commands = self.commands(session, "claim deliveries");
        let mut head_scans = Vec::new();
        for id in keyed {
            if let Some(SessionHandler { scanner, .. }) = session.handlers.get_mut(id)
                && (limits.sweeps || scanner.needs_keys(limits.runs_of(id)))
                && !scanner.pauses_walk()
            {
                let (cursor, skips) = (scanner.head_cursor.as_ref(), scanner.has_followers);
                head_scans.extend(cursor.map(|after| (id, self.heads_query(id, after, skips))));
            }
        }
        let (scanning, pages): (Vec<_>, _) = head_scans.into_iter().unzip();
        let heads = commands.fetch(pages).await?;
        for (id, handler) in session
            .handlers
            .iter_mut()
            .filter(|(id, _)| scanning.contains(id))
        {
            let heads = of_handler(&heads, id);
            let is_full = heads.iter().map(|head| head.rows).sum::<usize>() == PAGE;
            let skips = handler.scanner.has_followers;
            if is_full && skips && !heads.is_sorted_by_key(|head| head.key.as_str()) {
                // The query has no final sort, and relies on the server returning the keys in index order. This page is
                // unsorted, so it may be an arbitrary subset, and continuing after its highest key could skip keys. The
                // next cycle reads the page again with an explicit sort.
                self.heads_need_sort.store(true, Ordering::Relaxed);
                continue;
            }
            let last = heads.iter().map(|head| head.key.as_str()).max();
            handler.scanner.head_cursor = last.filter(|_| is_full).map(str::to_owned);
            let began = handler.scanner.walk_began;
            handler.scanner.walks_arrivals = is_full && heads.iter().all(|head| head.due > began);
            handler.scanner.has_followers |= is_full && heads.len() <= PAGE / 2;
            let is_blocked = |head: &&ScannedKey| head.due > limits.now;
            handler.scanner.blocked_heads += heads.iter().filter(is_blocked).count();
            offer(heads, handler, limits);
        }
        Ok(())
    }

    /// Builds the query for the heads among the next `PAGE` deliveries after the key `after`, or with `skips`, for the
    /// heads of the next `PAGE` keys. Skipping pays only if keys have followers, because the server then reads up to
    /// 4 MiB of heads ahead, whatever the limit.
    ///
    /// The server can skip from key to key in the index only if the index alone evaluates the whole filter, which rules
    /// out `$exists`, and if the `$group` uses only `$first`.
    fn heads_query(&self, id: &HandlerId, after: &str, skips: bool) -> Query {
        let mut first = doc! { "_id": "$k", "h": { "$first": "$h" }, "l": { "$first": "$l" }, "d": { "$first": "$d" } };
        first.insert("ro", doc! { "$first": "$ro" });
        let mut heads =
            Query::outbox(doc! { "h": id.as_str(), "k": { "$gt": after }, "l": { "$gte": 0 } })
                .then(doc! { "$sort": { "h": 1, "k": 1, "n": 1 } });
        if !skips {
            first.insert("rows", doc! { "$sum": 1 });
            heads = heads.then(doc! { "$limit": long(PAGE) });
        }
        heads = heads.then(doc! { "$group": first });
        if self.heads_need_sort.load(Ordering::Relaxed) {
            heads.top(PAGE, doc! { "_id": 1 })
        } else {
            heads.then(doc! { "$limit": long(PAGE) })
        }
    }
}

fn unkeyed(session: &MongoSession, (ids, limit): &Handlers<'_>, now: i64) -> Query {
    let handlers = || ids.iter().filter_map(|id| session.handlers.get(*id));
    let from = handlers()
        .map(|handler| handler.scanner.unkeyed_low_water_mark)
        .min();
    let held: Vec<Bson> = handlers()
        .flat_map(|handler| handler.held.unkeyed.values())
        .map(id_of)
        .collect();
    let mut filter = doc! {
        "h": any_of(ids), "u": { "$gte": from, "$lte": now },
        "l": { "$in": handlers().next().map(SessionHandler::active_buckets) },
    };
    if !held.is_empty() {
        filter.insert("_id", doc! { "$nin": held });
    }
    // Delayed events of one key can be due at the same time. Shards keep their order only if the sort has it.
    Query::outbox(filter).top(*limit, doc! { "u": 1, "l": 1, "n": 1 })
}

/// Builds the query that reads the oldest due deliveries with a key, at most `WINDOW` of them, and groups them by
/// key. The query does not filter out other sessions' buckets or blocked keys; `offer` does that afterwards. With
/// such a filter, the server could examine any number of index entries before it has found `WINDOW` matches.
fn keyed_query(session: &MongoSession, ids: &[&HandlerId], now: i64) -> Query {
    let from = ids
        .iter()
        .filter_map(|id| Some(session.handlers.get(*id)?.scanner.keyed_low_water_mark))
        .min();
    let keys = doc! {
        "_id": { "h": "$h", "k": "$k" }, "l": { "$first": "$l" },
        "d": { "$min": "$d" }, "n": { "$max": "$n" }, "rows": { "$sum": 1 },
        "end": { "$max": "$d" },
    };
    Query::outbox(doc! { "h": any_of(ids), "d": { "$gte": from, "$lte": now } })
        .top(WINDOW, doc! { "d": 1 })
        .then(doc! { "$group": keys })
        .then(doc! { "$set": { "is": "key", "h": "$_id.h", "_id": "$_id.k" } })
}

fn any_of(ids: &[&HandlerId]) -> Document {
    doc! { "$in": ids.iter().map(|id| id.as_str()).collect::<Vec<_>>() }
}

/// Plans a scan's queries. Returns the groups of handlers that each share a query for deliveries without a key, and the
/// handlers whose ordering keys must be scanned too.
///
/// A handler that may claim fewer runs than the claim's total gets its own query. In a shared query, its backlog could
/// fill the result with deliveries that it has no slots for, and leave no room for the other handlers' deliveries.
fn groups<'w>(
    session: &mut MongoSession,
    limits: &ClaimLimits<'w>,
) -> (Vec<Handlers<'w>>, Vec<&'w HandlerId>) {
    let (mut groups, mut keyed, mut alike) = (Vec::new(), Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for (&id, &limit) in &limits.slots {
        let Some(handler) = session
            .handlers
            .get_mut(id)
            .filter(|handler| !handler.buckets.active().is_empty())
            .filter(|_| !session.paused.set.blocks(id, None))
        else {
            continue;
        };
        if session.request.scheduled.contains(id) {
            // This handler's deliveries without a key are claimed through queues, so only its keys are scanned here.
        } else if limit < limits.runs {
            groups.push((vec![id], limit));
        } else {
            alike.entry(handler.active_buckets()).or_default().push(id);
        }
        let scans_keys = handler.scanner.needs_keys(limit);
        handler.scanner.skipped_keys = !scans_keys && limit > 0;
        if scans_keys {
            keyed.push(id);
        }
    }
    groups.extend(
        alike
            .values()
            .flat_map(|ids| ids.chunks(MAX_HANDLERS_PER_QUERY))
            .map(|ids| (ids.to_vec(), limits.runs)),
    );
    (groups, keyed)
}

/// Advances the due time at which the group's next scan for deliveries without a key starts. Returns whether the
/// group's query reached its limit.
fn advance_unkeyed(
    session: &mut MongoSession,
    (ids, limit): &Handlers<'_>,
    rows: &[Row],
    now: i64,
) -> bool {
    let mut rows = rows
        .iter()
        .filter(|row| row.handler.as_ref().is_some_and(|id| ids.contains(&id)));
    let last = rows.nth(limit - 1).map(|row| row.due);
    for (_, handler) in session
        .handlers
        .iter_mut()
        .filter(|(id, _)| ids.contains(id))
    {
        handler.scanner.unkeyed_low_water_mark = last.unwrap_or(now.saturating_sub(SCAN_OVERLAP));
    }
    last.is_some()
}

fn advance_keyed(
    session: &mut MongoSession,
    ids: &[&HandlerId],
    keys: &[RawDocumentBuf],
    limits: &ClaimLimits<'_>,
) {
    let keys: Vec<Vec<ScannedKey>> = ids.iter().map(|id| of_handler(keys, id)).collect();
    let is_full = keys.iter().flatten().map(|key| key.rows).sum::<usize>() >= WINDOW;
    let end = keys.iter().flatten().map(|key| key.last_due).max();
    let has_followers = keys.iter().flatten().count() <= WINDOW / 2;
    for (id, keys) in ids.iter().zip(keys) {
        let Some(handler) = session.handlers.get_mut(*id) else {
            continue;
        };
        // Choose the due time at which the next `keyed_query` starts. Normally that is `recent`, just before now.
        //
        // If this query reached its row limit (`is_full`), the session starts paging through the heads of all keys
        // (`head_cursor`). The paging covers the backlog, so the next query can still start at `recent`. But the paging
        // can take long, and misses new deliveries of keys that it has already passed. Only `keyed_query` finds those.
        // So if the query is full while the paging is already in progress, the next query must not skip the unread
        // rows: it starts just after `end`, the last due time that was read, or at `recent` if that is earlier.
        let recent = limits.now.saturating_sub(SCAN_OVERLAP);
        let scanner = &mut handler.scanner;
        let leaves_no_gap = scanner.keyed_low_water_mark <= scanner.skipped_to;
        if scanner.head_cursor.is_none() && (is_full || limits.sweeps && leaves_no_gap) {
            scanner.skipped_to = recent;
        }
        let end = end.filter(|_| is_full && handler.scanner.head_cursor.is_some());
        handler.scanner.keyed_low_water_mark =
            end.map_or(recent, |end| end.saturating_add(1).min(recent));
        if is_full {
            if handler.scanner.head_cursor.is_none() {
                handler.scanner.head_cursor = Some(String::new());
                (handler.scanner.walk_began, handler.scanner.blocked_heads) = (limits.now, 0);
            }
            handler.scanner.has_followers |= has_followers;
        } else if limits.sweeps && handler.scanner.head_cursor.is_none() {
            handler.scanner.has_followers = false;
        }
        offer(keys, handler, limits);
    }
}

/// What a scan has found out about one ordering key. The values summarize the key's deliveries in the result of
/// `keyed_query`, or, except for `rows`, describe only the key's head if they come from `heads_query`.
struct ScannedKey {
    key: OrderingKey,
    bucket: u8,
    due: i64,
    last_due: i64,
    /// The highest position (the number that orders a key's events) among the key's scanned deliveries, or `i64::MAX`
    /// if the scan read only the key's head.
    last: i64,
    rows: usize,
    is_reserved: bool,
}

fn of_handler(keys: &[RawDocumentBuf], id: &HandlerId) -> Vec<ScannedKey> {
    let keys = keys
        .iter()
        .filter(|key| key.get_str("h").ok() == Some(id.as_str()));
    keys.filter_map(|key| ScannedKey::read(key)).collect()
}

/// Adds the scanned ordering keys to the handler's in-memory queue of keys to claim from, earliest due time first.
/// Skips keys that are not due, are already claimed, or are in a bucket that the session does not claim from.
fn offer(mut keys: Vec<ScannedKey>, handler: &mut SessionHandler, limits: &ClaimLimits<'_>) {
    keys.sort_by_key(|key| (key.due, key.last));
    for key in keys {
        key.offer_to(handler, limits);
    }
}

impl ScannedKey {
    fn read(document: &RawDocument) -> Option<Self> {
        Some(Self {
            key: OrderingKey::stored(document.get_str("_id").ok()?.to_owned()),
            bucket: number_at(document, "l")?,
            due: number_at(document, "d")?,
            last_due: number_at(document, "end").unwrap_or(i64::MIN),
            last: number_at(document, "n").unwrap_or(i64::MAX),
            rows: number_at(document, "rows").unwrap_or(1),
            is_reserved: document.get_str("ro").is_ok(),
        })
    }

    fn offer_to(self, handler: &mut SessionHandler, limits: &ClaimLimits<'_>) {
        if let Some(run) = handler.held.runs.get_mut(&self.key) {
            run.last_of_key = run
                .last_of_key
                .filter(|&end| self.last == end && self.rows <= run.leases.len());
        } else if self.due <= limits.now && handler.buckets.active().has(self.bucket) {
            let is_long = self.rows > limits.run_length;
            let candidate = Candidate {
                key: self.key,
                due: self.due,
                is_long,
                is_continued: false,
            };
            handler.scanner.offer(candidate, limits.now);
        } else if self.is_reserved && handler.buckets.active().has(self.bucket) {
            handler.scanner.block(self.key, self.due, true);
        }
    }
}
