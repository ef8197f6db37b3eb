//! The document of a session, as others read it.
//!
//! | field | is |
//! | --- | --- |
//! | `t` | the number of its last command |
//! | `x`, `ls`, `ck` | when its lease ends, how long that lasts, and by which clock |
//! | `r` | when it was last renewed, by the server's clock; only for operators |
//! | `hs`, `w` | its handlers, and those of which it wants more buckets |
//! | `hf` | the handlers for which it has no slot to spare; release 0.4.0 omits the field |
//! | `sl` | how long it may be silent, if it sends heartbeats |
//! | `tx`, `ss` | its transactional handlers, and the driver sessions in which they run |
//! | `own` | its pairs of a handler and a bucket, under a unique index |
//! | `f` | what may be running: groups of ids `i` under the claims `c`; with `r`, a run in its order |

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use mongodb::bson::{Bson, RawBsonRef, RawDocument};
use relaybus::Result;
use relaybus::registry::HandlerId;
use relaybus::store::stable_hash;

use crate::lanes::ended_sessions::Other;
use crate::mongodb::connection::commands::Commands;
use crate::mongodb::documents::{Row, elements, field, handlers_in, number, number_at};

/// A handler and a bucket in one number.
pub(crate) fn pair(handler: &HandlerId, bucket: u8) -> i64 {
    ((stable_hash(handler.as_str()) & !31) | u64::from(bucket)).cast_signed()
}

/// What stands for a session in its tokens. It fences nothing.
pub(crate) fn epoch_of(owner: &str) -> i64 {
    (stable_hash(owner) >> 32).cast_signed()
}

#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) lease: Other,
    pub(crate) number: i64,
    pub(crate) silence_limit: Option<Duration>,
    pub(crate) transactional: Vec<HandlerId>,
    pub(crate) handlers: Vec<HandlerId>,
    pub(crate) wants: Vec<HandlerId>,
    pub(crate) full: Option<Vec<HandlerId>>,
    /// Whether `f` lists anything. Only a sweep reads this.
    pub(crate) holds_deliveries: bool,
    pub(crate) pairs: HashSet<i64>,
    groups: Vec<Group>,
}

#[derive(Debug)]
struct Group {
    claims: i64,
    ids: Vec<Bson>,
    is_run: bool,
}

/// A delivery that a session still holds.
#[derive(Debug)]
pub(crate) struct InFlight {
    pub(crate) row: Row,
    pub(crate) may_have_started: bool,
}

impl Peer {
    pub(crate) fn read(document: &RawDocument) -> Self {
        let array = |name| field(document, name).unwrap_or(RawBsonRef::Null);
        Self {
            lease: Other {
                owner: document.get_str("_id").unwrap_or_default().to_owned(),
                ends: number_at(document, "x").unwrap_or(0),
                lease: number_at(document, "ls").unwrap_or(0),
                clock: number_at(document, "ck").unwrap_or(0),
            },
            number: number_at(document, "t").unwrap_or(0),
            silence_limit: number_at(document, "sl").map(Duration::from_micros),
            transactional: handlers_in(array("tx")),
            handlers: handlers_in(array("hs")),
            wants: handlers_in(array("w")),
            full: field(document, "hf").map(handlers_in),
            holds_deliveries: document.get_bool("holds").unwrap_or(false),
            pairs: elements(array("own")).filter_map(number).collect(),
            groups: elements(array("f"))
                .filter_map(|group| Group::read(group.as_document()?))
                .collect(),
        }
    }

    /// What it lists and still holds. The list is as old as its last command: what has completed
    /// or was settled since is left out.
    pub(crate) async fn in_flight(&self, commands: &mut Commands<'_>) -> Result<Vec<InFlight>> {
        let ids = self.listed().map(|(id, _)| id.clone()).collect();
        let rows = commands
            .states(ids)
            .await?
            .into_iter()
            .filter(Row::is_unfinished);
        let mut rows: HashMap<String, Row> =
            rows.map(|row| (format!("{:?}", row.id), row)).collect();
        let mut held = Vec::new();
        for group in &self.groups {
            let unfinished = group
                .ids
                .iter()
                .filter_map(|id| rows.remove(&format!("{id:?}")));
            // One that was settled keeps its place: what follows it in a run never started.
            for (place, row) in unfinished.enumerate() {
                if row.claims == group.claims && self.owns(&row) {
                    held.push(InFlight {
                        row,
                        may_have_started: place == 0 || !group.is_run,
                    });
                }
            }
        }
        Ok(held)
    }

    /// The ids that it lists, each with the claims under which it does.
    pub(crate) fn listed(&self) -> impl Iterator<Item = (&Bson, i64)> {
        self.groups
            .iter()
            .flat_map(|group| group.ids.iter().map(|id| (id, group.claims)))
    }

    pub(crate) fn owns(&self, row: &Row) -> bool {
        row.handler
            .as_ref()
            .zip(row.bucket)
            .is_some_and(|(handler, bucket)| self.pairs.contains(&pair(handler, bucket)))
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
