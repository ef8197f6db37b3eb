//! Conversions to and from PostgreSQL values: timestamps, physical row locations and key hashes.

use std::fmt;

use relaybus::clock::Timestamp;
use relaybus::event::EventId;
use sqlx::encode::IsNull;
use sqlx::error::BoxDynError;
use sqlx::postgres::types::Oid;
use sqlx::postgres::{PgArgumentBuffer, PgArguments, PgHasArrayType, PgTypeInfo, PgValueRef};
use sqlx::query::Query;
use sqlx::{Arguments, AssertSqlSafe, Decode, Encode, Postgres, Type};

pub(crate) use crate::ids::{decode_id, encode_id};
use crate::machine::clock_or_process_name;
use crate::statements::{BoundNames, Statement};

/// The parameter values of one statement, in the order `$1`, `$2` and so on, with their names for debug checks.
#[derive(Debug, Default)]
pub(crate) struct Binds(pub(crate) PgArguments, pub(crate) BoundNames);

impl Binds {
    /// Adds the value of a parameter.
    pub(crate) fn bind<'t, T: Encode<'t, Postgres> + Type<Postgres>>(
        mut self,
        name: &'static str,
        value: T,
    ) -> Self {
        self.1.push(name);
        self.push(value);
        self
    }

    /// Adds a parameter's value. Unlike `bind`, this does not record the parameter's name for the debug checks. The
    /// types used here cannot fail to encode, except for an array of more than two billion elements.
    pub(crate) fn push<'t, T: Encode<'t, Postgres> + Type<Postgres>>(&mut self, value: T) {
        let added = self.0.add(value);
        debug_assert!(
            added.is_ok(),
            "integers, text, bytes and their arrays always encode"
        );
    }
}

/// Creates a sqlx query from a statement and its parameter values.
pub(crate) fn query(statement: &Statement, binds: Binds) -> Query<'static, Postgres, PgArguments> {
    sqlx::query_with(AssertSqlSafe(statement.checked_sql(&binds.1)), binds.0)
}

/// Microseconds from the Unix epoch to PostgreSQL's, 2000-01-01.
const EPOCH_OFFSET: i64 = 946_684_800_000_000;
/// The range of `timestamptz`, in microseconds since PostgreSQL's epoch.
const FIRST: i64 = -211_813_488_000_000_000;
const LAST: i64 = 9_223_371_331_199_999_999;

/// A `timestamptz` in its binary format: microseconds since 2000-01-01 UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Time(pub(crate) i64);

impl Time {
    /// PostgreSQL's `infinity`, which is later than every other time.
    pub(crate) const MAX: Self = Self(i64::MAX);

    pub(crate) fn all(times: &[Option<Timestamp>]) -> Vec<Option<Self>> {
        times.iter().map(|at| at.map(Self::from)).collect()
    }
}

/// Formats the time as `timestamptz` input text. The date is a Julian day number, such as `J2451545`, because that
/// notation covers all dates that PostgreSQL supports and does not depend on the `DateStyle` setting.
impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const DAY: i64 = 86_400_000_000;
        const JULIAN_EPOCH: i64 = 2_451_545;
        if *self == Self::MAX {
            return f.write_str("infinity");
        }
        let (day, micros) = (
            self.0.div_euclid(DAY) + JULIAN_EPOCH,
            self.0.rem_euclid(DAY),
        );
        let (seconds, fraction) = (micros / 1_000_000, micros % 1_000_000);
        let (hour, minute, second) = (seconds / 3_600, seconds / 60 % 60, seconds % 60);
        write!(
            f,
            "J{day} {hour:02}:{minute:02}:{second:02}.{fraction:06}+00"
        )
    }
}

impl From<Timestamp> for Time {
    fn from(at: Timestamp) -> Self {
        if at == Timestamp::MAX {
            return Self(i64::MAX);
        }
        Self(
            at.as_micros()
                .saturating_sub(EPOCH_OFFSET)
                .clamp(FIRST, LAST),
        )
    }
}

impl From<Time> for Timestamp {
    fn from(time: Time) -> Self {
        match time.0 {
            i64::MAX => Self::MAX,
            micros => Self::from_micros(micros.saturating_add(EPOCH_OFFSET)),
        }
    }
}

impl Type<Postgres> for Time {
    fn type_info() -> PgTypeInfo {
        PgTypeInfo::with_oid(Oid(1184))
    }
}

impl PgHasArrayType for Time {
    fn array_type_info() -> PgTypeInfo {
        PgTypeInfo::with_oid(Oid(1185))
    }
}

impl Encode<'_, Postgres> for Time {
    fn encode_by_ref(&self, buf: &mut PgArgumentBuffer) -> Result<IsNull, BoxDynError> {
        buf.extend_from_slice(&self.0.to_be_bytes());
        Ok(IsNull::No)
    }
}

impl Decode<'_, Postgres> for Time {
    fn decode(value: PgValueRef<'_>) -> Result<Self, BoxDynError> {
        Ok(Self(i64::from_be_bytes(value.as_bytes()?.try_into()?)))
    }
}

/// JSON text that is bound with the type `json`. The server then reads it once, whereas binding it as `text` would cost
/// two more copies.
pub(crate) struct JsonText<'t>(pub(crate) &'t str);

impl Type<Postgres> for JsonText<'_> {
    fn type_info() -> PgTypeInfo {
        PgTypeInfo::with_oid(Oid(114))
    }
}

impl PgHasArrayType for JsonText<'_> {
    fn array_type_info() -> PgTypeInfo {
        PgTypeInfo::with_oid(Oid(199))
    }
}

impl Encode<'_, Postgres> for JsonText<'_> {
    fn encode_by_ref(&self, buf: &mut PgArgumentBuffer) -> Result<IsNull, BoxDynError> {
        buf.extend_from_slice(self.0.as_bytes());
        Ok(IsNull::No)
    }
}

/// A row's physical location (`ctid`): its block, and its offset in that block. A row can move, so this is only a hint,
/// and every use also compares the row's id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tid {
    pub(crate) block: u32,
    pub(crate) offset: u16,
}

impl Type<Postgres> for Tid {
    fn type_info() -> PgTypeInfo {
        PgTypeInfo::with_oid(Oid(27))
    }
}

impl PgHasArrayType for Tid {
    fn array_type_info() -> PgTypeInfo {
        PgTypeInfo::with_oid(Oid(1010))
    }
}

impl Encode<'_, Postgres> for Tid {
    fn encode_by_ref(&self, buf: &mut PgArgumentBuffer) -> Result<IsNull, BoxDynError> {
        buf.extend_from_slice(&self.block.to_be_bytes());
        buf.extend_from_slice(&self.offset.to_be_bytes());
        Ok(IsNull::No)
    }
}

impl Decode<'_, Postgres> for Tid {
    fn decode(value: PgValueRef<'_>) -> Result<Self, BoxDynError> {
        let bytes: [u8; 6] = value.as_bytes()?.try_into()?;
        let [a, b, c, d, e, f] = bytes;
        Ok(Self {
            block: u32::from_be_bytes([a, b, c, d]),
            offset: u16::from_be_bytes([e, f]),
        })
    }
}

/// The 64-bit hash that stands for an ordering key in delivery rows.
///
/// Two keys with the same hash are ordered as one key: their deliveries wait for each other, but nothing else is
/// affected.
pub(crate) fn key_hash(key: &str) -> i64 {
    relaybus::store::stable_hash(key).cast_signed()
}

/// Folds a key's hash into the number of the advisory lock under which that key's events get their sequence numbers.
/// The result is never negative.
pub(crate) fn key_lock_id(key: i64) -> i32 {
    let bits = key.cast_unsigned();
    let folded = (bits ^ (bits >> 32)) & 0x7fff_ffff;
    i32::try_from(folded).unwrap_or(0)
}

/// Identifies the monotonic clock with which this process measures leases, as a hash of the clock's name. A session
/// stores this number in its row. A worker with the same number shares the clock, and can compare that session's lease
/// expiry directly with its own time.
pub(crate) fn clock_number() -> i32 {
    key_lock_id(key_hash(clock_or_process_name()))
}

/// Converts a fencing token's counter to the type of the `claims` column. A value out of range becomes -1, which
/// matches no row.
pub(crate) fn claims_column(claims: i64) -> i32 {
    i32::try_from(claims).unwrap_or(-1)
}

/// Returns the stored form of each id.
pub(crate) fn encode_ids<'a>(ids: impl Iterator<Item = &'a EventId>) -> Vec<Vec<u8>> {
    ids.map(|id| encode_id(id.as_str())).collect()
}

pub(crate) fn int(number: usize) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}

pub(crate) fn bigint(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_hashes_never_change() {
        // Deliveries store these hashes, so a different hash function would break the order between a key's old and new
        // events.
        assert_eq!(key_hash(""), -3_750_763_034_362_895_579);
        assert_eq!(key_hash("a"), -5_808_556_873_153_909_620);
        assert!((0..10_000).all(|n| key_lock_id(key_hash(&format!("k{n}"))) >= 0));
    }

    #[test]
    fn timestamps_survive_conversion_to_postgres_and_back() {
        for micros in [
            -62_000_000_000_000_000,
            -1,
            0,
            1,
            253_402_300_799_999_999,
            i64::MAX,
        ] {
            let at = Timestamp::from_micros(micros);
            assert_eq!(Timestamp::from(Time::from(at)), at);
        }
    }
}
