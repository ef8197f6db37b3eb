//! The optional features that a seed enables. The simulation and the crash test both draw them from here.

use std::fmt;

use fastrand::Rng;
use relaybus::bus::{RelayBusBuilder, RetainPayloads, RetentionOptions};
use relaybus::event::{PRIORITY_HEADER, TENANT_HEADER};
use relaybus::seal::Sealer;
use relaybus::store::{ERASED_PAYLOAD, EventStore};
use relaybus::{BoxError, Envelope, Error};

/// A random subset of the optional features.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Features {
    pub(crate) shared_transactions: bool,
    pub(crate) batch_handlers: bool,
    pub(crate) parking: bool,
    pub(crate) scheduling: bool,
    pub(crate) rate_limits: bool,
    pub(crate) subscriptions: bool,
    /// Enabled only together with `subscriptions`.
    pub(crate) backfill: bool,
    pub(crate) sealing: bool,
    pub(crate) erasing: bool,
    pub(crate) timers: bool,
}

impl Features {
    /// Enables each feature with a probability of `percent` in 100.
    pub(crate) fn draw(seed: u64, percent: u32) -> Self {
        let mut rng: Rng = Rng::with_seed(seed ^ 0xfea7_0e55);
        let mut is_drawn = || rng.u32(..100) < percent;
        let subscriptions: bool = is_drawn();
        Self {
            shared_transactions: is_drawn(),
            batch_handlers: is_drawn(),
            parking: is_drawn(),
            scheduling: is_drawn(),
            rate_limits: is_drawn(),
            subscriptions,
            backfill: is_drawn() && subscriptions,
            sealing: is_drawn(),
            erasing: is_drawn(),
            timers: is_drawn(),
        }
    }

    /// Enables the features that are options of the whole bus.
    pub(crate) fn configure<S: EventStore>(
        self,
        builder: RelayBusBuilder<S>,
    ) -> RelayBusBuilder<S> {
        let mut builder: RelayBusBuilder<S> = builder.durable_subscriptions(self.subscriptions);
        if self.sealing {
            builder = builder.sealer(HexSealer);
        }
        if self.erasing {
            let retention: RetentionOptions = RetentionOptions::default().keep_completed();
            builder = builder.retention(retention.payloads(RetainPayloads::Dead));
        }
        builder
    }

    /// The headers that give an event a priority and one of three tenants, both derived from `number`.
    pub(crate) fn headers(self, number: u32) -> Vec<(&'static str, &'static str)> {
        if !self.scheduling {
            return Vec::new();
        }
        let number: usize = number as usize;
        vec![
            (
                PRIORITY_HEADER,
                ["normal", "high", "normal", "low"][number % 4],
            ),
            (TENANT_HEADER, ["", "acme", "globex"][number % 3]),
        ]
    }
}

impl fmt::Display for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all: [(bool, &str); 10] = [
            (self.shared_transactions, "shared transactions"),
            (self.batch_handlers, "batch handlers"),
            (self.parking, "parking"),
            (self.scheduling, "scheduling"),
            (self.rate_limits, "rate limits"),
            (self.subscriptions, "subscriptions"),
            (self.backfill, "backfill"),
            (self.sealing, "sealing"),
            (self.erasing, "erasing"),
            (self.timers, "timers"),
        ];
        let enabled = all
            .into_iter()
            .filter_map(|(is_on, name)| is_on.then_some(name));
        write!(
            f,
            "features [{}]",
            enabled.collect::<Vec<&str>>().join(", ")
        )
    }
}

/// A random error that postpones the delivery, or reports a rate limit of the handler or the tenant.
pub(crate) fn request_to_wait(rng: &mut Rng) -> Error {
    let delay: std::time::Duration = std::time::Duration::from_millis(rng.u64(100..300));
    match rng.u32(..3) {
        0 => Error::postponed(delay),
        1 => Error::rate_limited(delay),
        _ => Error::tenant_rate_limited(delay),
    }
}

/// Whether a stored payload has been erased.
pub(crate) fn is_erased(event: &Envelope) -> bool {
    event.payload.as_str() == ERASED_PAYLOAD
}

/// Whether a stored payload is readable. Every test event is a JSON object, and its sealed form has no brace.
pub(crate) fn is_plaintext(event: &Envelope) -> bool {
    event.payload.as_str().contains('{')
}

/// Encodes a payload as hexadecimal digits, and binds it to its event's id as a real cipher would.
struct HexSealer;

impl Sealer for HexSealer {
    fn seal(&self, event: &Envelope) -> Result<Option<String>, BoxError> {
        let nibbles = event
            .payload
            .as_str()
            .bytes()
            .flat_map(|byte| [byte >> 4, byte & 15]);
        let digits: String = nibbles
            .filter_map(|nibble| char::from_digit(nibble.into(), 16))
            .collect();
        Ok(Some(format!("{}:{digits}", event.id)))
    }

    fn open(&self, event: &Envelope, sealed: &str) -> Result<String, BoxError> {
        let digits: &str = sealed
            .strip_prefix(&format!("{}:", event.id))
            .ok_or("the payload was sealed for another event")?;
        let bytes = (0..digits.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(&digits[at..at + 2], 16));
        Ok(String::from_utf8(bytes.collect::<Result<Vec<u8>, _>>()?)?)
    }
}
