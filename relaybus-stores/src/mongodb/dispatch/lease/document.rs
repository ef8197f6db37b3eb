//! The layout of a session's document, and its parsed form, which other sessions and admin queries use.
//!
//! | Field | Meaning |
//! | --- | --- |
//! | `t` | the sequence number of the session's last write to this document |
//! | `x`, `ls`, `ck` | when the lease expires, the lease duration, and the monotonic clock that `x` refers to |
//! | `r` | when the lease was last renewed, by the server's clock; only for admin queries |
//! | `hs`, `w` | the session's handlers, and those for which it wants more buckets |
//! | `hf` | the handlers for which it has no slot to spare |
//! | `sl` | the silence limit: how long it may miss its heartbeats, if it sends any |
//! | `tx`, `ss` | its transactional handlers, and the ids of the driver sessions in which they run |
//! | `own` | the buckets that it owns, each encoded with its handler; a unique index prevents two owners |
//! | `f` | its claimed deliveries, in groups: ids `i`, their claim counter `c`, and `r` if `i` is a run in order |

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use mongodb::bson::{Bson, RawBsonRef, RawDocument, doc};
use relaybus::Result;
use relaybus::registry::HandlerId;
use relaybus::store::stable_hash;

use crate::lanes::expired_leases::PeerLease;
use crate::mongodb::connection::Collection;
use crate::mongodb::connection::commands::{Commands, Query};
use crate::mongodb::encoding::documents::{Row, elements, field, handlers_in, number, number_at};

/// Encodes a handler and one of its 32 buckets as one number, for the list of owned buckets in a session's document.
/// The low five bits are the bucket, and the rest is a hash of the handler.
pub(crate) fn bucket_id(handler: &HandlerId, bucket: u8) -> i64 {
    ((stable_hash(handler.as_str()) & !31) | u64::from(bucket)).cast_signed()
}

/// Derives the number that identifies a session in its fencing tokens (`LeaseToken::epoch`). This store's writes do not
/// compare that number: they detect an outdated token by the delivery's claim counter alone.
pub(crate) fn epoch_of(owner: &str) -> i64 {
    (stable_hash(owner) >> 32).cast_signed()
}

/// Builds the query for all session documents. It omits their lists of claimed deliveries, and adds the server's
/// time.
pub(crate) fn all_sessions() -> Query {
    let fields = doc! {
        "is": "session", "now": "$$NOW", "t": 1, "sl": 1, "x": 1, "ls": 1, "ck": 1, "hs": 1, "w": 1, "hf": 1, "own": 1,
    };
    Query {
        collection: Collection::SESSIONS,
        stages: vec![doc! { "$project": fields }],
    }
}

/// Reads all session documents, including their lists of claimed deliveries.
pub(crate) async fn peers(commands: &mut Commands<'_>) -> Result<Vec<SessionDocument>> {
    fetch(commands, Query::on(Collection::SESSIONS, doc! {})).await
}

pub(super) async fn fetch(
    commands: &mut Commands<'_>,
    query: Query,
) -> Result<Vec<SessionDocument>> {
    let all = commands.fetch(vec![query]).await?;
    Ok(all.iter().map(|one| SessionDocument::read(one)).collect())
}

#[derive(Debug)]
pub(crate) struct SessionDocument {
    pub(crate) lease: PeerLease,
    pub(crate) number: i64,
    pub(crate) silence_limit: Option<Duration>,
    pub(crate) transactional: Vec<HandlerId>,
    pub(crate) handlers: Vec<HandlerId>,
    pub(crate) wants: Vec<HandlerId>,
    pub(crate) full: Vec<HandlerId>,
    pub(crate) bucket_ids: HashSet<i64>,
    groups: Vec<Group>,
}

#[derive(Debug)]
struct Group {
    claims: i64,
    ids: Vec<Bson>,
    is_run: bool,
}

/// A delivery that a session has claimed and not finished yet.
#[derive(Debug)]
pub(crate) struct InFlight {
    pub(crate) row: Row,
    pub(crate) may_have_started: bool,
}

impl SessionDocument {
    pub(crate) fn read(document: &RawDocument) -> Self {
        let array = |name| field(document, name).unwrap_or(RawBsonRef::Null);
        Self {
            lease: PeerLease {
                owner: document.get_str("_id").unwrap_or_default().to_owned(),
                expires_at: number_at(document, "x").unwrap_or(0),
                lease: number_at(document, "ls").unwrap_or(0),
                clock: number_at(document, "ck").unwrap_or(0),
            },
            number: number_at(document, "t").unwrap_or(0),
            silence_limit: number_at(document, "sl").map(Duration::from_micros),
            transactional: handlers_in(array("tx")),
            handlers: handlers_in(array("hs")),
            wants: handlers_in(array("w")),
            full: handlers_in(array("hf")),
            bucket_ids: elements(array("own")).filter_map(number).collect(),
            groups: elements(array("f"))
                .filter_map(|group| Group::read(group.as_document()?))
                .collect(),
        }
    }

    /// Returns the deliveries that this session still holds. Its document's list dates from its last write, so this
    /// reads the listed deliveries and omits those whose claim has ended since.
    pub(crate) async fn in_flight(&self, commands: &mut Commands<'_>) -> Result<Vec<InFlight>> {
        let ids = self.listed().map(|(id, _)| id.clone()).collect();
        let states = commands.row_states(ids).await?;
        let rows = states.into_iter().filter(Row::is_unfinished);
        let mut rows: HashMap<String, Row> =
            rows.map(|row| (format!("{:?}", row.id), row)).collect();
        let mut held = Vec::new();
        for group in &self.groups {
            let unfinished = group
                .ids
                .iter()
                .filter_map(|id| rows.remove(&format!("{id:?}")));
            // Only the first unfinished delivery of a run can have started. `index` must also count the deliveries
            // whose claim has ended. Otherwise, if the first delivery was rescheduled or released, the second would get
            // index 0 although it never started.
            for (index, row) in unfinished.enumerate() {
                if row.claims == group.claims && self.owns(&row) {
                    held.push(InFlight {
                        row,
                        may_have_started: index == 0 || !group.is_run,
                    });
                }
            }
        }
        Ok(held)
    }

    /// Returns the `_id` of each delivery that the session's document lists as claimed, with the claim counter of that
    /// claim.
    pub(crate) fn listed(&self) -> impl Iterator<Item = (&Bson, i64)> {
        self.groups
            .iter()
            .flat_map(|group| group.ids.iter().map(|id| (id, group.claims)))
    }

    pub(crate) fn owns(&self, row: &Row) -> bool {
        row.handler
            .as_ref()
            .zip(row.bucket)
            .is_some_and(|(handler, bucket)| self.bucket_ids.contains(&bucket_id(handler, bucket)))
    }
}

impl Group {
    fn read(group: &RawDocument) -> Option<Self> {
        Some(Self {
            claims: number_at(group, "c")?,
            ids: elements(field(group, "i")?)
                .filter_map(|id| id.try_into().ok())
                .collect(),
            is_run: field(group, "r").is_some(),
        })
    }
}
