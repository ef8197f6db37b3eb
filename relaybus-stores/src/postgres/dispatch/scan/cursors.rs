//! The scan positions in one handler's deliveries. This is pure state without I/O; `scanner` documents the rules.

use relaybus::clock::Timestamp;
use relaybus::store::LANES;

use super::low_water_marks::{LowWaterMark, NO_MARK};
use super::plan::{
    Capacity, Cursor, HandlerResult, HandlerScan, KEYED_ROWS, KeyLookup, MAX_KEYS, NextKeys, Pass,
    ScanRange,
};

/// The row limit of the keyed scan by due time in the mode `FindKeys::OneByOne`. That mode finds keys through the index
/// on keys, so the scan should be as small as possible. The limit cannot be 0: `record_keyed` would treat the scan as
/// skipped, and every cycle would report that more deliveries may be due.
const ROWS_BESIDE_KEYS: usize = 1;
/// A key lookup, which reads one head after another from the index on keys, also visits blocked keys and those in other
/// sessions' lanes. So it replaces the scan by due time only if that scan read more than this many rows per such key.
const ROWS_PER_BLOCKED_KEY: usize = 8;
/// From this many blocked keys on, scans skip their deliveries.
const MANY_KEYS: usize = 256;
/// When claimable keys are sought in the index on keys, this many more keys are read than the handler has free slots,
/// because some of them will be in flight or not yet due.
const SPARE_KEYS: usize = 2;

/// How a claim discovers the claimable ordering keys of a handler.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum FindKeys {
    #[default]
    ByDueTime,
    /// Read the head of each key from the index on keys, because scans by due time find only followers of blocked keys.
    /// This lasts until the next sweep.
    OneByOne,
    /// Scan by due time, but skip what earlier sweeps have read, because many keys are blocked (rule 9 of `scanner`).
    /// This lasts until a whole sweep reads few rows.
    Skipping,
}

/// The scan positions in one handler's deliveries. Normal cycles continue from the cursors `unkeyed` and `keyed`.
#[derive(Debug)]
pub(crate) struct Cursors {
    pub(crate) unkeyed: Cursor,
    /// Whether the handler's unkeyed deliveries are claimed through scheduling queues, so that no scan reads them.
    pub(crate) is_scheduled: bool,
    pub(crate) keyed: Cursor,
    /// Where the current sweep continues in the unkeyed and in the keyed deliveries. A cursor is `None` if the sweep
    /// has nothing left to scan in those deliveries.
    swept_unkeyed: Option<Cursor>,
    swept_keyed: Option<Cursor>,
    /// Whether the handler has an unkeyed backlog: its last scan claimed deliveries and hit a limit. Initially true.
    pub(crate) has_backlog: bool,
    /// Whether the last scan may have left due deliveries unclaimed.
    pub(crate) has_more: bool,
    /// See `ScanPlan::needs_full`. Initially true.
    pub(crate) needs_full: bool,
    pub(crate) has_claimed_keys: bool,
    /// Whether the last normal cycle has claimed every key that it could find. It does not while busy keys take all slots.
    is_advancing: bool,
    /// How many rows the next scan of keyed deliveries reads, before that number is scaled up to allow for rows in
    /// other sessions' lanes. It doubles whenever a scan reaches its row limit without finding a claimable key.
    keyed_rows: usize,
    pub(crate) find_keys: FindKeys,
    pub(crate) next_keys: NextKeys,
    pub(crate) mark: Option<LowWaterMark>,
    /// Whether surveys report the changes to this handler's old deliveries, although it has no `mark`.
    pub(crate) is_watched: bool,
    /// Whether the current sweep has begun at the first keyed delivery.
    is_whole_sweep: bool,
    /// The keyed rows that the last whole sweep has read, and the blocked keys among them.
    pub(crate) swept_rows: usize,
    blocked_keys: usize,
    /// Scans of keyed deliveries skip everything up to this position, because a sweep found each delivery there claimed
    /// or blocked. It advances only while surveys report the changes before it (`mark` or `is_watched`).
    passed: Cursor,
    /// The upper limit for `passed` during the current sweep. It lies before the sweep's start time, so that later
    /// scans still read the most recent keyed deliveries.
    may_pass: Cursor,
}

impl Cursors {
    pub(crate) const NEW: Self = Self {
        unkeyed: Cursor::START,
        is_scheduled: false,
        keyed: Cursor::START,
        swept_unkeyed: None,
        swept_keyed: None,
        has_backlog: true,
        has_more: false,
        needs_full: true,
        has_claimed_keys: false,
        is_advancing: false,
        keyed_rows: 0,
        find_keys: FindKeys::ByDueTime,
        next_keys: NextKeys {
            after: None,
            keys: 0,
        },
        mark: None,
        is_watched: false,
        is_whole_sweep: false,
        swept_rows: 0,
        blocked_keys: 0,
        passed: Cursor::START,
        may_pass: Cursor::START,
    };

    pub(crate) fn set_mark(&mut self, mark: Option<LowWaterMark>) {
        if self.find_keys == FindKeys::Skipping {
            self.stop_skipping();
        }
        self.mark = mark;
        self.rewind(mark.map_or(NO_MARK, |mark| mark.changed));
    }

    /// Records from which due time on a survey has found changes, or with `None`, that the surveys have ended.
    pub(crate) fn watch(&mut self, changed: Option<Timestamp>) {
        self.is_watched = changed.is_some();
        self.rewind(changed.unwrap_or(NO_MARK));
    }

    fn stop_skipping(&mut self) {
        self.find_keys = FindKeys::ByDueTime;
        self.watch(None);
    }

    /// Makes the next sweep reread the keyed deliveries that are due at `to` or later. Without this call, a sweep may
    /// skip the deliveries that earlier sweeps found claimed or blocked (see `passed`).
    pub(crate) fn rewind(&mut self, to: Timestamp) {
        self.passed = self.passed.min(Cursor::before(to));
        self.may_pass = self.may_pass.min(Cursor::before(to));
    }

    pub(crate) fn is_being_swept(&self) -> bool {
        self.swept_unkeyed.is_some() || self.swept_keyed.is_some()
    }

    /// Whether normal cycles have more keys to look up.
    pub(crate) fn has_next_keys(&self) -> bool {
        self.next_keys.after.is_some() && self.find_keys != FindKeys::Skipping
    }

    pub(crate) fn is_partly_swept(&self) -> bool {
        let is_whole = |from: Option<Cursor>| from == Some(Cursor::START);
        let is_unkeyed_whole = self.is_scheduled || is_whole(self.swept_unkeyed);
        self.is_being_swept() && !(is_unkeyed_whole && is_whole(self.swept_keyed))
    }

    pub(crate) fn begin_sweep(&mut self, before_now: Timestamp, recent: Cursor) {
        self.may_pass = match self.is_watched {
            true => recent,
            false => Cursor::before(self.mark.map_or(NO_MARK, |_| before_now)),
        };
        self.swept_unkeyed = (!self.is_scheduled).then_some(Cursor::START);
        self.swept_keyed = Some(Cursor::START);
        // The server's `-infinity` is decoded as a little more than `NO_MARK`.
        self.is_whole_sweep = self.passed.at.as_micros() < NO_MARK.as_micros() / 2;
        if self.is_whole_sweep {
            (self.swept_rows, self.blocked_keys) = (0, 0);
        }
        if self.find_keys != FindKeys::Skipping {
            self.find_keys = FindKeys::ByDueTime;
        } else if self.is_whole_sweep {
            self.next_keys.after.get_or_insert(i64::MIN);
        }
    }

    pub(crate) fn plan(
        &mut self,
        free: Capacity,
        pass: Pass,
        (share, limit): (usize, usize),
    ) -> HandlerScan {
        let min_rows = limit.clamp(KEYED_ROWS.0, KEYED_ROWS.1 / 2);
        self.keyed_rows = self.keyed_rows.max(min_rows);
        // A keyed scan also reads rows in other sessions' lanes, which this session cannot claim. To compensate,
        // multiply the row limit by the ratio of all lanes to this session's lanes.
        let others = LANES.div_ceil(free.lanes.max(1));
        let rows = (self.keyed_rows * others).min(KEYED_ROWS.1);
        let (keyed_rows, after) = match self.find_keys {
            FindKeys::ByDueTime => (rows, self.next_keys.after),
            // If the blocked keys have many followers each, the lookups reach a free key long before the sweep's scan.
            FindKeys::Skipping => (rows, self.next_keys.after.filter(|_| pass == Pass::Sweep)),
            // This mode reads the heads of the ordering keys in key order. After the last key, it starts again from the
            // first.
            FindKeys::OneByOne => (
                ROWS_BESIDE_KEYS,
                Some(self.next_keys.after.unwrap_or(i64::MIN)),
            ),
        };
        let unscheduled = (!self.is_scheduled).then_some(self.unkeyed);
        let (unkeyed, keyed) = match pass {
            Pass::Normal => (unscheduled, Some(self.keyed)),
            Pass::Sweep => (self.swept_unkeyed, self.swept_keyed),
        };
        let mark =
            |of: fn(LowWaterMark) -> Timestamp| Cursor::before(self.mark.map_or(NO_MARK, of));
        let unkeyed: Option<Cursor> = unkeyed.map(|from| from.max(mark(|mark| mark.unkeyed)));
        let keyed: Option<Cursor> =
            keyed.map(|from| from.max(mark(|mark| mark.keyed)).max(self.passed));
        let range = |rows: usize| move |from: Cursor| ScanRange { rows, from };
        let keys = (free.slots + SPARE_KEYS).max(self.next_keys.keys);
        HandlerScan {
            handler: free.handler,
            slots: free.slots,
            unkeyed: unkeyed.map(range(free.slots.min(share))),
            keyed: keyed.map(range(keyed_rows)),
            keys: after.map(|after| KeyLookup {
                after,
                keys: keys.min(MAX_KEYS),
                next: None,
            }),
        }
    }

    /// Advances the cursors according to the handler's result. Returns whether more deliveries may be due.
    pub(crate) fn record(
        &mut self,
        scan: &HandlerScan,
        found: &HandlerResult,
        cycle: &CycleResult,
    ) -> bool {
        if let Some(next) = scan.keys.and_then(|lookup| lookup.next) {
            self.next_keys = next;
        }
        let unkeyed = scan
            .unkeyed
            .is_some_and(|range| self.record_unkeyed(range, found, cycle));
        let keyed = scan
            .keyed
            .is_some_and(|range| self.record_keyed(range, found, cycle));
        self.has_claimed_keys |= found.keys > 0;
        let is_sweep = cycle.pass == Pass::Sweep;
        self.has_more = unkeyed || keyed || (is_sweep && self.has_more);
        self.has_more
    }

    fn record_unkeyed(
        &mut self,
        range: ScanRange,
        found: &HandlerResult,
        cycle: &CycleResult,
    ) -> bool {
        let is_full = found.unkeyed >= range.rows || cycle.is_unkeyed_cut;
        self.has_backlog = found.unkeyed > 0 && is_full;
        let next = is_full.then_some(found.last.unwrap_or(range.from));
        match cycle.pass {
            Pass::Normal => self.unkeyed = next.unwrap_or(cycle.caught_up_cursor),
            Pass::Sweep => self.swept_unkeyed = next,
        }
        self.has_backlog
    }

    fn record_keyed(
        &mut self,
        range: ScanRange,
        found: &HandlerResult,
        cycle: &CycleResult,
    ) -> bool {
        let (rows, heads) = found.scan.map_or((0, 0), |scan| (scan.rows, scan.heads));
        // If a claimable key got no slot, the cursor stays in place so that the next scan finds the key again.
        let is_cut = heads > found.keys;
        if cycle.pass == Pass::Normal {
            self.is_advancing = range.rows > 0 && !is_cut;
        }
        if range.rows == 0 {
            // The keyed deliveries were not scanned, so report that more may be due and leave them to a later cycle.
            return true;
        }
        let is_full = rows >= range.rows || cycle.is_keyed_cut;
        if self.find_keys == FindKeys::OneByOne {
            // In this mode, keys are found through the index on keys instead of by this scan, so the cursor does not
            // move. That lookup reports separately whether more deliveries are due.
            if self.next_keys.after.is_some() && self.next_keys.keys >= 2 * MAX_KEYS {
                // Even the largest lookup has found only blocked keys.
                (self.find_keys, self.swept_keyed) = (FindKeys::Skipping, Some(Cursor::START));
                return true;
            }
            return is_cut;
        }
        let blocked_keys = found.scan.map_or(0, |scan| scan.blocked_keys);
        if cycle.pass == Pass::Sweep && self.is_whole_sweep {
            self.swept_rows += rows;
            self.blocked_keys += blocked_keys;
            if self.blocked_keys >= MANY_KEYS && self.mark.is_none() {
                self.find_keys = FindKeys::Skipping;
            }
        }
        if rows >= range.rows && heads == 0 {
            self.keyed_rows = (self.keyed_rows * 2).min(KEYED_ROWS.1);
            // If even the largest scan finds only followers of blocked keys, switch to reading each key's head from the
            // index on keys. Do not switch while vacuum is held back (`mark` is set), because visiting every key would
            // then read all dead index entries.
            if self.mark.is_none()
                && self.find_keys == FindKeys::ByDueTime
                && range.rows >= KEYED_ROWS.1
                && blocked_keys * ROWS_PER_BLOCKED_KEY < range.rows
            {
                self.find_keys = FindKeys::OneByOne;
                // Start at the first ordering key only if no earlier lookup has left a position to continue from.
                // Restarting at the first key each time could starve the keys that sort last.
                self.next_keys.after.get_or_insert(i64::MIN);
                self.swept_keyed = None;
                return true;
            }
        } else if found.keys > 0 {
            self.keyed_rows = 0;
        }
        let end = found.scan.map_or(range.from, |scan| scan.last);
        let next = if is_cut {
            Some(range.from)
        } else {
            is_full.then_some(end)
        };
        self.advance_keyed(next, heads == 0, cycle);
        let is_plain: bool =
            self.is_advancing && self.find_keys == FindKeys::ByDueTime && self.mark.is_none();
        let drains: bool = is_full && !is_cut && found.keys > 0 && !found.has_followers;
        if cycle.pass == Pass::Sweep && is_plain && drains && self.keyed <= end {
            // The sweep has reached the normal cursor in a backlog. Each would now reread the rows that the other has claimed.
            self.swept_keyed = None;
            if range.from <= self.keyed {
                self.keyed = end;
            }
        }
        is_full || is_cut
    }

    /// Moves the cycle's cursor to `next`, which is `None` at the end of the due deliveries.
    fn advance_keyed(&mut self, next: Option<Cursor>, is_blocked: bool, cycle: &CycleResult) {
        let skips = self.find_keys == FindKeys::Skipping;
        match (cycle.pass, next) {
            (Pass::Normal, Some(next))
                if skips && is_blocked && cycle.can_sweep && next < cycle.recent =>
            {
                // New deliveries go first, and the sweep reads the rows before them.
                self.swept_keyed = Some(self.swept_keyed.map_or(next, |swept| swept.min(next)));
                self.keyed = cycle.recent;
            }
            (Pass::Normal, None) if skips => self.keyed = cycle.recent,
            (Pass::Normal, _) => self.keyed = next.unwrap_or(cycle.caught_up_cursor),
            (Pass::Sweep, _) => {
                self.swept_keyed = next;
                self.passed = next.unwrap_or(Cursor::END).min(self.may_pass);
                if skips && next.is_none() {
                    self.next_keys = NextKeys::default();
                    if self.swept_rows < MANY_KEYS && self.is_whole_sweep {
                        self.stop_skipping();
                    }
                }
            }
        }
    }
}

/// The parts of a dispatch cycle's result that apply to all of its handlers.
pub(crate) struct CycleResult {
    pub(crate) pass: Pass,
    /// The cursor for the next scan of a handler whose scan has reached the end of its due deliveries. It lies in the
    /// past, so that deliveries which commit late are still found: see `Scanner::caught_up_cursor`.
    pub(crate) caught_up_cursor: Cursor,
    /// See `Scanner::recent`.
    pub(crate) recent: Cursor,
    /// `false` while sweeps back off after a failure.
    pub(crate) can_sweep: bool,
    /// Whether a limit of the claim cut the unkeyed scan short. `is_keyed_cut` is the same for the keyed scan.
    pub(crate) is_unkeyed_cut: bool,
    pub(crate) is_keyed_cut: bool,
}
