//! Keeps a session's claims fast while an old snapshot prevents vacuum, by giving the session's row a new owner name
//! and session number.
//!
//! Every claim updates the row and leaves a dead version of it. When an update moves the row to another page, the
//! unique indexes on the owner and the session number check every dead version with the same value. New values have no
//! dead versions yet.
//!
//! **Invariant:** one statement changes the session number both in the session's row and in the lanes that it owns.
//! That statement follows the usual lock order (the session's row, then handlers by number), and has no effect if a
//! newer statement of the session has already run.
//!
//! - *The response is lost, or the statement arrives late.* The session's next status update (`write_status`) finds the
//!   row under either name, and so learns the outcome. A rename that arrives after that update has no effect.
//! - *A takeover runs at the same time.* It reads the number from the row that it has locked.
//! - *Another session takes the same number.* The rename fails as a whole.

use relaybus::__private::Escaped;
use relaybus::Result;

use super::session::PostgresSession;
use crate::postgres::dispatch::Sessions;
use crate::postgres::encoding::args::Binds;

/// While vacuum is held back, a session's row is renamed from time to time to keep its index lookups cheap. The new
/// `owner` consists of the session's name, this string, a number and `)`. The SQL statement `lock_session` contains the
/// same string.
const SUFFIX: &str = " (row ";
/// How many times updates may move a session's row to another page before the row gets a new `owner` and session
/// number. At each move, the unique indexes check every dead version with the same values, so the moves get slower
/// until the values change. The threshold grows by `PAGES_PER_HANDLER` for each handler, because a rename has a cost
/// too: it leaves a dead version of every handler's row.
const PAGES: usize = 32;
const PAGES_PER_HANDLER: usize = 8;

/// Returns the name under which a session was opened: its row's `owner` without the suffix that a rename adds.
pub(crate) fn session_name(owner: &str) -> &str {
    let is_number = |rest: &str| {
        rest.strip_suffix(')')
            .is_some_and(|n| n.parse::<u64>().is_ok())
    };
    match owner.rsplit_once(SUFFIX) {
        Some((name, rest)) if is_number(rest) => name,
        _ => owner,
    }
}

impl Sessions {
    pub(crate) async fn rename_if_due(&self, session: &mut PostgresSession) -> Result<()> {
        if session.vacuum.marks.is_none()
            || session.row.location.pages < PAGES + PAGES_PER_HANDLER * session.handlers.len()
        {
            return Ok(());
        }
        let turn: i64 = session.row.next_statement_number();
        let renamed: String = format!("{}{SUFFIX}{turn})", session_name(&session.owner));
        let binds: Binds = session
            .binds()
            .bind("turn", turn)
            .bind("no", session.no)
            .bind("renamed", renamed.as_str());
        (
            session.row.renamed,
            session.row.status_uncertain,
            session.row.location.pages,
        ) = (Some(renamed), true, 0);
        if let Err(error) = session
            .connection
            .rows(&self.db.sql.rename_session, binds)
            .await
        {
            tracing::debug!(error = %Escaped(&error), "could not rename the session's row");
        }
        self.write_status(session, session.lanes.wants).await?;
        if session.lanes.uncertain {
            // Another worker suspended the session in the meantime, so its lanes may have new owners.
            return Err(self.recover_from_rejection(session).await);
        }
        Ok(())
    }
}
