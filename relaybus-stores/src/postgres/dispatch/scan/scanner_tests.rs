//! Unit tests of the rules in [`Scanner`].

use std::ops::Range;

use relaybus::store::LANES;

use super::*;
use crate::postgres::dispatch::scan::plan::{HandlerResult, ScanRange};

const LIMIT: usize = 100;

fn at(millis: i64) -> Timestamp {
    Timestamp::from_micros((3_600_000 + millis) * 1_000)
}

fn cursor(millis: i64) -> Cursor {
    Cursor::new(at(millis), 7)
}

/// A result in which `count` unkeyed deliveries were claimed, the last of them due at `last`.
fn unkeyed(count: usize, last: i64) -> HandlerResult {
    HandlerResult {
        unkeyed: count,
        last: Some(cursor(last)),
        ..HandlerResult::default()
    }
}

/// A result in which the keyed scan read only followers of a blocked key.
fn followers(scan: &HandlerScan) -> HandlerResult {
    let rows = scan.keyed.map_or(0, |range| range.rows);
    let scan = KeyedResult {
        rows,
        owned: rows,
        last: cursor(0),
        heads: 0,
        blocked_keys: 0,
    };
    HandlerResult {
        scan: Some(scan),
        ..HandlerResult::default()
    }
}

/// Results in which only the unkeyed scan of `handler` finds deliveries, and as many as it requested.
fn fills(handler: usize) -> impl Fn(&HandlerScan) -> HandlerResult {
    move |scan| match scan.unkeyed {
        Some(range) if scan.handler == handler => unkeyed(range.rows, 0),
        _ => HandlerResult::default(),
    }
}

/// Results in which the keyed scan is full, ends at `last`, and every row is a key that is claimed.
fn keys_until(last: i64) -> impl Fn(&HandlerScan) -> HandlerResult {
    move |scan| {
        let mut found = followers(scan);
        if let Some(scan) = &mut found.scan {
            (scan.last, scan.heads, found.keys) = (cursor(last), scan.rows, scan.rows);
        }
        found
    }
}

struct Turns(Scanner);

impl Turns {
    /// A `Scanner` for this many handlers, whose first sweep has finished without finding anything.
    fn begun(handlers: usize) -> Self {
        let mut turns = Self(Scanner::new(handlers));
        while turns.take(0, |_| HandlerResult::default()).1 {}
        turns
    }

    fn plan(&mut self, now: i64) -> ScanPlan {
        self.plan_for(0..self.0.handlers.len(), now)
    }

    fn plan_for(&mut self, handlers: Range<usize>, now: i64) -> ScanPlan {
        let free = handlers.map(|handler| Capacity {
            handler,
            slots: LIMIT,
            lanes: LANES,
        });
        let claim = ClaimOptions {
            limit: LIMIT,
            now: at(now),
            sweep: false,
            is_partial: false,
        };
        self.0.plan(free.collect(), claim)
    }

    /// Runs one cycle in which `found` gives each handler's result. Returns the plan, and whether more may be due.
    fn take(
        &mut self,
        now: i64,
        found: impl Fn(&HandlerScan) -> HandlerResult,
    ) -> (ScanPlan, bool) {
        let plan = self.plan(now);
        let more = self.record(&plan, found);
        (plan, more)
    }

    fn record(&mut self, plan: &ScanPlan, found: impl Fn(&HandlerScan) -> HandlerResult) -> bool {
        let found: Vec<HandlerResult> = plan.handlers.iter().map(found).collect();
        let result = ScanResult {
            unkeyed: found.iter().map(|found| found.unkeyed).sum(),
            found,
            ..ScanResult::default()
        };
        self.0.record(plan, &result)
    }

    /// Runs empty cycles until nothing more is due. Returns each cycle's kind, and how many handlers it scanned.
    fn until_idle(&mut self, now: i64) -> Vec<(Pass, usize)> {
        let mut cycles = Vec::new();
        loop {
            let (plan, more) = self.take(now, |_| HandlerResult::default());
            cycles.push((plan.pass, plan.handlers.len()));
            if !more {
                return cycles;
            }
        }
    }

    /// Plans the next cycle, and returns its kind and the first handler's range of unkeyed deliveries.
    fn next(&mut self, now: i64) -> (Pass, Option<ScanRange>) {
        let plan = self.plan(now);
        (plan.pass, plan.handlers[0].unkeyed)
    }
}

#[test]
fn after_a_full_scan_the_next_scan_starts_after_its_last_row() {
    let mut turns = Turns::begun(1);
    assert!(turns.take(1, |_| unkeyed(LIMIT, -50)).1, "more may be due");
    let (pass, range) = turns.next(2);
    let from = cursor(-50);
    assert_eq!(pass, Pass::Normal);
    assert_eq!(range, Some(ScanRange { rows: LIMIT, from }));
}

#[test]
fn after_a_partial_scan_the_next_scan_starts_before_the_oldest_open_transaction() {
    let mut turns = Turns::begun(1);
    let open_for = Duration::from_millis(500);
    turns.0.look_back_to(at(1), open_for, false);
    assert!(!turns.take(1, |_| unkeyed(3, -50)).1, "that was all");
    let from = turns.next(2).1.map(|range| range.from.at);
    assert_eq!(from, Some(at(1 - 1_500)));
}

#[test]
fn the_scan_of_a_failed_cycle_is_repeated() {
    let mut turns = Turns::begun(1);
    turns.take(1, |_| unkeyed(LIMIT, -50));
    assert_eq!(turns.next(2), turns.next(3));
}

#[test]
fn a_sweep_begins_each_second_and_alternates_with_full_claims() {
    let mut turns = Turns::begun(1);
    let mut passes = String::new();
    for turn in 1..=8 {
        let plan = turns.take(turn * 250, |_| unkeyed(LIMIT, turn)).0;
        passes.push(if plan.pass == Pass::Sweep { 's' } else { 'n' });
    }
    assert_eq!(passes, "nnnsnsns");
    // The sweep continues from its own cursor, not from that of the normal cycles.
    assert_eq!(turns.next(2_001).1.map(|range| range.from), Some(cursor(7)));
}

#[test]
fn in_a_backlog_of_single_keys_a_sweep_ends_at_the_normal_cursor() {
    let mut turns = Turns::begun(1);
    turns.take(1, keys_until(-500));
    // Each cycle's kind and where its scan ends. The first sweep cycle finds keys that have committed late.
    let cycles = [
        (Pass::Sweep, -600),
        (Pass::Normal, -400),
        (Pass::Sweep, -300),
    ];
    for (pass, last) in cycles {
        let (plan, more) = turns.take(1_001, keys_until(last));
        assert_eq!((plan.pass, more), (pass, true));
    }
    for (from, last) in [(-300, -200), (-200, -100)] {
        let (plan, _) = turns.take(1_002, keys_until(last));
        let start = plan.handlers[0].keyed.map(|range| range.from);
        assert_eq!((plan.pass, start), (Pass::Normal, Some(cursor(from))));
    }
}

#[test]
fn a_sweep_continues_through_a_backlog_for_which_normal_cycles_have_no_slot() {
    let mut turns = Turns::begun(1);
    turns.take(1, keys_until(-500));
    let cut = |scan: &HandlerScan| HandlerResult {
        keys: 0,
        ..keys_until(-400)(scan)
    };
    turns.take(2, cut);
    for last in [-300, -200, -100] {
        assert_eq!(turns.take(1_001, keys_until(last)).0.pass, Pass::Sweep);
        assert_eq!(turns.take(1_001, cut).0.pass, Pass::Normal);
    }
}

#[test]
fn after_a_sweep_that_failed_the_next_one_waits_twice_as_long() {
    let mut turns = Turns::begun(1);
    let passes = [1_001, 1_002, 2_900, 3_002, 3_003, 7_000, 7_003].map(|now| turns.next(now).0);
    let (normal, sweep) = (Pass::Normal, Pass::Sweep);
    let expected = [sweep, normal, normal, sweep, normal, normal, sweep];
    assert_eq!(passes, expected);
    for now in [20_000, 30_000] {
        while turns.take(now, |_| HandlerResult::default()).1 {}
    }
    assert_eq!(turns.next(31_001).0, sweep, "one has come to its end");
}

#[test]
fn the_sweep_of_a_partial_claim_does_not_postpone_that_of_all_handlers() {
    assert_eq!(after_a_sweep_of_one_handler(true), [(Pass::Sweep, 2)]);
}

#[test]
fn a_handler_that_had_no_slot_during_a_sweep_is_swept_later_and_the_others_are_still_scanned() {
    let expected = [(Pass::Sweep, 1), (Pass::Normal, 2)];
    assert_eq!(after_a_sweep_of_one_handler(false), expected);
}

/// Sweeps one of two handlers, and returns the cycles of the following claims for both.
fn after_a_sweep_of_one_handler(is_partial: bool) -> Vec<(Pass, usize)> {
    let mut turns = Turns::begun(2);
    let free = Capacity {
        handler: 0,
        slots: LIMIT,
        lanes: LANES,
    };
    let claim = ClaimOptions {
        limit: LIMIT,
        now: at(1_001),
        sweep: false,
        is_partial,
    };
    let plan = turns.0.plan(vec![free], claim);
    let result = ScanResult {
        found: vec![HandlerResult::default()],
        ..ScanResult::default()
    };
    assert_eq!(plan.pass, Pass::Sweep);
    assert!(!turns.0.record(&plan, &result));
    turns.until_idle(1_002)
}

#[test]
fn the_last_cycle_of_a_sweep_reports_the_backlog_of_a_handler_that_it_left_out() {
    let mut turns = Turns(Scanner::new(WINDOW + 1));
    assert_eq!(turns.take(1, fills(0)).0.pass, Pass::Sweep);
    assert_eq!(turns.take(1, fills(1)).0.pass, Pass::Normal);
    // Leave the backlog of handler 1 as the only reason for another cycle.
    turns.0.unseen = 0;
    let (plan, more) = turns.take(1, |_| HandlerResult::default());
    assert_eq!((plan.pass, turns.0.sweep.is_running), (Pass::Sweep, false));
    assert!(more);
}

#[test]
fn a_normal_cycle_follows_a_sweep_that_finishes_its_handlers_in_different_cycles() {
    let mut turns = Turns(Scanner::new(2));
    turns.take(1, fills(0));
    let expected = [(Pass::Normal, 2), (Pass::Sweep, 1), (Pass::Normal, 2)];
    assert_eq!(turns.until_idle(1), expected);
}

#[test]
fn a_normal_cycle_follows_a_sweep_that_resumes_a_partly_swept_handler() {
    for pauses in [true, false] {
        let mut turns = Turns::begun(2);
        // A key takes the last slot of handler 0, so the sweep finishes only its keyed deliveries.
        let plan = turns.plan_for(0..1, 1_001);
        let result = ScanResult {
            found: vec![HandlerResult::default()],
            unkeyed: 1,
            ..ScanResult::default()
        };
        assert!(turns.0.record(&plan, &result));
        if pauses {
            let plan = turns.plan_for(1..2, 1_002);
            assert!(!turns.record(&plan, |_| HandlerResult::default()));
        }
        let plan = turns.plan_for(0..1, 1_003);
        assert_eq!((plan.pass, plan.handlers[0].keyed), (Pass::Sweep, None));
        assert!(turns.record(&plan, |_| HandlerResult::default()));
        let plan = turns.plan_for(0..1, 1_004);
        assert!(plan.handlers[0].scans_keyed());
        assert!(!turns.record(&plan, |_| HandlerResult::default()));
    }
}

#[test]
fn a_handler_whose_sweep_begins_late_needs_no_further_cycle() {
    let mut turns = Turns::begun(2);
    for handler in 0..2 {
        let plan = turns.plan_for(handler..handler + 1, 1_001);
        assert_eq!(plan.pass, Pass::Sweep);
        assert!(!turns.record(&plan, |_| HandlerResult::default()));
    }
}

#[test]
fn an_idle_sweep_of_many_handlers_scans_each_once() {
    let expected = [(Pass::Sweep, WINDOW), (Pass::Sweep, 100 - WINDOW)];
    assert_eq!(Turns::begun(100).until_idle(1_001), expected);
}

#[test]
fn scans_rotate_through_the_handlers() {
    let mut turns = Turns::begun(100);
    let first = turns.take(1, |_| HandlerResult::default()).0.handlers;
    let second = turns.take(2, |_| HandlerResult::default()).0.handlers;
    assert_eq!((first.len(), second.len()), (WINDOW, WINDOW));
    assert_eq!(second[0].handler, (first[0].handler + WINDOW) % 100);
}

#[test]
fn after_a_full_claim_the_next_claim_scans_only_a_few_handlers() {
    let mut turns = Turns::begun(100);
    let serves_five = |first: usize| {
        move |scan: &HandlerScan| match (scan.handler + 100 - first) % 100 {
            0..5 => unkeyed(20, 0),
            _ => HandlerResult::default(),
        }
    };
    let first = turns.plan(1).handlers[0].handler;
    turns.take(1, serves_five(first));
    let next = turns.plan(2).handlers;
    assert_eq!(next[0].handler, (first + 5) % 100, "behind those it served");
    assert!(next.len() < 10, "{}", next.len());
}

#[test]
fn every_eighth_full_claim_scans_for_keyed_deliveries() {
    let mut turns = Turns::begun(1);
    turns.take(1, |_| unkeyed(LIMIT, 0));
    let checks =
        |turns: &mut Turns| turns.take(2, |_| unkeyed(LIMIT, 0)).0.handlers[0].scans_keyed();
    // Pretend that the last claim found no keyed deliveries, so that most cycles skip the scan for keyed deliveries.
    turns.0.only_unkeyed = true;
    let mut seen = Vec::new();
    for _ in 0..16 {
        seen.push(checks(&mut turns));
        turns.0.only_unkeyed = true;
    }
    let count = seen.iter().filter(|&&checked| checked).count();
    assert_eq!(count, 2, "{seen:?}");
}

#[test]
fn a_scan_that_finds_only_blocked_deliveries_switches_to_key_lookups_until_the_next_sweep() {
    let mut turns = Turns::begun(1);
    let mut rows = Vec::new();
    while turns.0.handlers[0].find_keys == FindKeys::ByDueTime {
        let plan = turns.take(1, followers).0;
        rows.push(plan.handlers[0].keyed.map_or(0, |range| range.rows));
    }
    let expected = [100, 200, 400, 800, KEYED_ROWS.1];
    assert_eq!(rows, expected, "twice as many each time");
    let lookup = turns.plan(2).handlers[0].keys;
    assert_eq!(lookup.map(|lookup| lookup.after), Some(i64::MIN));
    let plan = turns.plan(1_001);
    assert_eq!(plan.pass, Pass::Sweep);
    let rows = plan.handlers[0].keyed.map_or(0, |range| range.rows);
    assert!(rows > 1, "the scan is tried again");
    // After a sweep, the key lookup resumes where it stopped instead of returning to the first key.
    let cursors = &mut turns.0.handlers[0];
    cursors.next_keys.after = Some(5);
    while turns.0.handlers[0].find_keys == FindKeys::ByDueTime {
        turns.take(1_001, followers);
    }
    let lookup = turns.plan(1_002).handlers[0].keys;
    assert_eq!(lookup.map(|lookup| lookup.after), Some(5));
}

#[test]
fn a_key_that_became_free_is_claimed_wherever_the_cursor_is() {
    let mut turns = Turns::begun(1);
    turns.0.key_freed(0, 5, 9);
    let plan = turns.plan(1);
    let keys = turns.0.freed_keys(&plan, 10, |_, _| true);
    assert_eq!(keys.iter().map(|key| key.key).collect::<Vec<_>>(), [5]);
    let keys = turns.0.freed_keys(&plan, 10, |_, lane| lane != 9);
    assert!(keys.is_empty());
    for key in 0..=1_024 {
        turns.0.key_freed(0, key, 1);
    }
    let from = turns.plan(2).handlers[0].keyed.map(|range| range.from);
    assert_eq!(
        from,
        Some(Cursor::START),
        "too many to remember: the scan finds them"
    );
}

#[test]
fn consecutive_sweeps_do_not_reread_dead_rows_for_a_freed_key() {
    let mut turns = Turns::begun(1);
    let mark = LowWaterMark {
        unkeyed: at(0),
        keyed: at(0),
        changed: at(60_000),
    };
    turns.0.set_mark(0, Some(mark));
    turns.until_idle(10_000);
    turns.0.key_freed(0, 5, 9);
    // Each cycle lasts so long that another sweep is due.
    let passes = [11_000, 12_000, 13_000].map(|now| {
        let (plan, more) = turns.take(now, |_| HandlerResult::default());
        assert_eq!(more, plan.pass == Pass::Normal, "the sweep still follows");
        assert!(plan.handlers[0].keyed.unwrap().from > cursor(8_000));
        for freed in turns.0.freed_keys(&plan, LIMIT, |_, _| true) {
            turns.0.key_claimed(freed.handler, freed.key);
        }
        plan.pass
    });
    assert_eq!(passes, [Pass::Normal, Pass::Sweep, Pass::Sweep]);
}
