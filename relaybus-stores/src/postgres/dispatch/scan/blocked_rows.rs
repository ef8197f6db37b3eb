//! Decides whether sweeps use the full claim because of blocked keys. Every sweep rereads their followers, for which the
//! light claim makes two lookups per row, and the full claim one per key.

use super::plan::KeyedResult;

/// Up to this many blocked rows, a sweep still uses the light claim.
const FEW: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct BlockedRows {
    /// Set when a claim finds many blocked rows, and cleared after a sweep that has read few keyed rows.
    pub(super) are_many: bool,
    read: usize,
}

impl BlockedRows {
    pub(crate) fn found_by_light_claim(&mut self, rows: usize) {
        self.are_many |= rows > FEW;
        self.read += rows;
    }

    pub(super) fn swept_by_full_claim(&mut self, scan: &KeyedResult) {
        self.are_many |= scan.is_blocked();
        self.read += scan.owned;
    }

    pub(super) fn begin_sweep(&mut self) {
        self.are_many &= std::mem::take(&mut self.read) > FEW;
    }
}
