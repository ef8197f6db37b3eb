//! New ids of events: version 7 UUIDs, which rise with time.

use std::sync::{Mutex, PoisonError};

use super::EventId;
use crate::clock::Timestamp;
use crate::task::Chance;

/// Makes version 7 UUIDs that rise strictly within one bus, whatever the clock does.
#[derive(Debug, Default)]
pub(crate) struct EventIds {
    last: Mutex<u128>,
}

/// The 74 random bits of a version 7 UUID as one number; of these the top two are left clear, as
/// room to count up.
const RANDOM_BITS: u32 = 74;

impl EventIds {
    pub(crate) fn next(&self, now: Timestamp, chance: &Chance) -> EventId {
        let millis = u64::try_from(now.as_millis()).unwrap_or(0) & 0xFFFF_FFFF_FFFF;
        let random = chance.bits() >> (128 - RANDOM_BITS + 2);
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let fresh = (u128::from(millis) << RANDOM_BITS) | random;
        // A clock that stands still or goes back counts up from the last id (RFC 9562,
        // section 6.2, method 2).
        *last = if fresh > *last {
            fresh
        } else {
            *last + 1 + (random & 0xFF_FFFF)
        };
        EventId(uuid_text(*last).into())
    }
}

fn uuid_text(value: u128) -> String {
    let millis = value >> RANDOM_BITS;
    let rand_a = (value >> 62) & 0xFFF;
    let rand_b = value & ((1 << 62) - 1);
    let bits = (millis << 80) | (0x7 << 76) | (rand_a << 64) | (0b10 << 62) | rand_b;
    uuid::Uuid::from_u128(bits).hyphenated().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_increase_even_when_the_clock_goes_back() {
        let ids = EventIds::default();
        let chance = Chance::seeded(7);
        let mut last = String::new();
        for step in 0..10_000_i64 {
            let now = Timestamp::from_micros(1_700_000_000_000_000 - step * 700);
            let id = ids.next(now, &chance);
            assert!(id.as_str() > last.as_str(), "{id} after {last}");
            let parsed = uuid::Uuid::parse_str(id.as_str()).unwrap();
            assert_eq!(parsed.get_version_num(), 7);
            last = id.as_str().to_owned();
        }
    }
}
