//! The types that `search` uses to describe which deliveries a dispatch cycle should scan, and what the scan found.

use relaybus::clock::Timestamp;

/// Keyed rows that a scan reads of a handler at least, and at most when it finds nothing.
pub(crate) const KEYED_ROWS: (usize, usize) = (32, 1_024);
/// Keys that one look-up reads at most.
pub(crate) const MAX_KEYS: usize = 256;

/// A place in the order of due deliveries. A look goes on behind it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Cursor {
    pub(crate) at: Timestamp,
    pub(crate) id: i64,
}

impl Cursor {
    pub(super) const START: Self = Self {
        at: Timestamp::from_micros(i64::MIN),
        id: 0,
    };
    /// Behind everything.
    pub(crate) const END: Self = Self {
        at: Timestamp::MAX,
        id: i64::MAX,
    };

    /// Before everything that is due at `at`.
    pub(super) const fn before(at: Timestamp) -> Self {
        Self { at, id: 0 }
    }
}

/// The two kinds of turns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Pass {
    /// Goes on from where the last one ended.
    #[default]
    Normal,
    /// A part of the walk from the beginning to the end.
    Sweep,
}

/// What can be handed out of a handler.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Free {
    /// Its place among the handlers of the session.
    pub(crate) handler: usize,
    pub(crate) slots: usize,
    /// Lanes that are claimed from.
    pub(crate) lanes: usize,
}

/// When a turn claims, and how much at most.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Claim {
    pub(crate) limit: usize,
    pub(crate) now: Timestamp,
    /// A sweep is to begin, unless one is on its way.
    pub(crate) sweep: bool,
    /// The dispatcher has left out handlers that no wake-up has named.
    pub(crate) is_partial: bool,
}

/// So many rows behind a cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Look {
    pub(crate) rows: usize,
    pub(crate) from: Cursor,
}

/// A look-up of the first delivery of each key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyLook {
    pub(crate) behind: i64,
    pub(crate) keys: usize,
    /// How the next one goes on, once this one was answered.
    pub(super) next: Option<NextKeys>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct NextKeys {
    /// Behind this key; nothing when the last one came to the end.
    pub(super) behind: Option<i64>,
    /// Keys to read beyond those that have to be: more when none was due.
    pub(super) keys: usize,
}

/// What a turn asks of a handler.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ask {
    pub(crate) handler: usize,
    pub(crate) slots: usize,
    pub(crate) unkeyed: Option<Look>,
    pub(crate) keyed: Option<Look>,
    pub(crate) keys: Option<KeyLook>,
}

impl Ask {
    pub(crate) fn looks_at_keyed(&self) -> bool {
        self.keyed.is_some_and(|look| look.rows > 0)
    }

    /// Does not look at keyed deliveries this time. The scan stays where it is.
    pub(super) fn pass_keyed(&mut self) {
        if let Some(look) = &mut self.keyed {
            look.rows = 0;
        }
    }

    /// The look-up of keys read `keys`, of which the last is `last`, and found `due` ones.
    pub(crate) fn answer_keys(&mut self, keys: usize, last: Option<i64>, due: usize) {
        if let Some(look) = &mut self.keys {
            look.next = Some(NextKeys {
                behind: last.filter(|_| keys == look.keys),
                keys: if due > 0 { 0 } else { look.keys * 2 },
            });
        }
    }
}

/// A key that need not be found by its due time: it is claimed behind this sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct GoesOn {
    pub(crate) handler: usize,
    pub(crate) key: i64,
    pub(crate) after: i64,
}

/// What a turn asks.
#[derive(Debug, Default)]
pub(crate) struct Asks {
    pub(crate) handlers: Vec<Ask>,
    pub(crate) pass: Pass,
    pub(crate) goes_on: Vec<GoesOn>,
    pub(super) limit: usize,
    pub(super) now: Timestamp,
    /// Nothing keyed was found lately.
    pub(super) only_unkeyed: bool,
    /// Whether the keys whose runs have just ended are likely to have enough further events to fill a claim.
    pub(super) keys_run_deep: bool,
    /// How far the next turn begins behind this one, unless the limit ends this one earlier.
    pub(super) step: usize,
    /// A handler that this turn has no room to look at has more.
    pub(super) leaves_more: bool,
    /// Handlers that normal turns will not have looked at yet.
    pub(super) unseen: usize,
}

impl Asks {
    pub(crate) fn is_empty(&self) -> bool {
        self.handlers.is_empty()
    }

    /// Keyed rows that are read of all handlers together.
    pub(crate) fn keyed_limit(&self) -> usize {
        let looks = self.handlers.iter().filter_map(|ask| ask.keyed);
        let longest = looks.map(|look| look.rows).max().unwrap_or(0);
        self.limit.clamp(KEYED_ROWS.0, KEYED_ROWS.1).max(longest)
    }

    /// Claims these keys too. If they are likely to take all slots, no other keys are looked for.
    pub(crate) fn go_on_with(&mut self, keys: Vec<GoesOn>) {
        let may_fill = self.keys_run_deep && !keys.is_empty();
        for ask in self.handlers.iter_mut().filter(|_| may_fill) {
            let taken = keys.iter().filter(|key| key.handler == ask.handler).count();
            if keys.len() >= self.limit || taken >= ask.slots {
                ask.pass_keyed();
            }
        }
        self.goes_on = keys;
    }

    /// Whether it is enough to ask if anything keyed is due.
    pub(crate) fn want_only_unkeyed(&self) -> bool {
        self.only_unkeyed && self.goes_on.is_empty()
    }

    /// The keys that went on as far as they go. Not those that may have found no slot: they come
    /// before others of their handler, so where another got one, each of them had its turn.
    pub(crate) fn exhausted(&self, read: &Read) -> Vec<(usize, i64)> {
        let is_cut = read.is_heavy || read.runs() >= self.limit;
        let had_its_turn = |key: &&GoesOn| {
            let mut all = self.handlers.iter().zip(&read.found);
            all.any(|(ask, found)| {
                let has_room = !is_cut && found.runs() < ask.slots;
                ask.handler == key.handler && (found.has_new_key || has_room)
            })
        };
        let keys = self.goes_on.iter().filter(had_its_turn);
        keys.map(|key| (key.handler, key.key)).collect()
    }
}

/// What a scan of keyed deliveries read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scan {
    pub(crate) rows: usize,
    /// Those in lanes of this session.
    pub(crate) ours: usize,
    pub(crate) last: Cursor,
    /// Keys whose first delivery is due.
    pub(crate) heads: usize,
    /// Keys in the lanes of others, counted when the rows are as many as a scan reads at most.
    pub(crate) strangers: usize,
}

/// What was found for an ask.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Found {
    /// Unkeyed deliveries that were handed out, and the last of them.
    pub(crate) unkeyed: usize,
    pub(crate) last: Option<Cursor>,
    /// Keys of which something was handed out.
    pub(crate) keys: usize,
    /// One of them is not among those that went on.
    pub(crate) has_new_key: bool,
    pub(crate) scan: Option<Scan>,
}

impl Found {
    pub(super) fn runs(&self) -> usize {
        self.unkeyed + self.keys
    }
}

/// Whether a turn looked at what is keyed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Keyed {
    #[default]
    Scanned,
    /// It only asked whether something is due.
    Asked { is_due: bool },
}

/// What a turn read.
#[derive(Debug, Default)]
pub(crate) struct Read {
    /// For each ask, in their order.
    pub(crate) found: Vec<Found>,
    /// Unkeyed deliveries that could have been handed out.
    pub(crate) unkeyed: usize,
    pub(crate) keyed: Keyed,
    /// Something was not handed out because of its size, or that of what was.
    pub(crate) is_heavy: bool,
}

impl Read {
    pub(super) fn runs(&self) -> usize {
        self.found.iter().map(Found::runs).sum()
    }

    pub(super) fn scans(&self) -> impl Iterator<Item = &Scan> {
        self.found.iter().filter_map(|found| found.scan.as_ref())
    }
}
