//! The parameter and column values of statements that may run through any PostgreSQL client.

use std::borrow::Cow;

use relaybus::clock::Timestamp;
use smallvec::SmallVec;
use sqlx::Arguments;
use sqlx::postgres::PgArguments;

use crate::postgres::encoding::args::{Binds, JsonText, Time};
use crate::statements::BoundNames;

/// The parameter values of one statement, in bind order. A single value needs no heap allocation.
#[derive(Debug, Default)]
pub(crate) struct Values<'v> {
    pub(super) all: SmallVec<PgValue<'v>, 1>,
    pub(super) names: BoundNames,
}

impl<'v> Values<'v> {
    pub(crate) fn with_capacity(values: usize) -> Self {
        Self {
            all: SmallVec::with_capacity(values),
            names: BoundNames::default(),
        }
    }

    pub(crate) fn one(name: &'static str, value: PgValue<'v>) -> Self {
        let mut values = Self::default();
        values.push(name, value);
        values
    }

    /// Adds the value of the parameter `name`.
    pub(crate) fn push(&mut self, name: &'static str, value: PgValue<'v>) {
        self.names.push(name);
        self.all.push(value);
    }

    /// Estimates the encoded size in bytes.
    pub(super) fn size(&self) -> usize {
        self.all.iter().map(PgValue::size).sum()
    }

    /// Encodes the values as sqlx arguments.
    pub(super) fn encode(&self) -> PgArguments {
        let mut binds = Binds::default();
        // Reserve the whole buffer first, because growing it step by step would copy its contents repeatedly.
        binds.0.reserve(self.all.len(), self.size());
        for value in &self.all {
            value.encode(&mut binds);
        }
        binds.0
    }
}

/// A statement parameter or a column value. Each variant corresponds to one PostgreSQL type.
#[derive(Clone, Debug, PartialEq)]
pub enum PgValue<'a> {
    /// `timestamptz`
    Time(Option<Timestamp>),
    /// `bytea`
    Bytes(Option<Cow<'a, [u8]>>),
    /// `text`
    Text(Option<Cow<'a, str>>),
    /// `smallint`
    Int2(i16),
    /// `integer`
    Int4(i32),
    /// `bigint`
    Int8(Option<i64>),
    /// `smallint[]`
    Int2s(Vec<i16>),
    /// `integer[]`
    Int4s(Vec<i32>),
    /// `bigint[]`
    Int8s(Vec<Option<i64>>),
    /// `timestamptz[]`
    Times(Vec<Option<Timestamp>>),
    /// `bytea[]`
    BytesList(Vec<Option<Cow<'a, [u8]>>>),
    /// `text[]`
    Texts(Vec<Option<Cow<'a, str>>>),
    /// `json`, as JSON text. A client may also send it as `text`, because the statements cast it.
    Json(Option<Cow<'a, str>>),
    /// `json[]`, with each element as JSON text. A client may also send it as `text[]`.
    Jsons(Vec<Option<Cow<'a, str>>>),
}

impl<'a> PgValue<'a> {
    pub(crate) fn text(text: &'a str) -> Self {
        Self::Text(Some(Cow::Borrowed(text)))
    }

    pub(crate) fn owned_bytes(bytes: Option<Vec<u8>>) -> Self {
        Self::Bytes(bytes.map(Cow::Owned))
    }

    pub(crate) fn owned_text(text: Option<String>) -> Self {
        Self::Text(text.map(Cow::Owned))
    }

    /// Estimates the value's encoded size in bytes.
    fn size(&self) -> usize {
        const HEAD: usize = 24;
        HEAD + match self {
            Self::Time(_) | Self::Int2(_) | Self::Int4(_) | Self::Int8(_) => 8,
            Self::Bytes(bytes) => bytes.as_ref().map_or(0, |bytes| bytes.len()),
            Self::Text(text) | Self::Json(text) => text.as_ref().map_or(0, |text| text.len()),
            Self::Int2s(all) => 6 * all.len(),
            Self::Int4s(all) => 8 * all.len(),
            Self::Int8s(all) => 12 * all.len(),
            Self::Times(all) => 12 * all.len(),
            Self::BytesList(all) => all
                .iter()
                .map(|one| 4 + one.as_ref().map_or(0, |one| one.len()))
                .sum(),
            Self::Texts(all) | Self::Jsons(all) => all
                .iter()
                .map(|one| 4 + one.as_ref().map_or(0, |one| one.len()))
                .sum(),
        }
    }

    fn encode(&self, binds: &mut Binds) {
        let times = |at: &Option<Timestamp>| at.map(Time::from);
        match self {
            Self::Time(at) => binds.push(times(at)),
            Self::Bytes(bytes) => binds.push(bytes.as_deref()),
            Self::Text(text) => binds.push(text.as_deref()),
            Self::Int2(number) => binds.push(*number),
            Self::Int4(number) => binds.push(*number),
            Self::Int8(number) => binds.push(*number),
            Self::Int2s(numbers) => binds.push(numbers.as_slice()),
            Self::Int4s(numbers) => binds.push(numbers.as_slice()),
            Self::Int8s(numbers) => binds.push(numbers.as_slice()),
            Self::Times(all) => binds.push(Time::all(all)),
            Self::BytesList(all) => binds.push(
                all.iter()
                    .map(Option::as_deref)
                    .collect::<Vec<Option<&[u8]>>>(),
            ),
            Self::Texts(all) => binds.push(
                all.iter()
                    .map(Option::as_deref)
                    .collect::<Vec<Option<&str>>>(),
            ),
            Self::Json(text) => binds.push(text.as_deref().map(JsonText)),
            Self::Jsons(all) => {
                binds.push(
                    all.iter()
                        .map(|text| text.as_deref().map(JsonText))
                        .collect::<Vec<Option<JsonText<'_>>>>(),
                );
            }
        }
    }
}
