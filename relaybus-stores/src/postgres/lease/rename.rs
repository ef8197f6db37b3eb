//! Gives a session's row new unique keys while vacuum is held back.
//!
//! Every claim leaves a version of the row. Whenever the row moves to another page, the unique indexes on its owner and
//! its number check all versions with the same value. New values bound that cost.
//!
//! **Invariant:** the row's number and the number in its lanes change in one numbered statement, under the usual locks.
//!
//! - *The response is lost, or the statement arrives late.* The session learns the outcome only from the `sign` that
//!   follows. That statement finds the row under either owner, and its number fences a late rename.
//! - *A takeover runs at the same time.* It reads the number from the row that it has locked.
//! - *Another session takes the same number.* The rename fails as a whole.

use relaybus::__private::Escaped;
use relaybus::Result;

use super::session::PostgresSession;
use crate::postgres::args::Binds;
use crate::postgres::inner::Inner;

/// A renamed row's owner is the session's name, this text, a number and `)`. `lock_session` has the same text.
const SUFFIX: &str = " (row ";
/// The row is renamed after it has moved through this many pages, and a few more for each handler, because a rename
/// leaves a version of every handler's row.
const PAGES: usize = 32;
const PAGES_PER_HANDLER: usize = 8;

/// The name under which the session of a row was opened.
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

impl Inner {
    pub(crate) async fn rename_if_due(&self, session: &mut PostgresSession) -> Result<()> {
        if session.marks.is_none()
            || session.place.pages < PAGES + PAGES_PER_HANDLER * session.handlers.len()
        {
            return Ok(());
        }
        let turn: i64 = session.next_turn();
        let renamed: String = format!("{}{SUFFIX}{turn})", session_name(&session.owner));
        let binds: Binds = Binds::default()
            .bind("owner", session.owner.as_str())
            .bind("turn", turn)
            .bind("no", session.no)
            .bind("renamed", renamed.as_str());
        (session.renamed, session.unsigned, session.place.pages) = (Some(renamed), true, 0);
        if let Err(error) = session
            .connection
            .rows(&self.sql.rename_session, binds)
            .await
        {
            tracing::debug!(error = %Escaped(&error), "could not rename the session's row");
        }
        self.sign(session, session.wants).await?;
        if session.unsure {
            // It was halted meanwhile, so its lanes may have new owners.
            return Err(self.refused(session).await);
        }
        Ok(())
    }
}
