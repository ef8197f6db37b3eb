//! Where a page ends: the place of its last row in the index that was read.

use relaybus::Result;
use relaybus::store::operate::{Page, invalid_cursor};

use crate::sqlite::args::integer;

/// A place in a list. Each list uses the parts that it is ordered by.
#[derive(Clone, Debug, Default)]
pub(super) struct Cursor {
    pub(super) kind: i32,
    pub(super) at: i64,
    pub(super) seq: i64,
    /// Empty unless the row is a follower.
    pub(super) key: String,
}

impl Cursor {
    /// Reads what [`Self::text`] wrote for the same list.
    pub(super) fn read(list: &str, text: Option<&str>) -> Result<Option<Self>> {
        let read = |text: &str| {
            let cursor = Self::parse(text).filter(|cursor| cursor.text(list) == text);
            cursor.ok_or_else(|| invalid_cursor(text))
        };
        text.map(read).transpose()
    }

    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('_').skip(1);
        Some(Self {
            kind: parts.next()?.parse().ok()?,
            at: parts.next()?.parse().ok()?,
            seq: parts.next()?.parse().ok()?,
            key: String::from_utf8(unhex(parts.next()?)?).ok()?,
        })
    }

    /// As a text that needs no quoting in an address or a shell.
    pub(super) fn text(&self, list: &str) -> String {
        let Self { kind, at, seq, key } = self;
        format!("{list}_{kind}_{at}_{seq}_{}", hex(key.as_bytes()))
    }
}

/// The rows to read for a page: one more tells whether it is the last.
pub(super) fn rows_for(limit: usize) -> i64 {
    integer(limit.saturating_add(1))
}

/// The page of those rows.
pub(super) fn page_of<T>(list: &str, mut rows: Vec<(T, Cursor)>, limit: usize) -> Page<T> {
    let has_more = rows.len() > limit;
    rows.truncate(limit);
    let last = rows.last().filter(|_| has_more);
    Page {
        next: last.map(|(_, cursor)| cursor.text(list)),
        items: rows.into_iter().map(|(item, _)| item).collect(),
    }
}

pub(in crate::sqlite) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(text: &str) -> Option<Vec<u8>> {
    let byte = |place: usize| u8::from_str_radix(text.get(place..place + 2)?, 16).ok();
    (0..text.len()).step_by(2).map(byte).collect()
}
