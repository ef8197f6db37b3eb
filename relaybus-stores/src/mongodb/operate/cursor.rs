//! Reading an index a page at a time. A cursor is the numbers of the last entry, joined by dots.
//!
//! The server cannot compare several fields at once, so what follows a cursor is one range for each
//! of its fields. They are read one after the other until the page is full.

use mongodb::bson::{Document, RawDocument, doc};
use relaybus::Result;
use relaybus::store::operate::{Page, invalid_cursor};
use relaybus::store::stable_hash;

use crate::mongodb::documents::{Row, number_at};
use crate::mongodb::error::malformed;
use crate::mongodb::inner::Inner;

/// Processes that publish in one microsecond may draw one position, and the index does not tell their
/// documents apart. So many more are read at the ends of a page, and a hash of the id orders them.
const TWINS: usize = 8;

/// A part of an index of the outbox.
pub(super) struct Stretch {
    pub(super) index: &'static str,
    pub(super) filter: Document,
    /// The numbers by which it is sorted; the last is the position.
    pub(super) order: &'static [&'static str],
    /// 1 is forwards, -1 backwards.
    pub(super) direction: i64,
}

/// The fields of the order times the direction, and the hash: it rises from page to page.
type Place = Vec<i64>;

impl Inner {
    /// A page of stretches that have one order, without the fields that `hidden` names.
    pub(super) async fn page_of(
        &self,
        stretches: Vec<Stretch>,
        hidden: &[&str],
        after: Option<&str>,
        limit: usize,
    ) -> Result<Page<Row>> {
        let (limit, mut found) = (limit.max(1), Vec::new());
        for stretch in stretches {
            let after = after.map(|text| stretch.parse(text)).transpose()?;
            let mut left = limit.saturating_add(TWINS);
            for range in stretch.ranges(after.as_deref()) {
                let filter = doc! { "$and": [&stretch.filter, range] };
                let mut query = self.server.query(filter).first(left, stretch.sort());
                if !hidden.is_empty() {
                    query = query.then(doc! { "$unset": hidden.to_vec() });
                }
                for document in self.looking().ask_by(stretch.index, query).await? {
                    left = left.saturating_sub(1);
                    let (place, row) = stretch.read(&document)?;
                    if Some(&place) > after.as_ref() {
                        found.push((place, row));
                    }
                }
                if left == 0 {
                    break;
                }
            }
        }
        found.sort_by(|a, b| a.0.cmp(&b.0));
        let last = found.get(limit - 1).filter(|_| found.len() > limit);
        let next =
            last.map(|(place, _)| Vec::from_iter(place.iter().map(i64::to_string)).join("."));
        let items = found.into_iter().take(limit).map(|(_, row)| row).collect();
        Ok(Page { items, next })
    }
}

impl Stretch {
    fn parse(&self, text: &str) -> Result<Place> {
        let place: Option<Place> = text.split('.').map(|part| part.parse().ok()).collect();
        let place = place.filter(|place| place.len() == self.order.len() + 1);
        place.ok_or_else(|| invalid_cursor(text))
    }

    /// What lies at a place or behind it, the nearest first.
    fn ranges(&self, from: Option<&[i64]>) -> Vec<Document> {
        let Some(from) = from else {
            return vec![doc! {}];
        };
        let (mut ranges, mut equal) = (Vec::new(), doc! {});
        for (&name, number) in self.order.iter().zip(from) {
            let number = number.saturating_mul(self.direction);
            let behind = match (self.direction, name) {
                (1, "n") => "$gte",
                (1, _) => "$gt",
                (_, "n") => "$lte",
                _ => "$lt",
            };
            equal.insert(name, doc! { behind: number });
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

    fn read(&self, document: &RawDocument) -> Result<(Place, Row)> {
        let row = Row::read(document).map_err(malformed)?;
        let hash = stable_hash(row.event_id.as_ref().map_or("", |id| id.as_str()));
        let numbers = self
            .order
            .iter()
            .map(|name| number_at(document, name).unwrap_or(0));
        let place = numbers.map(|number| self.direction.saturating_mul(number));
        Ok((place.chain([(hash >> 32).cast_signed()]).collect(), row))
    }
}
