//! The physical location at which a session's row was last written.

use crate::postgres::encoding::args::Tid;

/// While an old snapshot keeps dead versions of the session's row, statements find the row by `ctid`, which is cheaper
/// than the index on `owner`. One dispatch cycle in this many still uses the index, to detect when the server can prune
/// those versions again.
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
    /// How often an update has moved the session's row to another page since `rename_if_due` last gave the row a new
    /// `owner`. That function uses the count to decide when to do so again.
    pub(crate) pages: usize,
}

impl RowLocation {
    /// Returns the `ctid` at which the next statement should look for the session's row. An invalid `ctid` makes the
    /// statement use the index on `owner`. That is the normal case: the real `ctid` is returned only while an old
    /// snapshot makes the row move between pages.
    pub(crate) fn hint(&mut self) -> Tid {
        self.turns = self.turns.wrapping_add(1);
        if self.changes_pages && !self.turns.is_multiple_of(OWNER_LOOKUP_EVERY) {
            self.at
        } else {
            Tid::default()
        }
    }

    /// Records the `ctid` to which a dispatch cycle's statement has written the session's row. A move to another page
    /// shows that the server cannot prune the row's old versions, so later statements find the row by `ctid`.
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
