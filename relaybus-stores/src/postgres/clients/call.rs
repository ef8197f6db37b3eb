//! The arguments with which the store runs a statement through an adapter.

#![allow(dead_code, reason = "only the adapters use it, and each has a feature")]

use crate::postgres::{PgColumn, PgValue};

/// The arguments of `PgClient::query` or `PgClient::query_unprepared`.
#[derive(Clone, Copy)]
pub(super) struct Call<'a> {
    pub(super) statement: &'a str,
    pub(super) values: &'a [PgValue<'a>],
    pub(super) columns: &'a [PgColumn],
    /// Whether the client may keep the statement prepared.
    pub(super) prepared: bool,
}
