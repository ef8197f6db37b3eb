//! Lists dead letters by error group (`kind` in identifiers). The server skips from group to group in the index:
//! forwards to find each group's oldest dead letter, and backwards to find its newest.

use std::collections::BTreeMap;

use mongodb::bson::{Document, RawDocumentBuf, doc};
use relaybus::registry::HandlerId;
use relaybus::store::operate::{Count, DeadGroup, DeadRange, ErrorId};
use relaybus::{Result, clock::Timestamp};

use crate::mongodb::connection::commands::Query;
use crate::mongodb::encoding::documents::{long, number_at};
use crate::mongodb::inner::Inner;

/// The number of adjacent error groups that are first counted by one shared query. Planning a query costs the server as
/// much as reading a hundred index entries, and if there are many groups, most are small. The shared query reads up to
/// twice the count limit per group. Groups that it does not count completely get their own query.
const NEIGHBOURS: usize = 25;

impl Inner {
    pub(super) async fn read_groups(
        &self,
        handler: Option<&HandlerId>,
        most: u64,
        limit: usize,
    ) -> Result<Vec<DeadGroup>> {
        let handlers = match handler {
            Some(handler) => vec![handler.clone()],
            None => self.handlers_with(&["e"]).await?.into_keys().collect(),
        };
        let mut groups = Vec::new();
        for handler in handlers {
            if groups.len() < limit {
                groups.extend(self.groups_of(&handler, most, limit - groups.len()).await?);
            }
        }
        Ok(groups)
    }

    async fn groups_of(
        &self,
        handler: &HandlerId,
        most: u64,
        limit: usize,
    ) -> Result<Vec<DeadGroup>> {
        let mut commands = self.looking();
        let ends = |up_to, direction: i32| {
            self.kinds(handler, i32::MIN, up_to)
                .then(doc! { "$sort": { "h": direction, "e": direction, "x": direction } })
                .then(doc! { "$group": { "_id": "$e", "x": { "$first": "$x" } } })
        };
        let first = ends(i32::MAX, 1).then(doc! { "$limit": long(limit) });
        let first = by_kind(commands.ask(vec![first]).await?, "x");
        let kinds: Vec<i32> = first.keys().copied().collect();
        let Some(&highest) = kinds.last() else {
            return Ok(Vec::new());
        };
        let last = by_kind(commands.ask(vec![ends(highest, -1)]).await?, "x");
        let counts = self.count_kinds(handler, &kinds, most).await?;
        // Skip an error group whose dead letters were removed between the queries.
        let groups = first.into_iter().filter_map(|(kind, first_at)| {
            Some(DeadGroup {
                handler: handler.clone(),
                error_id: ErrorId(kind),
                count: Count::up_to(*counts.get(&kind)?, most),
                first_at: Timestamp::from_micros(first_at),
                last_at: Timestamp::from_micros(*last.get(&kind)?),
            })
        });
        Ok(groups.collect())
    }

    async fn count_kinds(
        &self,
        handler: &HandlerId,
        kinds: &[i32],
        most: u64,
    ) -> Result<BTreeMap<i32, u64>> {
        let count = |from, to, most: u64| {
            self.kinds(handler, from, to)
                .first(
                    most.max(1).try_into().unwrap_or(usize::MAX),
                    doc! { "e": 1 },
                )
                .then(doc! { "$group": { "_id": "$e", "count": { "$sum": 1 } } })
        };
        let ranges = || {
            kinds.chunks(NEIGHBOURS).filter_map(|some| {
                let entries = most.max(1).saturating_mul(2 * some.len() as u64);
                Some((*some.first()?, *some.last()?, entries))
            })
        };
        let shared = ranges()
            .map(|(from, to, entries)| count(from, to, entries))
            .collect();
        let mut counts: BTreeMap<i32, u64> = by_kind(self.looking().ask(shared).await?, "count");
        for (from, to, entries) in ranges() {
            let is_cut = counts.range(from..=to).map(|(_, count)| count).sum::<u64>() >= entries;
            if is_cut && let Some((&last, _)) = counts.range(from..=to).next_back() {
                counts.remove(&last);
            }
        }
        let open = kinds.iter().filter(|kind| !counts.contains_key(kind));
        let each = open.map(|&kind| count(kind, kind, most)).collect();
        counts.append(&mut by_kind(self.looking().ask(each).await?, "count"));
        Ok(counts)
    }

    fn kinds(&self, handler: &HandlerId, from: i32, to: i32) -> Query<'_> {
        self.server
            .query(doc! { "h": handler.as_str(), "e": { "$gte": from, "$lte": to } })
    }
}

fn by_kind<N: TryFrom<i64>>(groups: Vec<RawDocumentBuf>, name: &str) -> BTreeMap<i32, N> {
    groups
        .into_iter()
        .filter_map(|group| number_at(&group, "_id").zip(number_at(&group, name)))
        .collect()
}

pub(super) fn within(range: &DeadRange) -> Document {
    let kinds = range
        .error_id
        .map_or(doc! { "$gte": i32::MIN }, |kind| doc! { "$eq": kind.0 });
    let died =
        doc! { "$gte": range.died.start().as_micros(), "$lte": range.died.end().as_micros() };
    doc! { "h": range.handler.as_str(), "e": kinds, "x": died }
}
