//! Lists dead letters by error group. The code identifies a group by its `error_id`.
//!
//! To find each group's oldest and newest dead letter, the server need not read the whole group. One query skips
//! forwards through the index to each group's first entry, and another skips backwards to each group's last entry.

use std::collections::BTreeMap;

use mongodb::bson::{Document, RawDocumentBuf, doc};
use relaybus::registry::HandlerId;
use relaybus::store::operate::{Count, DeadGroup, DeadRange, ErrorId};
use relaybus::{Result, clock::Timestamp};

use super::Operator;
use crate::mongodb::connection::commands::Query;
use crate::mongodb::encoding::documents::{long, number_at};

/// How many error groups (dead letters with the same kind of error) are counted in one query. Sharing a query is
/// cheaper, because planning a query costs the server as much as reading a hundred index entries, and if there are many
/// groups, most are small.
///
/// The caller needs each group's count only up to `max`. To bound the cost of a large group, a shared query for `n`
/// groups stops after `2 * max * n` index entries. Each group that it has not counted completely then gets its own
/// query.
const GROUPS_PER_QUERY: usize = 25;

impl Operator {
    pub(super) async fn read_groups(
        &self,
        handler: Option<&HandlerId>,
        max: u64,
        limit: usize,
    ) -> Result<Vec<DeadGroup>> {
        let handlers = match handler {
            Some(handler) => vec![handler.clone()],
            None => self.handlers_with(&["e"]).await?.into_keys().collect(),
        };
        let mut groups = Vec::new();
        for handler in handlers {
            if groups.len() < limit {
                groups.extend(self.groups_of(&handler, max, limit - groups.len()).await?);
            }
        }
        Ok(groups)
    }

    async fn groups_of(
        &self,
        handler: &HandlerId,
        max: u64,
        limit: usize,
    ) -> Result<Vec<DeadGroup>> {
        let mut commands = self.admin_commands();
        let ends = |up_to, direction: i32| {
            group_range(handler, i32::MIN, up_to)
                .then(doc! { "$sort": { "h": direction, "e": direction, "x": direction } })
                .then(doc! { "$group": { "_id": "$e", "x": { "$first": "$x" } } })
        };
        let first = ends(i32::MAX, 1).then(doc! { "$limit": long(limit) });
        let first = by_group(commands.fetch(vec![first]).await?, "x");
        let error_ids: Vec<i32> = first.keys().copied().collect();
        let Some(&highest) = error_ids.last() else {
            return Ok(Vec::new());
        };
        let last = by_group(commands.fetch(vec![ends(highest, -1)]).await?, "x");
        let counts = self.count_groups(handler, &error_ids, max).await?;
        // Skip an error group whose dead letters were removed between the queries.
        let groups = first.into_iter().filter_map(|(error_id, first_at)| {
            Some(DeadGroup {
                handler: handler.clone(),
                error_id: ErrorId(error_id),
                count: Count::up_to(*counts.get(&error_id)?, max),
                first_at: Timestamp::from_micros(first_at),
                last_at: Timestamp::from_micros(*last.get(&error_id)?),
            })
        });
        Ok(groups.collect())
    }

    async fn count_groups(
        &self,
        handler: &HandlerId,
        error_ids: &[i32],
        max: u64,
    ) -> Result<BTreeMap<i32, u64>> {
        let count = |from, to, max: u64| {
            group_range(handler, from, to)
                .top(max.max(1).try_into().unwrap_or(usize::MAX), doc! { "e": 1 })
                .then(doc! { "$group": { "_id": "$e", "count": { "$sum": 1 } } })
        };
        let ranges = || {
            error_ids.chunks(GROUPS_PER_QUERY).filter_map(|some| {
                let entries = max.max(1).saturating_mul(2 * some.len() as u64);
                Some((*some.first()?, *some.last()?, entries))
            })
        };
        let shared = ranges()
            .map(|(from, to, entries)| count(from, to, entries))
            .collect();
        let mut counts: BTreeMap<i32, u64> =
            by_group(self.admin_commands().fetch(shared).await?, "count");
        for (from, to, entries) in ranges() {
            let is_cut = counts.range(from..=to).map(|(_, count)| count).sum::<u64>() >= entries;
            if is_cut && let Some((&last, _)) = counts.range(from..=to).next_back() {
                counts.remove(&last);
            }
        }
        let open = error_ids
            .iter()
            .filter(|error_id| !counts.contains_key(error_id));
        let each = open
            .map(|&error_id| count(error_id, error_id, max))
            .collect();
        let counted = self.admin_commands().fetch(each).await?;
        counts.append(&mut by_group(counted, "count"));
        Ok(counts)
    }
}

fn group_range(handler: &HandlerId, from: i32, to: i32) -> Query {
    Query::outbox(doc! { "h": handler.as_str(), "e": { "$gte": from, "$lte": to } })
}

fn by_group<N: TryFrom<i64>>(groups: Vec<RawDocumentBuf>, name: &str) -> BTreeMap<i32, N> {
    groups
        .into_iter()
        .filter_map(|group| number_at(&group, "_id").zip(number_at(&group, name)))
        .collect()
}

pub(super) fn range_filter(range: &DeadRange) -> Document {
    let error_ids = range.error_id.map_or(
        doc! { "$gte": i32::MIN },
        |error_id| doc! { "$eq": error_id.0 },
    );
    let died =
        doc! { "$gte": range.died.start().as_micros(), "$lte": range.died.end().as_micros() };
    doc! { "h": range.handler.as_str(), "e": error_ids, "x": died }
}
