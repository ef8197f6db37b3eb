//! The pauses as a session has last read them. It does not ask for a paused handler, and drops a
//! paused key when its turn comes. When they change, the search begins anew.

use std::collections::BTreeSet;

use mongodb::bson::RawDocument;
use relaybus::event::OrderingKey;
use relaybus::registry::HandlerId;
use relaybus::store::operate::PauseTarget;

#[derive(Debug, Default)]
pub(crate) struct Paused {
    pub(super) targets: BTreeSet<PauseTarget>,
    /// The next scan need not read them.
    pub(super) is_current: bool,
}

impl Paused {
    pub(super) fn covers(&self, handler: &HandlerId, key: Option<&OrderingKey>) -> bool {
        let has = |key| {
            let handler = handler.clone();
            self.targets.contains(&PauseTarget { handler, key })
        };
        !self.targets.is_empty() && (has(None) || has(key.cloned()))
    }
}

pub(crate) fn target_in(pause: &RawDocument) -> Option<PauseTarget> {
    let text = |name| pause.get_str(name).ok().map(str::to_owned);
    Some(PauseTarget {
        handler: HandlerId::stored(text("h")?),
        key: text("k").map(OrderingKey::stored),
    })
}
