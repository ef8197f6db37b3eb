//! Sends the store's commands. They go to the primary regardless of the client's defaults, and the driver retries none
//! of them except the outbox inserts.
//!
//! Outside a transaction, writes and reads use majority concern. A failover therefore cannot roll back an event that
//! was handled or a completion that was acknowledged. A read also waits for this store's last write command or commit
//! (`afterClusterTime`). Otherwise a new primary, or a former one that has not noticed the election yet, could show a
//! completed delivery as pending.
//!
//! A command is one document of at most 16 MB, so long lists are split across several commands. Outside a transaction,
//! neither those commands together nor a single `update` command are atomic, so each statement must be correct even if
//! it is applied to only some of its documents.

use std::time::Duration;

use futures_util::{FutureExt, TryStreamExt};
use mongodb::ClientSession;
use mongodb::bson::{Bson, Document, RawDocumentBuf, doc};
use mongodb::options::WriteConcern;
use mongodb::raw_batch_cursor::RawBatch;
use relaybus::Result;

use super::server::TIMEOUT;
use super::{Collection, Connections, PRIMARY};
use crate::mongodb::encoding::documents::{Row, long};
use crate::mongodb::error::{BAD_VALUE, DriverError, check_write_errors, code_in, malformed};

const PART_BYTES: usize = 6 << 20;
const PART_LENGTH: usize = 20_000;
/// The maximum number of queries that are combined into one command. Each adds a `$unionWith` stage to the first query,
/// and small Atlas clusters allow only 50 stages in a pipeline.
const MAX_QUERIES: usize = 40;

/// An aggregation pipeline, and the collection that it runs on.
#[derive(Debug)]
pub(crate) struct Query {
    pub(crate) collection: Collection,
    pub(crate) stages: Vec<Document>,
}

impl Query {
    /// Starts a pipeline that selects the outbox documents that match `filter`.
    pub(crate) fn outbox(filter: Document) -> Self {
        Self::on(Collection::OUTBOX, filter)
    }

    pub(crate) fn on(collection: Collection, filter: Document) -> Self {
        let stages = vec![doc! { "$match": filter }];
        Self { collection, stages }
    }

    pub(crate) fn top(self, limit: usize, order: Document) -> Self {
        self.then(doc! { "$sort": order })
            .then(doc! { "$limit": long(limit) })
    }

    pub(crate) fn then(mut self, stage: Document) -> Self {
        self.stages.push(stage);
        self
    }

    fn command(self, connections: &Connections) -> Document {
        let name: String = connections.name_of(self.collection);
        doc! { "aggregate": name, "pipeline": self.stages, "cursor": { "batchSize": i32::MAX } }
    }
}

/// Sends the commands of one store operation, with a timeout for each command and optionally inside a transaction.
pub(crate) struct Commands<'a> {
    connections: &'a Connections,
    operation: &'static str,
    limit: Duration,
    transaction: Option<&'a mut ClientSession>,
    read_concern: &'static str,
}

impl Connections {
    /// Returns a sender of MongoDB commands. `operation` describes their purpose, for the error message "could not
    /// ...".
    pub(crate) fn commands(&self, operation: &'static str) -> Commands<'_> {
        Commands {
            connections: self,
            operation,
            limit: TIMEOUT,
            transaction: None,
            read_concern: "majority",
        }
    }
}

impl<'a> Commands<'a> {
    pub(crate) fn with_timeout(mut self, limit: Duration) -> Self {
        self.limit = limit;
        self
    }

    pub(crate) fn inside(mut self, transaction: &'a mut ClientSession) -> Self {
        self.transaction = Some(transaction);
        self
    }

    /// Makes all shards serve a read from the same snapshot, so that it sees either all writes of a transaction or
    /// none. An unsharded replica set does that anyway. It is not the default because it can be slow: a shard whose
    /// cluster time is behind the snapshot must first advance it with a write.
    pub(crate) fn in_one_snapshot(mut self) -> Self {
        if self.connections.is_sharded() {
            self.read_concern = "snapshot";
        }
        self
    }

    /// Also keeps one snapshot on a replica set, where a long read may otherwise move to a newer one when it yields.
    pub(crate) fn in_snapshot_everywhere(mut self) -> Self {
        self.read_concern = "snapshot";
        self
    }

    fn millis(&self) -> i32 {
        i32::try_from(self.limit.as_millis())
            .unwrap_or(i32::MAX)
            .max(1)
    }

    /// Returns the client-side timeout. It is slightly longer than `maxTimeMS`, so that the server's own timeout error
    /// can arrive first.
    fn client_timeout(&self) -> Duration {
        self.limit.saturating_add(Duration::from_millis(250))
    }

    pub(crate) async fn write(&mut self, mut command: Document) -> Result<Document> {
        let (connections, client_timeout) = (self.connections, self.client_timeout());
        if let Some(session) = self.transaction.as_deref_mut() {
            let sent = connections.command(command).session(session);
            let checked = async { check_write_errors(sent.await?) };
            return connections
                .call(self.operation, client_timeout, checked)
                .await;
        }
        command.insert("maxTimeMS", self.millis());
        let concern = doc! { "w": "majority", "wtimeout": self.millis() };
        command.insert("writeConcern", concern);
        let sent = connections.command(command);
        let checked = async { check_write_errors(sent.await?) };
        let result = connections
            .call(self.operation, client_timeout, checked)
            .await?;
        connections.record_write_time(result.get_timestamp("operationTime").ok());
        Ok(result)
    }

    /// Inserts documents into the outbox. The driver splits them into batches and may retry a batch, which the server
    /// deduplicates. Outside a transaction the insert is unordered, so each document succeeds or fails independently.
    pub(crate) async fn insert(&mut self, documents: &[RawDocumentBuf]) -> Result<()> {
        if documents.is_empty() {
            return Ok(());
        }
        let insert = self.connections.outbox.insert_many(documents);
        let client_timeout = self.client_timeout();
        let is_ordered = self.can_afford_order();
        let insert = match self.transaction.as_deref_mut() {
            Some(session) => insert.ordered(is_ordered).session(session),
            None => insert
                .ordered(false)
                .write_concern(WriteConcern::majority()),
        };
        self.connections
            .call(self.operation, client_timeout, insert.into_future())
            .await
            .map(drop)
    }

    /// Inserts one document into a collection other than the outbox.
    pub(crate) async fn insert_one(&mut self, into: Collection, document: Document) -> Result<()> {
        let insert = doc! { "insert": self.connections.name_of(into), "documents": [document] };
        self.write(insert).await.map(drop)
    }

    /// Sends update statements that do not depend on each other, as an unordered write on a sharded cluster. An
    /// unsharded replica set still applies them in order.
    pub(crate) async fn update_in_any_order(
        &mut self,
        collection: Collection,
        statements: Vec<Document>,
    ) -> Result<()> {
        for part in parts(statements, PART_LENGTH, size_of_document) {
            let name: String = self.connections.name_of(collection);
            let ordered = self.can_afford_order();
            self.write(doc! { "update": name, "updates": part, "ordered": ordered })
                .await?;
        }
        Ok(())
    }

    /// Whether ordered writes are cheap. On a sharded cluster they are not: `mongos` splits an ordered write wherever
    /// the target shard changes, which costs a round trip for about every second document.
    fn can_afford_order(&self) -> bool {
        !self.connections.is_sharded()
    }

    /// Applies each pair of filter and update, in order, to all matching outbox documents. Returns how many matched.
    pub(crate) async fn update(&mut self, changes: Vec<(Document, Document)>) -> Result<usize> {
        let statements = changes
            .into_iter()
            .map(|(filter, change)| doc! { "q": filter, "u": change, "multi": true });
        self.write_all("update", Collection::OUTBOX, statements.collect())
            .await
    }

    /// Deletes all outbox documents that match each filter, in order. Returns how many were deleted. Each filter must
    /// name its `_id`s. Without the hint, the server may serve another condition from an index, and scan far more.
    pub(crate) async fn delete(&mut self, filters: Vec<Document>) -> Result<usize> {
        let statements = filters
            .into_iter()
            .map(|filter| doc! { "q": filter, "limit": 0, "hint": "_id_" });
        self.write_all("delete", Collection::OUTBOX, statements.collect())
            .await
    }

    pub(crate) async fn write_all(
        &mut self,
        verb: &str,
        collection: Collection,
        statements: Vec<Document>,
    ) -> Result<usize> {
        let mut matched = 0;
        for part in parts(statements, PART_LENGTH, size_of_document) {
            let command =
                doc! { verb: self.connections.name_of(collection), format!("{verb}s"): part };
            let result = self.write(command).await?;
            matched += usize::try_from(result.get_i32("n").map_err(malformed)?).unwrap_or(0);
        }
        Ok(matched)
    }

    /// Reads the outbox documents with these ids, without their payloads and headers. Ids that do not exist are
    /// skipped.
    pub(crate) async fn row_states(&mut self, ids: Vec<Bson>) -> Result<Vec<Row>> {
        self.rows_by_id(ids, doc! { "p": 0, "hd": 0 }).await
    }

    /// Reads the outbox documents with these ids, projected to `fields`.
    pub(crate) async fn rows_by_id(
        &mut self,
        ids: Vec<Bson>,
        fields: Document,
    ) -> Result<Vec<Row>> {
        rows(self.by_ids(Collection::OUTBOX, ids, fields).await?)
    }

    pub(crate) async fn by_ids(
        &mut self,
        collection: Collection,
        ids: Vec<Bson>,
        fields: Document,
    ) -> Result<Vec<RawDocumentBuf>> {
        let mut found = Vec::new();
        for part in id_parts(ids) {
            let find = doc! { "find": self.connections.name_of(collection), "filter": { "_id": { "$in": part } }, "projection": &fields, "batchSize": i32::MAX };
            found.extend(self.read(find).await?);
        }
        Ok(found)
    }

    /// Runs the queries and returns their concatenated results. They are combined with `$unionWith` into as few
    /// commands as possible.
    pub(crate) async fn fetch(&mut self, queries: Vec<Query>) -> Result<Vec<RawDocumentBuf>> {
        let mut found = Vec::new();
        for part in parts(queries, MAX_QUERIES, |query| {
            query.stages.iter().map(size_of_document).sum()
        }) {
            let joined = part.into_iter().reduce(|all, next| {
                all.then(
                    doc! { "$unionWith": { "coll": self.connections.name_of(next.collection), "pipeline": next.stages } },
                )
            });
            if let Some(joined) = joined {
                found.extend(self.read(joined.command(self.connections)).await?);
            }
        }
        Ok(found)
    }

    /// Runs a query with a hint for `index`, because several indexes could serve it. Outside a transaction, it repeats
    /// the query without the hint if that index is missing.
    pub(crate) async fn fetch_hinted(
        &mut self,
        index: &str,
        query: Query,
    ) -> Result<Vec<RawDocumentBuf>> {
        let command = query.command(self.connections);
        match self.read(hinted(&command, index)).await {
            Err(error) if code_in(&error) == Some(BAD_VALUE) && self.transaction.is_none() => {
                self.read(command).await
            }
            result => result,
        }
    }

    /// Counts the outbox documents that match `filter`, using `index` and stopping at `max`. The `count` command is
    /// several times faster than a pipeline, but is not allowed in a transaction.
    pub(crate) async fn count(&self, index: &str, filter: Document, max: u64) -> Result<u64> {
        // The server would interpret a limit of 0 as unlimited.
        if max == 0 {
            return Ok(0);
        }
        let limit = i64::try_from(max).unwrap_or(0);
        let count = doc! { "count": self.connections.name_of(Collection::OUTBOX), "query": filter, "limit": limit };
        let (operation, limit) = (self.operation, self.client_timeout());
        let send = |count| self.connections.run(operation, limit, self.as_read(count));
        let result = match send(hinted(&count, index)).await {
            Err(error) if code_in(&error) == Some(BAD_VALUE) => send(count).await?,
            result => result?,
        };
        let count = result.get_i64("n").or(result.get_i32("n").map(i64::from));
        Ok(count.map_err(malformed)?.unsigned_abs())
    }

    async fn read(&mut self, command: Document) -> Result<Vec<RawDocumentBuf>> {
        let (connections, client_timeout) = (self.connections, self.client_timeout());
        let read = self.as_read(command);
        let all = all_of(connections, read, self.transaction.as_deref_mut());
        connections
            .call(self.operation, client_timeout, all.boxed())
            .await
    }

    fn as_read(&self, mut command: Document) -> Document {
        if self.transaction.is_none() {
            let mut concern = doc! { "level": self.read_concern };
            if let Some(time) = self.connections.last_write_time() {
                concern.insert("afterClusterTime", time);
            }
            command.insert("readConcern", concern);
            command.insert("maxTimeMS", self.millis());
        }
        command
    }
}

async fn all_of(
    connections: &Connections,
    command: Document,
    session: Option<&mut ClientSession>,
) -> Result<Vec<RawDocumentBuf>, DriverError> {
    let sent = connections
        .db
        .run_cursor_command(command)
        .selection_criteria(PRIMARY);
    let batches: Vec<RawBatch> = match session {
        Some(session) => {
            let mut cursor = sent.session(&mut *session).batch().await?;
            cursor.stream(session).try_collect().await?
        }
        None => sent.batch().await?.try_collect().await?,
    };
    let mut found = Vec::new();
    for batch in batches {
        for document in batch.doc_slices()? {
            found.extend(document?.as_document().map(ToOwned::to_owned));
        }
    }
    Ok(found)
}

pub(crate) fn rows(documents: Vec<RawDocumentBuf>) -> Result<Vec<Row>> {
    documents
        .into_iter()
        .map(|document| Row::read(&document).map_err(malformed))
        .collect()
}

/// Splits a list of ids into chunks that are small enough for one statement each.
pub(crate) fn id_parts(ids: Vec<Bson>) -> Vec<Vec<Bson>> {
    parts(ids, PART_LENGTH, size)
}

fn parts<T>(items: Vec<T>, max: usize, size: impl Fn(&T) -> usize) -> Vec<Vec<T>> {
    let (mut parts, mut bytes) = (Vec::<Vec<T>>::new(), 0);
    for item in items {
        let more = size(&item);
        bytes += more;
        match parts.last_mut() {
            Some(part) if part.len() < max && bytes <= PART_BYTES => part.push(item),
            _ => {
                parts.push(vec![item]);
                bytes = more;
            }
        }
    }
    parts
}

/// Returns an upper bound for the encoded size of a value and its field name. It holds for the values that this store
/// sends.
fn size(value: &Bson) -> usize {
    32 + match value {
        Bson::String(text) => text.len(),
        Bson::Array(values) => values.iter().map(size).sum(),
        Bson::Document(document) => size_of_document(document),
        _ => 0,
    }
}

fn size_of_document(document: &Document) -> usize {
    document.values().map(size).sum()
}

fn hinted(command: &Document, index: &str) -> Document {
    let mut command = command.clone();
    command.insert("hint", index);
    command
}
