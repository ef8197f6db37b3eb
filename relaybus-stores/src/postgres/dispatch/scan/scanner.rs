//! Plans how the next dispatch cycle (turn) scans for due deliveries: for which handlers, from which position in due
//! order (the *cursor*), and how many rows.
//!
//! This is pure state without I/O. A turn gets its plan from [`Scanner::plan`], the server runs the scan, and
//! [`Scanner::record`] records the result. If a turn fails, the same scan is planned again.
//!
//! # Rules
//!
//! 1. *Continue from the cursor.* If a scan returned as many rows as it requested, the next scan starts after its
//!    last row. Otherwise the next scan starts slightly before the current time.
//! 2. *Sweep regularly.* Deliveries that commit late or are released end up before the cursor. So a sweep starts at
//!    least once per second, and scans each handler from beginning to end in separate turns. While turns may be leaving
//!    due deliveries unclaimed, the sweep uses only every second turn. If a turn of a sweep fails, the sweep ends and
//!    the interval before the next sweep doubles. Otherwise a scan that keeps timing out would block the completions
//!    and lease renewals in the same statement. A sweep of only some handlers does not postpone the next sweep of all.
//!    A handler that had no slot during a sweep is swept in its next claims. If a turn of a sweep leaves out handlers
//!    that were swept earlier, or resumes a handler after a pause, normal turns scan them afterwards. In a backlog of keys
//!    with one delivery each, a sweep ends at the normal cursor, as long as normal turns advance and so read the rest.
//! 3. *Rotate through handlers.* A claim scans at most 64 handlers, and takes an equal share, but at least 20
//!    deliveries, from each. The next turn starts after the handlers that were served.
//! 4. *Keep full claims cheap.* A claim is *full* if it gets as many runs as its limit allows. While claims are full, a
//!    few handlers are enough to fill the next one. If no deliveries with a key were found, only every eighth claim
//!    checks for them.
//! 5. *Skip blocked keys.* Scanning deliveries with a key discovers keys. If a scan finds no claimable key, the
//!    next scan reads twice as many rows. If even the largest scan finds none, deliveries queued behind blocked
//!    keys are hiding the rest. The search then looks up the first delivery of each key, one key at a time, until
//!    the next sweep tries a scan again.
//! 6. *Claim freed keys directly.* A key is *freed* when its run ends. Such keys are claimed from their first delivery,
//!    regardless of the cursor. While such keys fill the claims, the scan for other keys is skipped.
//! 7. *Skip completed deliveries that vacuum cannot remove*, by starting at the positions from `low_water_marks`. The
//!    pending deliveries of a blocked key keep the low-water mark from advancing. So while marks are in use, a sweep
//!    also skips the keyed deliveries that earlier sweeps found claimed or blocked. Rule 6 claims the skipped
//!    deliveries when their key's run ends. A sweep reads them again after a late commit, an admin action or a change
//!    of lanes, and if a freed key is not claimed between two sweeps.
//! 8. *Do not try a light claim while a handler is behind on its keys*, so that a backlog or a busy key does not pay for
//!    two statements in each cycle. Beside many blocked rows, sweeps do not try it either (`blocked_rows`).
//! 9. *Read many blocked keys once.* Beside hundreds of blocked keys, a handler's scans skip what earlier sweeps have
//!    read, as in rule 7, and its normal turns leave old blocked rows to the sweep. The rest of the sweep has a fixed
//!    budget, which it saves up until it can read all rows again.
//!
//! **Invariant of rule 9:** a skipped delivery is claimable only if one of these has made a scan find its key.
//!
//! | A skipped delivery becomes claimable, because | Rule |
//! | --- | --- |
//! | Its key's head becomes due, or is requeued | The head's due time is recent, so the head is not skipped. |
//! | Its key's run ends | Rule 6 |
//! | It commits late, or an admin action in any process frees it | The survey before the next sweep moves that sweep back (`low_water_marks`). |
//! | The session gains lanes, or a pause ends | `restart_scans` |
//! | A response or the connection is lost, or the survey fails | The session stops skipping until a new survey succeeds. |
//!
//! No delivery is starved: a claimable delivery is either ahead of a cursor or is reached by the next sweep. The
//! randomized tests in `starvation_tests` check this.
//!
//! A scan of deliveries with a key also reads other workers' lanes, and its cursor advances past every row that was
//! *read*. Otherwise a worker could read a million deliveries of another worker's key and find nothing.

use std::collections::HashMap;
use std::time::Duration;

use relaybus::clock::Timestamp;

use super::blocked_rows::BlockedRows;
use super::cursors::{Cursors, CycleResult, FindKeys};
use super::low_water_marks::{LowWaterMark, NO_MARK};
use super::plan::{
    Capacity, ClaimOptions, ContinuedKey, Cursor, HandlerScan, KEYED_ROWS, KeyedResult, MAX_KEYS,
    Pass, ScanPlan, ScanResult,
};
use super::sweep::SweepSchedule;

/// After a scan has reached the end of the due deliveries, the next scan starts in the past, to find deliveries that
/// commit late. It goes back this far if the age of the oldest open transaction is unknown.
const LOOK_BACK: Duration = Duration::from_secs(30);
/// To find deliveries that commit late, scans go back to the start of the oldest open transaction, and this much
/// further. An event's timestamp can be earlier than that start, because of clock skew or time that the publisher spent
/// waiting.
const LOOK_BACK_MARGIN: Duration = Duration::from_secs(1);
/// The most handlers that one claim scans.
const WINDOW: usize = 64;
/// After a claim that reached its limit, the next claim scans only as many handlers as are expected to fill it, plus
/// this many.
const SPARE_HANDLERS: usize = 4;
/// When several handlers have a backlog, a claim's limit is divided among them, so that no handler waits for the whole
/// backlog of another. Each share is at least this many rows, so that deliveries that were published together are still
/// read together.
const FAIR_ROWS: usize = 20;
/// While claims are filled by unkeyed deliveries alone, only one claim in this many checks for due keyed deliveries.
const KEYED_CHECK_EVERY: u8 = 8;
/// The most freed keys (keys whose run has ended) that a session remembers in order to claim them directly.
const MAX_FREED: usize = 1_024;
/// The budget for rereading skipped rows, which finds those that were edited by hand.
const REREAD_ROWS_PER_SECOND: usize = 64;
const MIN_REREAD_INTERVAL: Duration = Duration::from_secs(60);

/// A session's scan state: how far each handler's deliveries have been scanned, and what to scan next.
#[derive(Debug, Default)]
pub(crate) struct Scanner {
    handlers: Vec<Cursors>,
    /// A cycle may scan only some handlers, so the handlers take turns. These are the positions in the handler list at
    /// which the next normal cycle and the next sweep cycle start, indexed by `Pass`.
    first: [usize; 2],
    /// How many handlers normal (non-sweep) cycles still have to scan before each handler has been visited once.
    unseen: usize,
    sweep: SweepSchedule,
    pub(crate) blocked: BlockedRows,
    /// The kind of the last cycle.
    last: Pass,
    /// Whether the last normal cycle, or a sweep cycle since then, may have left due deliveries unclaimed.
    was_full: bool,
    /// Whether the last claim was full: it claimed as many runs as its limit allowed.
    last_claim_was_full: bool,
    /// Whether the last claim found no keyed deliveries.
    only_unkeyed: bool,
    /// Whether the keys whose runs have just ended are likely to have enough further deliveries to fill a claim. A
    /// claim can then skip the scan for other keys (rule 6).
    keys_run_deep: bool,
    /// How many claims have skipped the check for due keyed deliveries. The count wraps to 0 at `KEYED_CHECK_EVERY`,
    /// and that claim runs the check (rule 4).
    keyed_checks_skipped: u8,
    /// The start of the oldest transaction that was open at the last sweep, minus a safety margin. `None` if unknown.
    open_since: Option<Timestamp>,
    /// Whether `open_since` may overlook transactions, such as those of other users.
    has_hidden_transactions: bool,
    /// The keys, by handler index and key, whose run has ended and that no claim has continued since. Their next
    /// deliveries may lie before the scan cursor, so they are claimed directly. The value is the key's lane, and
    /// whether a sweep has begun since the key was freed.
    freed: HashMap<(usize, i64), (u8, bool)>,
}

impl Scanner {
    pub(crate) fn new(handlers: usize) -> Self {
        Self {
            handlers: (0..handlers).map(|_| Cursors::NEW).collect(),
            keys_run_deep: true,
            ..Self::default()
        }
    }

    /// Plans the scan of the next dispatch cycle: which handlers it reads, from which cursors, and how many rows.
    pub(crate) fn plan(&mut self, mut free: Vec<Capacity>, claim: ClaimOptions) -> ScanPlan {
        free.retain(|one| one.slots > 0 && one.lanes > 0);
        if free.is_empty() {
            (self.unseen, self.last) = (0, Pass::Normal);
            return ScanPlan::default();
        }
        let pass = self.choose_pass(&mut free, claim);
        // A cycle may scan only some handlers, so the handlers take turns. Normal cycles and the cycles of a sweep each
        // keep their own position in that rotation. With a shared position, each kind would get the same handlers every
        // time while the two kinds alternate.
        let first = self.first[pass as usize] % free.len();
        free.rotate_left(first);
        let has_backlog = |one: &&Capacity| self.handlers[one.handler].has_backlog;
        let backlogged = free.iter().filter(has_backlog).count();
        let share = FAIR_ROWS.max(claim.limit / backlogged.max(1));
        let window = if self.last_claim_was_full {
            SPARE_HANDLERS + claim.limit.div_ceil(share)
        } else {
            WINDOW
        };
        let has_more = |one: &Capacity| pass == Pass::Sweep || self.handlers[one.handler].has_more;
        let leaves_more = free.iter().skip(window).any(has_more);
        let step = if free.len() > window { window } else { 1 };
        let unseen = match (pass, self.unseen) {
            (Pass::Sweep, unseen) => unseen,
            (Pass::Normal, 0) => free.len().saturating_sub(window),
            (Pass::Normal, unseen) => unseen.saturating_sub(window),
        };
        free.truncate(window);
        let scans = free.into_iter().map(|one| {
            let handler = &mut self.handlers[one.handler];
            handler.plan(one, pass, (share, claim.limit))
        });
        let mut scans: Vec<HandlerScan> = scans.collect();
        if pass == Pass::Normal && self.only_unkeyed && self.last_claim_was_full {
            self.keyed_checks_skipped = (self.keyed_checks_skipped + 1) % KEYED_CHECK_EVERY;
            if self.keyed_checks_skipped != 0 {
                scans.iter_mut().for_each(HandlerScan::skip_keyed);
            }
        }
        let needs_full = |scan: &HandlerScan| self.handlers[scan.handler].needs_full;
        ScanPlan {
            only_unkeyed: self.only_unkeyed,
            may_be_light: !(scans.iter().any(needs_full)
                || pass == Pass::Sweep && self.blocked.are_many),
            has_claimed_keys: scans
                .iter()
                .any(|scan| self.handlers[scan.handler].has_claimed_keys),
            handlers: scans,
            keys_run_deep: self.keys_run_deep,
            pass,
            continued: Vec::new(),
            limit: claim.limit,
            now: claim.now,
            step,
            leaves_more,
            unseen,
        }
    }

    /// Decides whether the next cycle is normal or part of a sweep, and starts a sweep if one is due. For a sweep
    /// cycle, removes from `free` the handlers that the sweep has finished.
    fn choose_pass(&mut self, free: &mut Vec<Capacity>, claim: ClaimOptions) -> Pass {
        let begins = self.sweep.begin_if_due(claim);
        if begins {
            if !claim.is_partial {
                self.blocked.begin_sweep();
            }
            for (&(handler, _), (_, has_waited)) in &mut self.freed {
                if std::mem::replace(has_waited, true) {
                    self.handlers[handler].rewind(NO_MARK);
                }
            }
            let recent = self.recent(claim.now);
            for handler in &mut self.handlers {
                handler.begin_sweep(claim.now.before(LOOK_BACK_MARGIN), recent);
            }
        }
        // While claims are full, a normal cycle follows each sweep cycle, so that new deliveries need not wait until
        // the sweep ends.
        let is_normals_turn = self.last == Pass::Sweep && self.was_full;
        // Only a normal cycle claims freed keys. Without one, consecutive sweeps would each reread the dead rows (rule 7).
        if self.sweep.has_failed() || is_normals_turn || begins && self.has_skipped_keys() {
            return Pass::Normal;
        }
        let is_open = |one: &Capacity| self.handlers[one.handler].is_being_swept();
        let was_running = std::mem::replace(&mut self.sweep.is_running, free.iter().any(is_open));
        if !self.sweep.is_running {
            return Pass::Normal;
        }
        // Handlers that this cycle leaves out may have new deliveries. A running sweep of more than `WINDOW` handlers
        // always leaves some out, so there the dispatcher repeats the wake-ups instead, which costs nothing when idle.
        let omits_some = !free.iter().all(is_open) && (!was_running || free.len() <= WINDOW);
        // The cycle also misses new deliveries and freed keys in the part of a handler that is already swept. After a normal
        // cycle of the same sweep, the dispatcher repeats those wake-ups too.
        let is_split = |one: &Capacity| self.handlers[one.handler].is_partly_swept();
        if omits_some || (!was_running || self.last == Pass::Sweep) && free.iter().any(is_split) {
            self.unseen = free.len();
        }

        free.retain(is_open);
        self.sweep.awaits_result = true;
        Pass::Sweep
    }

    /// Advances the cursors according to a cycle's result. Returns whether more deliveries may be due.
    pub(crate) fn record(&mut self, plan: &ScanPlan, result: &ScanResult) -> bool {
        if plan.is_empty() {
            return false;
        }
        self.sweep.awaits_result = false;
        self.only_unkeyed = Self::is_only_unkeyed(plan, result);
        if !plan.continued.is_empty() {
            let has_new_key = result.found.iter().any(|found| found.has_new_key);
            self.keys_run_deep =
                !has_new_key && result.runs() >= plan.continued.len().min(plan.limit);
        }
        let claimed: usize = result.found.iter().map(|found| found.unkeyed).sum();
        let scanned: usize = result.scans().map(|scan| scan.rows).sum();
        let cycle = CycleResult {
            pass: plan.pass,
            caught_up_cursor: self.caught_up_cursor(plan.now),
            recent: self.recent(plan.now),
            can_sweep: !self.sweep.has_failed(),
            is_unkeyed_cut: result.unkeyed >= plan.limit || result.unkeyed > claimed,
            is_keyed_cut: scanned >= plan.keyed_limit(),
        };
        let mut is_full = false;
        for (scan, found) in plan.handlers.iter().zip(&result.found) {
            is_full |= self.handlers[scan.handler].record(scan, found, &cycle);
            self.handlers[scan.handler].needs_full = plan.needs_full(scan, found, result);
        }
        let advanced = self.advance_rotation(plan, result, &cycle);
        self.last_claim_was_full = result.runs() >= plan.limit;
        self.last = plan.pass;
        let cursors_of = |scan: &HandlerScan| &self.handlers[scan.handler];
        let mut all = plan.handlers.iter().map(cursors_of);
        match plan.pass {
            Pass::Normal => {
                self.unseen = plan.unseen + plan.handlers.len() - advanced;
                self.was_full = is_full;
            }
            Pass::Sweep => {
                let has_more = plan.leaves_more || all.clone().any(Cursors::is_being_swept);
                self.sweep.record(has_more);
                result
                    .scans()
                    .for_each(|scan| self.blocked.swept_by_full_claim(scan));
                self.was_full |= is_full;
            }
        }
        self.was_full
            || result.hit_byte_limit
            || plan.leaves_more
            || self.last_claim_was_full
            || self.unseen > 0
            || result.is_light && self.leaves_freed_keys(plan)
            || self.sweep.is_running
            || all.any(Cursors::has_next_keys)
    }

    /// Whether a normal cycle had no room to look up all freed keys of its handlers.
    fn leaves_freed_keys(&self, plan: &ScanPlan) -> bool {
        let is_left = |&(handler, key): &(usize, i64)| {
            plan.handlers.iter().any(|scan| scan.handler == handler)
                && !plan
                    .continued
                    .iter()
                    .any(|one| (one.handler, one.key) == (handler, key))
        };
        plan.pass == Pass::Normal && self.freed.keys().any(is_left)
    }

    /// Moves the starting point of the rotation in which handlers take turns at being scanned first. Returns how many
    /// of the plan's handlers count as visited.
    fn advance_rotation(
        &mut self,
        plan: &ScanPlan,
        result: &ScanResult,
        cycle: &CycleResult,
    ) -> usize {
        let served = result.found.iter().rposition(|found| found.unkeyed > 0);
        let (step, advanced) = match served {
            Some(last) if cycle.is_unkeyed_cut => (last + 1, last + 1),
            _ => (plan.step, plan.handlers.len()),
        };
        let first = &mut self.first[plan.pass as usize];
        *first = first.wrapping_add(step);
        advanced
    }

    fn is_only_unkeyed(plan: &ScanPlan, result: &ScanResult) -> bool {
        let checked = match result.is_light {
            true => result.found.iter().all(|found| found.keys == 0),
            false => plan.handlers.iter().all(HandlerScan::scans_keyed),
        };
        // A scan of keyed deliveries also reads other sessions' lanes. If it returned many rows, it may have stopped
        // before it reached rows in this session's lanes.
        let may_be_owned = |scan: &KeyedResult| scan.owned > 0 || scan.rows >= KEYED_ROWS.0;
        checked && plan.continued.is_empty() && !result.scans().any(may_be_owned)
    }

    /// Returns where a handler's next scan starts after a scan has reached the end of its due deliveries: just before
    /// the start of the oldest open transaction. A delivery that commits later either lies after this cursor or is
    /// found by the next sweep.
    fn caught_up_cursor(&self, now: Timestamp) -> Cursor {
        let known = self.open_since.filter(|_| !self.has_hidden_transactions);
        Cursor::before(known.unwrap_or_else(|| now.before(LOOK_BACK)).min(now))
    }

    /// Replaces `caught_up_cursor` under rule 9. It covers only the visible transactions, and at most `LOOK_BACK`.
    fn recent(&self, now: Timestamp) -> Cursor {
        let from = self.open_since.unwrap_or(NO_MARK);
        Cursor::before(from.clamp(now.before(LOOK_BACK), now.before(LOOK_BACK_MARGIN)))
    }

    /// Records the age of the oldest visible transaction, which determines how far back scans start.
    pub(crate) fn look_back_to(&mut self, now: Timestamp, age: Duration, has_hidden: bool) {
        self.open_since = Some(now.before(age.saturating_add(LOOK_BACK_MARGIN)));
        self.has_hidden_transactions = has_hidden;
    }

    /// The handlers under rule 9.
    pub(crate) fn skipping(&self) -> Vec<usize> {
        let skips = |&index: &usize| self.handlers[index].find_keys == FindKeys::Skipping;
        (0..self.handlers.len()).filter(skips).collect()
    }

    /// How long the budget takes to cover the skipped rows.
    pub(crate) fn reread_interval(&self) -> Duration {
        let watched = self.handlers.iter().filter(|handler| handler.is_watched);
        let rows: usize = watched.map(|handler| handler.swept_rows).sum();
        Duration::from_secs((rows / REREAD_ROWS_PER_SECOND) as u64).max(MIN_REREAD_INTERVAL)
    }

    pub(crate) fn watch(&mut self, handler: usize, changed: Option<Timestamp>) {
        self.handlers[handler].watch(changed);
    }

    pub(crate) fn has_failed_sweep(&self) -> bool {
        self.sweep.has_failed()
    }

    /// Stops scanning a handler's unkeyed deliveries, because they are claimed through scheduling queues instead.
    pub(crate) fn leave_to_queues(&mut self, handler: usize) {
        let handler = &mut self.handlers[handler];
        (handler.is_scheduled, handler.has_backlog) = (true, false);
    }

    /// Restarts a handler's scans from the beginning, because the session has acquired lanes that it has not scanned.
    pub(crate) fn restart_scans(&mut self, handler: usize) {
        let handler = &mut self.handlers[handler];
        (handler.unkeyed, handler.keyed) = (Cursor::START, Cursor::START);
        handler.rewind(NO_MARK);
    }

    pub(crate) fn set_mark(&mut self, handler: usize, mark: Option<LowWaterMark>) {
        self.handlers[handler].set_mark(mark);
    }

    /// Whether another cycle must follow to claim the keys whose run has ended (`freed`). A sweep cycle does not claim
    /// these keys directly. Under rules 7 and 9, the sweep's scan can miss them too, because it skips
    /// the keyed deliveries that earlier sweeps have seen.
    pub(crate) fn has_skipped_keys(&self) -> bool {
        let mut handlers = self.freed.keys().map(|&(index, _)| &self.handlers[index]);
        self.last == Pass::Sweep && handlers.any(|one| one.mark.is_some() || one.is_watched)
    }

    /// Moves the cursor back before an unkeyed delivery that was released with its due time unchanged, so that the next
    /// scan finds it again.
    pub(crate) fn released(&mut self, handler: usize, at: Timestamp, id: i64) {
        let before = Cursor { at, id: id - 1 };
        let handler = &mut self.handlers[handler];
        handler.unkeyed = handler.unkeyed.min(before);
    }

    /// Records that a key's run has ended, so that a later claim can take the key's next deliveries directly.
    pub(crate) fn key_freed(&mut self, handler: usize, key: i64, lane: u8) {
        self.freed.insert((handler, key), (lane, false));
        if self.freed.len() > MAX_FREED {
            // The session cannot remember more keys whose run has ended, and their next deliveries may lie before the
            // scan cursors. Restart the scans of keyed deliveries from the beginning, which finds them all.
            self.freed.clear();
            for handler in &mut self.handlers {
                handler.keyed = Cursor::START;
                handler.rewind(NO_MARK);
            }
        }
    }

    /// Stops claiming an ordering key directly, by removing it from `freed`. Call this when a claim has taken the key's
    /// next run, or has found nothing to take.
    pub(crate) fn key_claimed(&mut self, handler: usize, key: i64) {
        self.freed.remove(&(handler, key));
    }

    /// Returns up to `limit` ordering keys whose run has ended, for this cycle to claim by name, because their next
    /// deliveries may lie before the scan cursor. Forgets such keys in lanes that the session has lost. Returns none
    /// for a cycle of a sweep, which finds keys by scanning.
    pub(crate) fn freed_keys(
        &mut self,
        plan: &ScanPlan,
        limit: usize,
        is_owned: impl Fn(usize, u8) -> bool,
    ) -> Vec<ContinuedKey> {
        if limit == 0 || self.freed.is_empty() || plan.pass == Pass::Sweep {
            return Vec::new();
        }
        self.freed
            .retain(|&(handler, _), (lane, _)| is_owned(handler, *lane));
        let is_planned = |wanted: usize| plan.handlers.iter().any(|scan| scan.handler == wanted);
        let freed = self.freed.keys();
        let keys = freed.filter(|(handler, _)| is_planned(*handler));
        keys.take(limit.min(MAX_KEYS))
            .map(|&(handler, key)| ContinuedKey {
                handler,
                key,
                after: -1,
            })
            .collect()
    }
}

#[cfg(test)]
#[path = "scanner_tests.rs"]
mod tests;
