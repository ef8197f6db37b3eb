//! The physical location at which a session's row was last written.

use crate::postgres::args::Tid;

/// A row that is found by its place is found by its owner once in so many turns.
const LOOK_BY_OWNER: u32 = 32;

/// Where the session's row was last written.
///
/// A look by its owner removes old versions of the row from its page, so that the row stays in it.
/// While somebody holds an old snapshot, they cannot go: the row wanders through pages, and each
/// look by its owner passes all versions. Then it is looked for where it was written last, until
/// one of the looks by its owner in between finds that versions go again.
#[derive(Debug, Default)]
pub(crate) struct RowPlace {
    at: Tid,
    wanders: bool,
    turns: u32,
    /// How often the row has moved to another page since it was last renamed.
    pub(crate) pages: usize,
}

impl RowPlace {
    /// Where to look; nowhere, to look by its owner.
    pub(crate) fn hint(&mut self) -> Tid {
        self.turns = self.turns.wrapping_add(1);
        if self.wanders && !self.turns.is_multiple_of(LOOK_BY_OWNER) {
            self.at
        } else {
            Tid::default()
        }
    }

    /// It was written there by the turn of the last hint.
    pub(crate) fn moved(&mut self, to: Tid) {
        if self.at != Tid::default() && to.block != self.at.block {
            self.wanders = true;
            self.pages += 1;
        } else if self.turns.is_multiple_of(LOOK_BY_OWNER) && to.place < self.at.place {
            self.wanders = false;
        }
        self.at = to;
    }
}
