//! The physical location at which a session's row was last written.

use crate::postgres::encoding::args::Tid;

/// While the session's row is being looked up by `ctid`, one dispatch cycle in this many uses the index on `owner`
/// instead.
const OWNER_LOOKUP_EVERY: u32 = 32;

/// The `ctid` at which the session's row was last written.
///
/// Normally the row is looked up through the index on `owner`. That lets the server prune old versions, so the row
/// stays on its page. While an old snapshot prevents pruning, the row moves from page to page, and each index lookup
/// visits all of its versions. The row is then looked up by `ctid`, until an occasional index lookup shows that pruning
/// works again.
#[derive(Debug, Default)]
pub(crate) struct RowLocation {
    at: Tid,
    changes_pages: bool,
    turns: u32,
    /// How often the row has moved to another page since it was last renamed.
    pub(crate) pages: usize,
}

impl RowLocation {
    /// Returns the `ctid` at which the next statement should look for the row, or an invalid one to make it use
    /// `owner`.
    pub(crate) fn hint(&mut self) -> Tid {
        self.turns = self.turns.wrapping_add(1);
        if self.changes_pages && !self.turns.is_multiple_of(OWNER_LOOKUP_EVERY) {
            self.at
        } else {
            Tid::default()
        }
    }

    /// Records the `ctid` at which the row was written by the statement that received the last hint.
    pub(crate) fn moved(&mut self, to: Tid) {
        if self.at != Tid::default() && to.block != self.at.block {
            self.changes_pages = true;
            self.pages += 1;
        } else if self.turns.is_multiple_of(OWNER_LOOKUP_EVERY) && to.offset < self.at.offset {
            self.changes_pages = false;
        }
        self.at = to;
    }
}
