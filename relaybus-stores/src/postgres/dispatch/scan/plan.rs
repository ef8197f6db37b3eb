//! The types that `scanner` uses to describe which deliveries a dispatch cycle should scan, and what the scan found.

use relaybus::clock::Timestamp;

/// The lower and upper bound on the rows that one scan of a handler's keyed deliveries reads. Scans grow toward the
/// upper bound while they find no claimable key.
pub(crate) const KEYED_ROWS: (usize, usize) = (32, 1_024);
/// The most ordering keys whose heads one query reads from the index on keys (see `KeyLookup`).
pub(crate) const MAX_KEYS: usize = 256;

/// A position in the due order of deliveries (due time, then id). A scan reads the rows after this position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Cursor {
    pub(crate) at: Timestamp,
    pub(crate) id: i64,
}

impl Cursor {
    pub(crate) const fn new(at: Timestamp, id: i64) -> Self {
        Self { at, id }
    }

    pub(crate) const START: Self = Self::new(Timestamp::from_micros(i64::MIN), 0);
    /// The position after every delivery.
    pub(crate) const END: Self = Self::new(Timestamp::MAX, i64::MAX);

    /// The position just before all deliveries that are due at `at`.
    pub(crate) const fn before(at: Timestamp) -> Self {
        Self { at, id: 0 }
    }
}

/// Whether a dispatch cycle continues the normal scan or is part of a sweep.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Pass {
    /// The cycle scans from where the previous normal cycle stopped.
    #[default]
    Normal,
    /// The cycle is one step of a sweep, which scans each handler's due deliveries from beginning to end.
    Sweep,
}

/// The capacity that one handler has for a claim.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Capacity {
    /// The handler's index in the session's list of handlers.
    pub(crate) handler: usize,
    pub(crate) slots: usize,
    /// The number of the handler's lanes that the session claims from.
    pub(crate) lanes: usize,
}

/// The time, the limit and the options of one claim.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClaimOptions {
    pub(crate) limit: usize,
    pub(crate) now: Timestamp,
    /// Starts a sweep, unless one is running or sweeps are backing off after a failure.
    pub(crate) sweep: bool,
    /// Whether the claim leaves out handlers that have free slots.
    pub(crate) is_partial: bool,
}

/// The range of one scan: up to `rows` rows after the cursor `from`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ScanRange {
    pub(crate) rows: usize,
    pub(crate) from: Cursor,
}

/// A key lookup: reads the first delivery of up to `keys` ordering keys, in key order after the key `after`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyLookup {
    pub(crate) after: i64,
    pub(crate) keys: usize,
    /// Where the handler's next lookup of ordering keys continues. Set once this lookup has returned.
    pub(crate) next: Option<NextKeys>,
}

/// Where the next *key lookup* of a handler starts, and how many keys it reads. A key lookup finds claimable ordering
/// keys by reading their heads in key order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct NextKeys {
    /// The lookup starts after this key. `None` if the previous lookup reached the last key.
    pub(crate) after: Option<i64>,
    /// The minimum number of keys to read. If the previous lookup found no claimable key, this is twice that lookup's
    /// size, to get past blocked keys quickly. Otherwise it is 0.
    pub(crate) keys: usize,
}

/// The part of a scan plan for one handler: the ranges of unkeyed and keyed deliveries to read, and a key lookup.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HandlerScan {
    pub(crate) handler: usize,
    pub(crate) slots: usize,
    pub(crate) unkeyed: Option<ScanRange>,
    pub(crate) keyed: Option<ScanRange>,
    pub(crate) keys: Option<KeyLookup>,
}

impl HandlerScan {
    pub(crate) fn scans_keyed(&self) -> bool {
        self.keyed.is_some_and(|range| range.rows > 0)
    }

    /// Skips the scan of keyed deliveries in this cycle, which leaves their cursor unchanged.
    pub(crate) fn skip_keyed(&mut self) {
        if let Some(range) = &mut self.keyed {
            range.rows = 0;
        }
    }

    /// Records the result of a [`KeyLookup`]: it read `keys` ordering keys, ending with the key `last`, and `due` of
    /// them can be claimed. If the lookup read as many keys as it asked for, the next lookup continues after `last`. If
    /// `due` is 0, the next lookup asks for twice as many keys.
    pub(crate) fn record_lookup(&mut self, keys: usize, last: Option<i64>, due: usize) {
        if let Some(lookup) = &mut self.keys {
            lookup.next = Some(NextKeys {
                after: last.filter(|_| keys == lookup.keys),
                keys: if due > 0 { 0 } else { lookup.keys * 2 },
            });
        }
    }
}

/// A continued key: an ordering key that the claim takes directly, without finding it in a scan. Its run starts after
/// the sequence number `after`, which is -1 to start at the key's first delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ContinuedKey {
    pub(crate) handler: usize,
    pub(crate) key: i64,
    pub(crate) after: i64,
}

/// The scan plan of one dispatch cycle: which handlers it scans, from where, and which keys it claims directly.
#[derive(Debug, Default)]
pub(crate) struct ScanPlan {
    pub(crate) handlers: Vec<HandlerScan>,
    pub(crate) pass: Pass,
    pub(crate) continued: Vec<ContinuedKey>,
    pub(crate) limit: usize,
    pub(crate) now: Timestamp,
    /// Whether the last claim found no keyed deliveries.
    pub(crate) only_unkeyed: bool,
    /// Whether the cycle may try a light claim (rule 8 of `scanner`).
    pub(crate) may_be_light: bool,
    /// Whether one of the handlers has ever claimed a key. Other handlers need not pay for lookups of keys.
    pub(crate) has_claimed_keys: bool,
    /// Whether the keys in `continued` are expected to fill the claim by themselves, so that the cycle can skip the
    /// scan for other ordering keys. It is true initially, and later if the last claim that continued keys took no key
    /// from a scan, and returned at least as many runs as it continued keys, or reached its limit.
    pub(crate) keys_run_deep: bool,
    /// Cycles take the session's handlers in rotation. The next cycle starts this many handlers further along, unless
    /// this cycle hits the claim limit.
    pub(crate) step: usize,
    /// Whether a handler that did not fit into this cycle may have more due deliveries.
    pub(crate) leaves_more: bool,
    /// How many handlers still await their scan after this cycle. One cycle may cover only some of the session's
    /// handlers, so normal (non-sweep) cycles take them in rotation until each has been scanned once.
    pub(crate) unseen: usize,
}

impl ScanPlan {
    pub(crate) fn is_empty(&self) -> bool {
        self.handlers.is_empty()
    }

    /// Whether this cycle is part of a sweep, and leaves out some of the handler's keyed deliveries.
    pub(crate) fn has_swept_past(&self, handler: usize) -> bool {
        let scan = self.handlers.iter().find(|scan| scan.handler == handler);
        let from = scan.and_then(|scan| Some(scan.keyed?.from));
        self.pass == Pass::Sweep && from != Some(Cursor::START)
    }

    /// The most keyed rows that the cycle scans, across all handlers.
    pub(crate) fn keyed_limit(&self) -> usize {
        let ranges = self.handlers.iter().filter_map(|scan| scan.keyed);
        let longest = ranges.map(|range| range.rows).max().unwrap_or(0);
        self.limit.clamp(KEYED_ROWS.0, KEYED_ROWS.1).max(longest)
    }

    /// The number of keyed rows, across all handlers, at which a light claim declines.
    pub(crate) fn light_keyed_limit(&self) -> usize {
        let rows = self
            .handlers
            .iter()
            .filter_map(|scan| Some(scan.keyed?.rows));
        rows.filter(|&rows| rows > 0).min().unwrap_or(KEYED_ROWS.0)
    }

    /// Whether this cycle shows that a handler is behind on its keys, so that its next claim should be a full one.
    pub(crate) fn needs_full(
        &self,
        scan: &HandlerScan,
        found: &HandlerResult,
        result: &ScanResult,
    ) -> bool {
        if result.is_light {
            return false;
        }
        let continues = self.continued.iter().any(|key| key.handler == scan.handler);
        let is_filled = result.runs() >= self.limit || found.runs() >= scan.slots;
        let leaves_keys = |keyed: KeyedResult| keyed.heads > found.keys || keyed.is_blocked();
        result.hit_byte_limit
            || result.scans().map(|keyed| keyed.rows).sum::<usize>() >= self.light_keyed_limit()
            || scan.keys.is_some()
            || found.scan.is_some_and(leaves_keys)
            || continues && (is_filled || found.has_followers)
    }

    /// Skips the scan for further keys where the continued keys are likely to fill a handler's slots or the whole claim.
    pub(crate) fn skip_needless_scans(&mut self) {
        let keys = &self.continued;
        let may_fill = self.keys_run_deep && !keys.is_empty();
        for scan in self.handlers.iter_mut().filter(|_| may_fill) {
            let taken = keys
                .iter()
                .filter(|key| key.handler == scan.handler)
                .count();
            if keys.len() >= self.limit || taken >= scan.slots {
                scan.skip_keyed();
            }
        }
    }

    /// Returns the keys in `continued` that the next claim need not look up again, because this claim took all it could
    /// from them. A key qualifies in two cases:
    ///
    /// - Its handler had a slot left over, and the claim reached neither its limit on runs nor its byte limit.
    /// - The claim gave one of the handler's slots to a key that only the scan found. Keys in `continued` normally get
    ///   their slots before such a key.
    ///
    /// The second case has an exception: a continued key with `after` = -1 has no priority if the scan found it too.
    /// Returning that key is still safe. If it got no slot, the scan's cursor stays in place, and the next scan finds
    /// the key again.
    pub(crate) fn exhausted(&self, result: &ScanResult) -> Vec<(usize, i64)> {
        let is_cut = result.hit_byte_limit || result.runs() >= self.limit;
        let had_its_turn = |key: &&ContinuedKey| {
            let mut all = self.handlers.iter().zip(&result.found);
            all.any(|(scan, found)| {
                let has_room = !is_cut && found.runs() < scan.slots;
                scan.handler == key.handler && (found.has_new_key || has_room)
            })
        };
        let keys = self.continued.iter().filter(had_its_turn);
        keys.map(|key| (key.handler, key.key)).collect()
    }
}

/// The result of scanning one handler's keyed deliveries.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyedResult {
    pub(crate) rows: usize,
    /// How many of the rows are in this session's lanes.
    pub(crate) owned: usize,
    pub(crate) last: Cursor,
    /// The number of keys whose head could be claimed, whether or not it got a slot.
    pub(crate) heads: usize,
    /// How many distinct ordering keys among the scanned rows are blocked, if no key can be claimed. A scan with the
    /// maximum row limit also counts the keys in other sessions' lanes.
    pub(crate) blocked_keys: usize,
}

impl KeyedResult {
    /// Whether the scan read many of this session's rows, and none of their keys can be claimed.
    pub(super) fn is_blocked(&self) -> bool {
        self.heads == 0 && self.owned >= KEYED_ROWS.0
    }
}

/// What a dispatch cycle found and claimed for one handler.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HandlerResult {
    /// The number of unkeyed deliveries that were claimed. `last` is the position of the last one.
    pub(crate) unkeyed: usize,
    pub(crate) last: Option<Cursor>,
    /// The number of keys of which a run was claimed.
    pub(crate) keys: usize,
    /// Whether one of the claimed keys was discovered by the scan, rather than given to the claim by name
    /// (`ScanPlan::continued`).
    pub(crate) has_new_key: bool,
    /// Whether a claimed run has several deliveries.
    pub(crate) has_followers: bool,
    pub(crate) scan: Option<KeyedResult>,
}

impl HandlerResult {
    pub(crate) fn runs(&self) -> usize {
        self.unkeyed + self.keys
    }
}

/// The result of a dispatch cycle's scan plan, across all handlers.
#[derive(Debug, Default)]
pub(crate) struct ScanResult {
    /// One entry for each handler in `ScanPlan::handlers`, in the same order.
    pub(crate) found: Vec<HandlerResult>,
    /// The number of claimable unkeyed deliveries that the scan read, including those that were not claimed.
    pub(crate) unkeyed: usize,
    /// Whether the claim was light. Its keyed scans then reached their ends, and have no [`KeyedResult`].
    pub(crate) is_light: bool,
    /// Whether deliveries were left unclaimed because the claim reached its byte limit.
    pub(crate) hit_byte_limit: bool,
}

impl ScanResult {
    pub(crate) fn runs(&self) -> usize {
        self.found.iter().map(HandlerResult::runs).sum()
    }

    pub(crate) fn scans(&self) -> impl Iterator<Item = &KeyedResult> {
        self.found.iter().filter_map(|found| found.scan.as_ref())
    }
}
