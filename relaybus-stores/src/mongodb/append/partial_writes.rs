//! Keeps the application's own transaction from committing a publish that was cancelled between two of its writes.
//!
//! `Drop` cannot wait for an abort, so the application's commit could overtake it. It replaces the application's `ClientSession`
//! instead, with one whose transaction the server has already rejected. Every later operation and the commit then fail with
//! `NoSuchTransaction`, and the driver aborts the real transaction when it drops the original session.

use mongodb::ClientSession;
use mongodb::bson::{RawDocumentBuf, doc};
use relaybus::Result;

use crate::background::timeout;
use crate::mongodb::connection::server::TIMEOUT;
use crate::mongodb::error::{DriverError, STORING, store_error};

/// Whether the driver certainly inserts these documents with one command. Its limits are 100,000 documents and 48 MB.
pub(super) fn fits_one_command(documents: &[RawDocumentBuf]) -> bool {
    let sizes = documents.iter().map(|document| document.as_bytes().len());
    documents.len() <= 100_000 && sizes.sum::<usize>() <= 40_000_000
}

/// Lends a session for writes that must all commit, or none.
pub(super) struct PartialWrites<'s> {
    pub(super) session: &'s mut ClientSession,
    rejected: Option<ClientSession>,
}

impl<'s> PartialWrites<'s> {
    /// The guard costs a round trip, so it does nothing unless it `is_needed`.
    pub(super) async fn guard(session: &'s mut ClientSession, is_needed: bool) -> Result<Self> {
        let client = session.client();
        let reject = async {
            let mut other: ClientSession = client.start_session().await?;
            other.start_transaction().await?;
            // No transaction may contain this command.
            let admin = client.database("admin");
            let ping = admin.run_command(doc! { "ping": 1 }).session(&mut other);
            drop(timeout(TIMEOUT, ping.into_future()).await);
            Ok(other)
        };
        let rejected: Option<ClientSession> = match is_needed {
            true => Some(
                Box::pin(reject)
                    .await
                    .map_err(|error: DriverError| store_error(STORING, error))?,
            ),
            false => None,
        };
        Ok(Self { session, rejected })
    }

    /// A write that fails aborts the transaction, or its error tells the caller to.
    pub(super) fn have_returned(&mut self) {
        self.rejected = None;
    }
}

impl Drop for PartialWrites<'_> {
    fn drop(&mut self) {
        if let Some(rejected) = self.rejected.take() {
            *self.session = rejected;
        }
    }
}
