//! The pauses as a session has last read them. It does not ask for a paused handler, and drops a
//! paused key when its turn comes. When they change, the search begins anew.

use mongodb::bson::RawDocument;
use relaybus::event::OrderingKey;
use relaybus::registry::HandlerId;
use relaybus::store::PauseSet;
use relaybus::store::operate::PauseTarget;

#[derive(Debug, Default)]
pub(crate) struct Paused {
    pub(super) set: PauseSet,
    /// The next scan need not read them.
    pub(super) is_current: bool,
}

pub(crate) fn target_in(pause: &RawDocument) -> Option<PauseTarget> {
    let text = |name| pause.get_str(name).ok().map(str::to_owned);
    Some(PauseTarget {
        handler: HandlerId::stored(text("h")?),
        key: text("k").map(OrderingKey::stored),
    })
}
