//! Keeps a store from using the tables of another schema.
//!
//! The bodies of the SQL functions contain the schema's name. After the schema is renamed or copied, they would use
//! missing tables or those of the original. `setup` replaces such functions. Until then, the store does not call
//! them, and no bus starts. `setup` also adds the functions that tables of release 0.6.0 and earlier lack.

use std::sync::atomic::Ordering;

use relaybus::__private::Escaped;
use relaybus::observe::ErrorInfo;
use relaybus::{Error, Result};

use super::{LOCK_TIMEOUT, OPTIONAL_FUNCTIONS, Schema};
use crate::postgres::encoding::args::Binds;
use crate::postgres::error::{COMPLETING, RunError, cause, is_connection_lost, store_error};

const FUNCTIONS: [&str; 2] = [
    include_str!("../sql/publish_function.sql"),
    include_str!("../sql/complete_function.sql"),
];

impl Schema {
    /// Decides whether the store may call its SQL function that completes deliveries. The bodies of the store's
    /// functions contain the schema's name, so after the schema is renamed or copied they use the wrong tables, and
    /// must not be called. With `repairs`, this first replaces such functions and adds missing ones. Returns
    /// whether any remain.
    pub(crate) async fn detect_functions(&self, repairs: bool) -> Result<bool> {
        let (mut may_complete, mut are_outdated, can_add) = self.functions().await?;
        if repairs && (are_outdated || can_add) {
            let texts: &[&str] = match are_outdated {
                true => &FUNCTIONS,
                false => &[LOCK_TIMEOUT],
            };
            let texts = [texts, &[OPTIONAL_FUNCTIONS.as_str()]].concat();
            if let Err(error) = self.create_functions(&texts).await {
                if cause(&error).is_some_and(is_connection_lost) {
                    return Err(error);
                }
                tracing::warn!(error = %Escaped(&error), "could not create or replace the store's SQL functions");
            }
            (may_complete, are_outdated, _) = self.functions().await?;
        }
        self.has_complete_function
            .store(may_complete && !are_outdated, Ordering::Relaxed);
        Ok(are_outdated)
    }

    pub(super) fn outdated_functions(&self) -> Error {
        Error::configuration(format!(
            "the store's SQL functions use the tables of another schema, because `{}` was renamed or copied, so `{}` would fail or \
             publish there: run `relaybus setup` as the owner of the functions",
            self.names.schema,
            self.names.table("publish")
        ))
    }

    /// Warns once if this worker lacks the functions with which a transactional handler completes fastest.
    pub(crate) fn warn_about_slow_completion(&self) {
        if self.has_complete_function() {
            return;
        }
        self.slow_completion_warning.call_once(|| {
            tracing::warn!(
                "transactional handlers use a slower completion, because some of the store's SQL functions are missing or forbidden: \
                 run `relaybus setup` as the owner of the tables, let this role execute the functions, and restart the worker"
            );
        });
    }

    /// Returns whether this role may call the completion functions, whether any function uses the tables of another
    /// schema, and whether one of [`OPTIONAL_FUNCTIONS`] is missing that this role owns the tables for and can create.
    async fn functions(&self) -> Result<(bool, bool, bool)> {
        const LOOKING: &str = "look for the store's functions";
        let rows = self.fetch_as(LOOKING, &self.sql.functions, Binds::default());
        Ok(rows.await?.pop().unwrap_or_default())
    }

    async fn create_functions(&self, texts: &[&str]) -> Result<()> {
        let failed = |error: sqlx::Error| store_error("set the store up", error);
        let mut tx = self.begin_setup().await?;
        tx.send(&self.names.fill(&texts.join(";\n")))
            .await
            .map_err(failed)?;
        tx.commit().await.map_err(failed)
    }

    /// Whether the server reports that one of the functions is missing (42883) or forbidden (42501). A handler's `SET ROLE`
    /// or a deferred trigger can cause the same codes, so the message must name the function, as it does in every language.
    pub(crate) fn is_function_rejected(&self, error: &RunError) -> bool {
        let is_function = |word: &str| {
            let name = word
                .trim_end_matches("_v2")
                .strip_prefix(&self.names.prefix);
            matches!(
                name,
                Some("complete" | "complete_by_id" | "complete_by_ids")
            )
        };
        let is_separator = |c: char| !c.is_ascii_alphanumeric() && c != '_';
        matches!(error.code().as_deref(), Some("42883" | "42501"))
            && std::iter::successors(Some(error.source()), |cause| cause.source())
                .any(|cause| cause.to_string().split(is_separator).any(is_function))
    }

    /// Makes the store complete and commit separately, and returns a retryable error, so that the attempt does not count.
    pub(crate) fn stop_calling_functions(&self, error: RunError) -> Error {
        let message =
            format!("could not {COMPLETING}, because an SQL function was dropped or revoked");
        let error = Error::store_retryable(message, error.into_source());
        if self.has_complete_function.swap(false, Ordering::Relaxed) {
            tracing::warn!(
                error = %Escaped(&ErrorInfo::of(&error).message),
                "a function is unavailable, so the store uses slower statements: restore it with the SQL from \
                 `relaybus setup --print`, or grant EXECUTE on it, and restart the worker"
            );
        }
        error
    }
}
