//! A session's cached list of the handlers and ordering keys that operators have paused. The session does not query a
//! paused handler's deliveries. A scan still finds a paused key, but the session drops it before reading its run. When
//! the pauses change, the session scans from the beginning, to find the deliveries that it skipped.

use mongodb::bson::RawDocument;
use relaybus::event::OrderingKey;
use relaybus::registry::HandlerId;
use relaybus::store::operate::PauseTarget;
use relaybus::store::{PauseSet, RateLimit};

#[derive(Debug, Default)]
pub(crate) struct Paused {
    pub(crate) set: PauseSet,
    /// Whether `set` is up to date. If not, the next scan reloads the pauses.
    pub(crate) is_current: bool,
    /// The rate limits that the current dispatch cycle has read, until it returns them to the dispatcher.
    pub(crate) rate_limits: Option<Vec<RateLimit>>,
}

pub(crate) fn target_in(pause: &RawDocument) -> Option<PauseTarget> {
    let text = |name| pause.get_str(name).ok().map(str::to_owned);
    Some(PauseTarget {
        handler: HandlerId::stored(text("h")?),
        key: text("k").map(OrderingKey::stored),
    })
}
