//! The first read of a dispatch cycle. It finds due deliveries without a key and keys that have due deliveries. In a
//! sweep, it also reads the other sessions and the pauses. These queries are combined into one command, so an idle
//! worker's poll needs only one read. `search` explains the two ways to find keys, the *window* and the *walk*.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use mongodb::bson::{Bson, Document, RawDocument, RawDocumentBuf, doc};
use relaybus::event::OrderingKey;
use relaybus::registry::HandlerId;
use relaybus::store::queues::QueueEntry;
use relaybus::store::{PauseSet, RateLimit};
use relaybus::{Result, clock::Timestamp};

use super::limits::Wanted;
use super::queues::entry_in;
use crate::background::instant;
use crate::mongodb::connection::commands::Query;
use crate::mongodb::encoding::documents::{Row, field, id_of, long, number_at};
use crate::mongodb::error::malformed;
use crate::mongodb::inner::Inner;
use crate::mongodb::lease::document::SessionDocument;
use crate::mongodb::lease::paused::target_in;
use crate::mongodb::lease::session::{Handler, MongoSession};
use crate::mongodb::scan::state::{Candidate, Search};
use crate::mongodb::settle::rate_limits::rate_limit_in;

/// `WINDOW` is the number of oldest due deliveries that one scan reads to discover keys. `PAGE` is the number of keys
/// that one query of a key-by-key scan (a walk) returns.
const WINDOW: usize = 256;
const PAGE: usize = 1_000;
/// The maximum number of handlers that share one query. Each adds an index range, and the server merges at most 200
/// ranges without an in-memory sort.
const MERGED: usize = 64;
/// How far before the present the next scan starts after a scan has caught up, in microseconds. The overlap finds
/// deliveries that committed late and that no change stream reported.
const LOOK_BACK: i64 = 1_000_000;

#[derive(Debug, Default)]
pub(super) struct Scanned {
    pub(super) unkeyed: Vec<Row>,
    /// Whether a query for deliveries without a key reached its limit, so that more may be due.
    pub(super) more: bool,
    pub(super) sessions: Vec<SessionDocument>,
    pub(super) server_time: Option<Timestamp>,
    /// When the newest event was stored, if that time is in the future. It indicates that the clock jumped backwards.
    pub(super) ahead: Option<Timestamp>,
    /// One list for each queue search in the request: the oldest due deliveries if the search asks for those, otherwise
    /// empty.
    pub(super) found: Vec<Vec<QueueEntry>>,
    paused: PauseSet,
    rate_limits: Vec<RateLimit>,
}

/// The handlers that share one query for deliveries without a key, and that query's limit.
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
            // The pauses have changed, but the deliveries in the same response were selected under the old ones. Scan
            // again.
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
                    scanned.sessions.push(SessionDocument::read(&document));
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

    /// Reads the next page of keys for each handler with a key-by-key scan (a walk) in progress, if the handler still
    /// needs candidate keys or this cycle is a sweep.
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
                // The server did not skip through the index in key order, so this page may be an arbitrary subset of
                // the keys. The next cycle reads it again with an explicit sort.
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

    /// Builds the query that reads the oldest due deliveries with a key, at most `WINDOW` of them, and groups them by
    /// key. It does not filter by bucket or key, so that the limit bounds the number of index entries that the server
    /// examines.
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

    /// Builds the query for the heads of the next `PAGE` keys after `after`. The server can skip from key to key in the
    /// index only if the index alone evaluates the whole filter, which rules out `$exists`, and if the `$group` uses
    /// only `$first`.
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

/// Returns the groups of handlers that share a query for deliveries without a key, and the handlers that need more
/// candidate keys. A handler with fewer free slots than the claim's total gets its own query, because otherwise its
/// backlog could fill the shared result and hide the other handlers' deliveries.
fn groups<'w>(
    session: &mut MongoSession,
    wanted: &Wanted<'w>,
) -> (Vec<Group<'w>>, Vec<&'w HandlerId>) {
    let (mut groups, mut keyed, mut alike) = (Vec::new(), Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for (&id, &limit) in &wanted.slots {
        let Some(handler) = session
            .handlers
            .get_mut(id)
            .filter(|handler| !handler.buckets.active().is_empty())
            .filter(|_| !session.paused.set.blocks(id, None))
        else {
            continue;
        };
        if session.scheduled.contains(id) {
            // This handler's deliveries without a key are claimed through queues, so only its keys are scanned here.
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

/// Advances the due time at which the group's next scan for deliveries without a key starts. Returns whether the
/// group's query reached its limit.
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
        // A key-by-key scan (a walk) in progress may already have passed keys whose deliveries lie beyond this window
        // of due deliveries, and it can last as long as the backlog. So the window keeps advancing during the walk, by
        // one window per scan.
        let recent = wanted.now.saturating_sub(LOOK_BACK);
        let end = end.filter(|_| is_full && handler.search.walk.is_some());
        handler.search.keyed_from = end.map_or(recent, |end| end.saturating_add(1).min(recent));
        if is_full {
            handler.search.walk.get_or_insert_default();
        }
        offer(keys, handler, wanted);
    }
}

/// What a scan has found out about one ordering key, either from the oldest due deliveries (the window) or from the
/// key's head (the walk).
struct Key {
    key: OrderingKey,
    bucket: u8,
    due: i64,
    last_due: i64,
    /// The highest position among the key's scanned deliveries, or `i64::MAX` if the scan read only the key's head.
    last: i64,
    rows: usize,
}

fn of_handler(keys: &[RawDocumentBuf], id: &HandlerId) -> Vec<Key> {
    let keys = keys
        .iter()
        .filter(|key| key.get_str("h").ok() == Some(id.as_str()));
    keys.filter_map(|key| Key::read(key)).collect()
}

/// Offers the scanned keys to the handler's queue of candidate keys, earliest due time first.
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
        } else if self.due <= wanted.now && handler.buckets.active().has(self.bucket) {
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
