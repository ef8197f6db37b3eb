//! Completes deliveries and commits their handler's transaction in one round trip.
//!
//! One message to the server calls the function in `sql/complete_function.sql` and then commits. A message with several
//! statements cannot have parameters, so the arguments, which are only numbers and times, are written as literals. The
//! server still caches the plans of the queries inside the function, even behind a connection pooler. If the schema
//! lacks these functions, the store uses `complete_in` and a separate commit.
//!
//! The usual completion calls one of the cheaper functions in `sql/complete_by_id_functions.sql` instead. They take one
//! fencing token for all deliveries, and record neither history nor late completions. Without the primary key they would
//! scan the table, so the store uses them only while its sessions see that key. They also compare the handler and the
//! latest due time, because a database that has lost its last transactions, as in a failover, gives their ids to new
//! deliveries.
//!
//! Each function has a variant with the suffix `_v2`, which also compares the timeline (see `lease/failover`). The
//! server then reads the timeline only once per connection, when it plans the comparison. The plain functions
//! serve the servers whose timeline the store cannot read.
//!
//! No function may become a stored procedure: before PostgreSQL 17, `pg_stat_statements` keeps an entry for each
//! distinct `CALL`.
//!
//! Invariant: the commit runs only if every delivery was deleted under its fencing token, in the transaction that the
//! store began. The function raises an error otherwise, and the server then skips the rest of the message.
//!
//! | Interleaving | Rule |
//! | --- | --- |
//! | A takeover comes first | It has incremented `claims`, so the function raises an error. |
//! | A takeover comes during the message | It finds a row locked, and tries again later. |
//! | The response is lost | The commit is in doubt, and the bus inspects the deliveries. |
//! | The message is delayed until after that inspection | The fencing tokens decide, as described below. |
//! | A function is dropped or revoked | The attempt does not count. The store calls none of them until its next `setup`, so this cannot repeat. |
//! | A statement after the commit fails | The server has already confirmed the commit, so it counts. |
//!
//! While a message is delayed, the bus releases its deliveries or runs them again. Only the first write under each
//! fencing token succeeds. If the bus has used even one of the tokens first, the delayed message fails as a whole.

use std::fmt::{Display, Write as _};

use relaybus::clock::Timestamp;
use relaybus::store::{CommitRequest, CompletionError, EventStore, Lease};
use relaybus::{Error, Result};

use crate::postgres::connection::timeline::Timeline;
use crate::postgres::dispatch::Sessions;
use crate::postgres::encoding::args::{Time, claims_column};
use crate::postgres::transaction::commit::{Commits, commit_after};

/// Implements [`EventStore::complete_and_commit`] for `PostgresStore` and for the store that wraps other clients.
pub(crate) async fn complete_and_commit<S: EventStore<Transaction: Commits>>(
    store: &S,
    sessions: &Sessions,
    transaction: S::Transaction,
    request: &CommitRequest<'_>,
) -> Result<Option<S::Transaction>, CompletionError> {
    let call = sessions.completion_call(request).await;
    let Some(call) = call.map_err(CompletionError::rolled_back)? else {
        return request.in_two_steps(store, transaction).await;
    };
    let committed = commit_after(
        transaction,
        Some((&sessions.db.schema, &call)),
        request.chains,
    )
    .await;
    committed.map_err(CompletionError::Commit)
}

impl Sessions {
    /// Builds a call of the SQL function that completes the request's deliveries, and raises an error if it cannot.
    /// Returns `None` if the database does not offer that function, so the caller must complete and commit separately.
    async fn completion_call(&self, request: &CommitRequest<'_>) -> Result<Option<String>> {
        let mut leases: Vec<&Lease> = request.completed.iter().map(|one| &one.lease).collect();
        let is_available = self.db.schema.has_complete_function();
        let Some(first) = leases.first().filter(|_| is_available) else {
            return Ok(None);
        };
        let late_before = self.late_before(request.now);
        let is_late: bool = request.stored_since < late_before;
        let handler = self.db.schema.claimed_handler(&first.handler).await?;
        let handler = handler.ok_or(Error::LeaseLost)?;
        let (claims, timeline) = (
            first.token.claims,
            self.db.connections.link().timelines.of(first),
        );
        // Sort by id, the order in which deliveries are locked, to avoid deadlocks.
        leases.sort_unstable_by_key(|lease| lease.position);
        let is_usual: bool = !is_late && !self.db.options.history;
        if is_usual
            && self.db.schema.can_complete_by_id()
            && leases.iter().all(|lease| lease.token.claims == claims)
        {
            return Ok(Some(self.call_by_id(handler, claims, &leases, timeline)));
        }
        let mut call = format!("{handler}::smallint");
        push_array(&mut call, &leases, |lease| lease.position);
        push_array(&mut call, &leases, |lease| Time::from(lease.due_at));
        push_array(&mut call, &leases, |lease| {
            claims_column(lease.token.claims)
        });
        push_array(&mut call, &leases, |lease| u8::from(lease.key.is_some()));
        let late_before = match is_late {
            true => format!("'{}'", Time::from(late_before)),
            false => "NULL".to_owned(),
        };
        let (now, history) = (Time::from(request.now), self.db.options.history);
        let arguments = format!("{call}, '{now}', {late_before}, {history}");
        Ok(Some(self.call("complete", &arguments, timeline)))
    }

    /// Builds a call that completes deliveries by primary key. `claims` is the fencing token of them all.
    fn call_by_id(
        &self,
        handler: i16,
        claims: i64,
        leases: &[&Lease],
        timeline: Option<Timeline>,
    ) -> String {
        let due = leases.iter().map(|lease| lease.due_at);
        let last_due = Time::from(due.max().unwrap_or(Timestamp::EPOCH));
        let mut arguments = format!("{handler}, {}, '{last_due}'", claims_column(claims));
        if let [lease] = leases {
            let arguments = format!("{arguments}, '{}'", lease.position);
            return self.call("complete_by_id", &arguments, timeline);
        }
        push_array(&mut arguments, leases, |lease| lease.position);
        self.call("complete_by_ids", &arguments, timeline)
    }

    /// Builds a statement that calls `function`, and fails unless the server is on `timeline`.
    fn call(&self, function: &str, arguments: &str, timeline: Option<Timeline>) -> String {
        let table = |name: &str| self.db.names.table(name);
        match timeline {
            Some(Timeline(id)) => format!(
                "SELECT {}({id}, {arguments})",
                table(&format!("{function}_v2"))
            ),
            None => format!("SELECT {}({arguments})", table(function)),
        }
    }
}

/// Appends an array literal as the next argument.
fn push_array<T: Display>(call: &mut String, leases: &[&Lease], value: impl Fn(&Lease) -> T) {
    let mut separator = ", '{";
    for lease in leases {
        // Writing to a string cannot fail.
        let _ = write!(call, "{separator}{}", value(lease));
        separator = ",";
    }
    call.push_str("}'");
}
