//! Cursors for keyset pagination. A cursor is the position of a page's last row in the index that the query reads.

use relaybus::Result;
use relaybus::store::operate::{Page, invalid_cursor};

use crate::sqlite::encoding::args::integer;

/// A position in a paged list. Each list uses only the fields that it is sorted by.
#[derive(Clone, Debug, Default)]
pub(super) struct PageCursor {
    pub(super) error_id: i32,
    pub(super) at: i64,
    pub(super) seq: i64,
    /// The ordering key if the page's last row is a follower, because followers are listed by key. In a list of all
    /// handlers, it is the handler. Otherwise it is empty.
    pub(super) key: String,
}

impl PageCursor {
    /// The position in a list of events, which is sorted only by `seq`.
    pub(super) fn of_event(seq: i64) -> Self {
        Self {
            seq,
            ..Self::default()
        }
    }

    /// Parses a cursor that [`Self::text`] produced. Rejects a malformed cursor, or one that belongs to another list.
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
            error_id: parts.next()?.parse().ok()?,
            at: parts.next()?.parse().ok()?,
            seq: parts.next()?.parse().ok()?,
            key: String::from_utf8(hex::decode(parts.next()?).ok()?).ok()?,
        })
    }

    /// Encodes the cursor as a string that needs no quoting in a URL or a shell.
    pub(super) fn text(&self, list: &str) -> String {
        let Self {
            error_id,
            at,
            seq,
            key,
        } = self;
        format!("{list}_{error_id}_{at}_{seq}_{}", hex::encode(key))
    }
}

/// Returns how many rows to fetch for a page of `limit` items. The extra row shows whether another page follows.
pub(super) fn rows_for(limit: usize) -> i64 {
    integer(limit.saturating_add(1))
}

/// Builds a page from the first `limit` rows. If there are more rows, the page gets the cursor of its last item.
pub(super) fn page_of<T>(list: &str, rows: Vec<(T, PageCursor)>, limit: usize) -> Page<T> {
    Page::of(rows, limit, |cursor| cursor.text(list))
}
