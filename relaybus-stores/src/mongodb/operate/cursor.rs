//! Keyset pagination over an outbox index. A cursor consists of the sort values of a page's last entry and a hash of
//! its event id, joined by dots.
//!
//! MongoDB has no tuple comparison, so the entries after a cursor are described by one range for each sort field. The
//! ranges are queried one after another until the page is full.

use mongodb::bson::{Document, RawDocument, doc};
use relaybus::Result;
use relaybus::store::operate::{Page, invalid_cursor};
use relaybus::store::stable_hash;

use super::Operator;
use crate::mongodb::connection::commands::Query;
use crate::mongodb::encoding::documents::{Row, number_at};
use crate::mongodb::error::malformed;

/// The number of extra documents that are read for each page, because the index order can have ties. Processes that
/// publish in the same microsecond may give their events the same position (the number that orders stored events). The
/// store orders tied documents in memory, by a hash of the event id. For that it must read all of them, even if a page
/// begins or ends among them.
const MAX_POSITION_TIES: usize = 8;

/// A range of an outbox index to page through, with its sort order.
pub(super) struct IndexRange {
    pub(super) index: &'static str,
    pub(super) filter: Document,
    /// The numeric fields to sort by. The last one is always `n`, the number that orders events as they were stored.
    pub(super) order: &'static [&'static str],
    /// The sort direction: 1 for ascending, -1 for descending.
    pub(super) direction: i64,
}

/// The sort key of a listed document: the values of its sort fields, followed by a hash of its event id to break ties.
/// The values are negated in a descending listing, so the key always increases from page to page.
type PageCursor = Vec<i64>;

impl Operator {
    /// Reads the page that follows the cursor `after`. The page merges the documents of all `index_ranges` by their
    /// sort keys. Every range must therefore have the same number of sort fields, with comparable values at each
    /// position. The stage `shape` removes what the caller does not need from each document.
    pub(super) async fn page_of(
        &self,
        index_ranges: Vec<IndexRange>,
        shape: Document,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Page<Row>> {
        let (limit, mut found) = (limit.max(1), Vec::new());
        for index_range in index_ranges {
            let after = after.map(|text| index_range.parse(text)).transpose()?;
            let mut left = limit.saturating_add(MAX_POSITION_TIES);
            for range in index_range.ranges(after.as_deref()) {
                let filter = doc! { "$and": [&index_range.filter, range] };
                let query = Query::outbox(filter)
                    .top(left, index_range.sort())
                    .then(shape.clone());
                let mut commands = self.admin_commands();
                for document in commands.fetch_hinted(index_range.index, query).await? {
                    left = left.saturating_sub(1);
                    let (cursor, row) = index_range.read(&document)?;
                    if Some(&cursor) > after.as_ref() {
                        found.push((row, cursor));
                    }
                }
                if left == 0 {
                    break;
                }
            }
        }
        found.sort_by(|a, b| a.1.cmp(&b.1));
        let text =
            |cursor: &PageCursor| Vec::from_iter(cursor.iter().map(i64::to_string)).join(".");
        Ok(Page::of(found, limit, text))
    }
}

impl IndexRange {
    fn parse(&self, text: &str) -> Result<PageCursor> {
        let cursor: Option<PageCursor> = text.split('.').map(|part| part.parse().ok()).collect();
        let cursor = cursor.filter(|cursor| cursor.len() == self.order.len() + 1);
        cursor.ok_or_else(|| invalid_cursor(text))
    }

    /// Returns the filters that together match the entries at or after the sort key `from`, in the order in which they
    /// must be read.
    fn ranges(&self, from: Option<&[i64]>) -> Vec<Document> {
        let Some(from) = from else {
            return vec![doc! {}];
        };
        let (mut ranges, mut equal) = (Vec::new(), doc! {});
        for (&name, number) in self.order.iter().zip(from) {
            let number = number.saturating_mul(self.direction);
            let operator = match (self.direction, name) {
                (1, "n") => "$gte",
                (1, _) => "$gt",
                (_, "n") => "$lte",
                _ => "$lt",
            };
            equal.insert(name, doc! { operator: number });
            ranges.insert(0, equal.clone());
            equal.insert(name, number);
        }
        ranges
    }

    fn sort(&self) -> Document {
        self.order
            .iter()
            .map(|&name| (name.to_owned(), self.direction.into()))
            .collect()
    }

    fn read(&self, document: &RawDocument) -> Result<(PageCursor, Row)> {
        let row = Row::read(document).map_err(malformed)?;
        let hash = stable_hash(row.event_id.as_ref().map_or("", |id| id.as_str()));
        let numbers = self
            .order
            .iter()
            .map(|name| number_at(document, name).unwrap_or(0));
        let cursor = numbers.map(|number| self.direction.saturating_mul(number));
        Ok((cursor.chain([(hash >> 32).cast_signed()]).collect(), row))
    }
}
