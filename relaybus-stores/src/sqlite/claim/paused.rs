//! What a session does not claim: the pauses as its first turn or its last sweep has read them.
//!
//! Claims go by this copy and not by the table. So they cost the same as ever while nothing is
//! paused, and never hand out what the dispatcher was told to be paused.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use relaybus::store::HandlerSlots;
use relaybus::store::operate::PauseTarget;
use relaybus::{event::OrderingKey, registry::HandlerId};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;

use crate::sqlite::args::json_list;
use crate::sqlite::connection::call::{Outcome, last_rows};

/// The paused keys of a handler as JSON, if it has any.
pub(super) type KeyList = Option<Arc<str>>;

/// All pauses of a moment.
#[derive(Debug)]
pub(crate) struct Paused {
    targets: Vec<PauseTarget>,
    handlers: HashSet<HandlerId>,
    keys: HashMap<HandlerId, Arc<str>>,
}

impl Paused {
    /// From a call that ends with the statement `paused`.
    pub(crate) fn read(outcomes: &[Outcome]) -> sqlx::Result<Self> {
        let targets = last_rows(outcomes).iter().map(target);
        let targets = targets.collect::<sqlx::Result<Vec<_>>>()?;
        let mut handlers = HashSet::new();
        let mut keys: HashMap<&HandlerId, Vec<&str>> = HashMap::new();
        for PauseTarget { handler, key } in &targets {
            if let Some(key) = key {
                keys.entry(handler).or_default().push(key.as_str());
            } else {
                handlers.insert(handler.clone());
            }
        }
        let keys = keys
            .into_iter()
            .map(|(handler, keys)| (handler.clone(), json_list(keys.into_iter()).into()))
            .collect();
        Ok(Self {
            targets,
            handlers,
            keys,
        })
    }

    pub(super) fn targets(&self) -> Vec<PauseTarget> {
        self.targets.clone()
    }

    pub(super) fn has_handler(&self, handler: &HandlerId) -> bool {
        self.handlers.contains(handler)
    }

    /// One list for each handler; nothing where none of them has a paused key.
    pub(super) fn keys_of(&self, handlers: &[&HandlerSlots]) -> Vec<KeyList> {
        let lists = handlers
            .iter()
            .map(|slots| self.keys.get(&slots.handler).cloned());
        if lists.clone().any(|list| list.is_some()) {
            lists.collect()
        } else {
            Vec::new()
        }
    }
}

/// What a row of `pauses` is about.
pub(crate) fn target(row: &SqliteRow) -> sqlx::Result<PauseTarget> {
    let key: String = row.try_get("key")?;
    Ok(PauseTarget {
        handler: HandlerId::stored(row.try_get("handler")?),
        key: (!key.is_empty()).then(|| OrderingKey::stored(key)),
    })
}
