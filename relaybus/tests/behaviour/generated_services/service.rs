//! Generates a random service and its traffic from a seed.

use std::time::Duration;

use fastrand::Rng;

use crate::kit::{ms, secs};

/// The number of event types, without those of quiet handlers. The last is reserved for the handler that `draw_with_bystander` adds.
pub(super) const STREAMS: usize = 6;
pub(super) const RETRY_DELAY: Duration = secs(1);
/// These limit a seed's CPU time: the deliveries per second of one stream, and the deliveries of the whole service.
const MAX_RATE: f64 = 100.0;
const MAX_DELIVERIES: f64 = 2_500.0;

#[derive(Debug)]
pub(super) struct Service {
    /// The number of slots for handlers. Routes have a separate pool of the same size.
    pub(super) slots: usize,
    pub(super) run_length: usize,
    pub(super) poll: Duration,
    /// The duration of each of the worker's store calls.
    pub(super) latency: Duration,
    pub(super) wakes_by_name: bool,
    /// The highest average load of the traffic, as a fraction of the slots.
    pub(super) load: f64,
    pub(super) streams: Vec<Stream>,
    pub(super) consumers: Vec<Consumer>,
    /// How many of the consumers, at the end of the list, are [quiet](super::quiet).
    pub(super) quiet: usize,
}

/// The events of one type.
#[derive(Debug)]
pub(super) struct Stream {
    pub(super) per_second: f64,
    /// The number of events that are published together.
    pub(super) burst: usize,
    /// Whether the bursts come at equal intervals, instead of at random times.
    pub(super) is_regular: bool,
    pub(super) keys: Option<u32>,
}

/// A handler or a route.
#[derive(Clone, Copy, Debug)]
pub(super) struct Consumer {
    pub(super) stream: usize,
    pub(super) kind: Kind,
    /// The handler's `concurrency` option.
    pub(super) concurrency: Option<usize>,
    /// The mean duration of a call. A call may be shorter or longer by the fraction `spread`.
    pub(super) call: Duration,
    pub(super) spread: f64,
    /// The fraction of first attempts that fail.
    pub(super) failing: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Plain,
    Transactional,
    /// Up to this many calls share a transaction.
    Batch(usize),
    Route,
}

/// One event for one consumer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Delivery {
    pub(super) event: usize,
    pub(super) consumer: usize,
    pub(super) key: Option<u32>,
    pub(super) published: Duration,
    pub(super) call: Duration,
    pub(super) fails_once: bool,
}

impl Service {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let streams = Vec::from_iter((0..rng.usize(1..STREAMS)).map(|_| Stream::draw(rng)));
        let longest = pick(rng, [300.0, 1_000.0, 1_000.0, 3_000.0, 10_000.0]);
        let count = rng.usize(1..=20);
        let slots = [rng.usize(2..10), 10, 10, rng.usize(11..=50)];
        let mut service = Self {
            slots: pick(rng, slots),
            run_length: 20,
            poll: pick(rng, [ms(500), secs(1), secs(1)]),
            latency: ms(rng.u64(..=20)),
            wakes_by_name: rng.bool(),
            load: pick(rng, [0.4, 0.6, 0.75, 0.75, 0.75, 1.2]),
            consumers: (0..count)
                .map(|_| Consumer::draw(rng, streams.len(), longest))
                .collect(),
            streams,
            quiet: 0,
        };
        service.scale_to_load();
        service
    }

    /// Generates a service from the wider ranges, with quiet handlers.
    pub(super) fn draw_wide(rng: &mut Rng) -> Self {
        let mut service = Self::draw(rng);
        service.widen(rng);
        service.scale_to_load();
        service.draw_quiet(rng);
        service
    }

    /// Generates an overloaded service, then adds a lightly loaded handler: five 5 ms calls per
    /// second.
    pub(super) fn draw_with_bystander(rng: &mut Rng) -> Self {
        let mut service = Self {
            load: 1.5,
            ..Self::draw(rng)
        };
        // With more handlers than slots, a handler can wait for its turn behind the others' runs.
        service.slots = service.slots.max(service.consumers.len() + 1);
        service.scale_to_load();
        service.add_handler(ms(5), 5.0, pick(rng, [None, Some(2)]));
        service
    }

    /// Scales the event rates so that no slot pool, consumer or key has a utilization above `load`.
    fn scale_to_load(&mut self) {
        let needs = |service: &Self, one: &Consumer| {
            let occupies = one.call + service.overhead(one);
            service.streams[one.stream].per_second * occupies.as_secs_f64() * (1.0 + one.failing)
        };
        // Some streams reach their maximum rate. Repeat, so that the others make up the missing
        // load.
        for _ in 0..STREAMS {
            let mut pools = [0.0_f64; 2];
            for one in &self.consumers {
                pools[one.pool()] += needs(self, one);
            }
            for stream in &mut self.streams {
                stream.per_second *= self.load * self.slots as f64 / pools[0].max(pools[1]);
            }
            for one in &self.consumers {
                let keys = self.streams[one.stream].keys.unwrap_or(u32::MAX) as usize;
                let factor = self.load * self.limit(one).min(keys) as f64 / needs(self, one);
                let fan_out = self.consumers_of(one.stream).count() as f64;
                let rate = &mut self.streams[one.stream].per_second;
                *rate = (*rate * factor.min(1.0)).min(MAX_RATE / fan_out);
            }
        }
    }

    /// How long a delivery holds its slot while waiting for the store: two dispatch cycles, plus a
    /// begin and a commit if the handler is transactional.
    pub(super) fn overhead(&self, consumer: &Consumer) -> Duration {
        match consumer.kind {
            Kind::Plain | Kind::Route => 2 * self.latency,
            Kind::Transactional | Kind::Batch(_) => 4 * self.latency,
        }
    }

    /// The most slots that the consumer may use. If there are several routes, each may use half.
    pub(super) fn limit(&self, consumer: &Consumer) -> usize {
        let routes = self.consumers.iter().filter(|one| one.kind == Kind::Route);
        match consumer.kind {
            Kind::Route => self.slots.div_ceil(routes.count().min(2)),
            _ => self.slots.min(consumer.concurrency.unwrap_or(usize::MAX)),
        }
    }

    pub(super) fn report(&self, seed: u64, violations: &[String]) -> Option<String> {
        (!violations.is_empty())
            .then(|| format!("seed {seed}: {}\n{self:?}", violations.join("; ")))
    }

    fn consumers_of(&self, stream: usize) -> impl Iterator<Item = (usize, &Consumer)> {
        let all = self.consumers.iter().enumerate();
        all.filter(move |(_, one)| one.stream == stream)
    }

    /// Generates 20 to 200 s of traffic. The deliveries are sorted by publishing order, then by
    /// consumer.
    pub(super) fn traffic(&self, rng: &mut Rng) -> Vec<Delivery> {
        self.traffic_for(self.seconds(), rng)
    }

    pub(super) fn seconds(&self) -> f64 {
        let rate = |one: &Consumer| self.streams[one.stream].per_second;
        let seconds = MAX_DELIVERIES / self.consumers.iter().map(rate).sum::<f64>();
        seconds.clamp(20.0, 200.0)
    }

    pub(super) fn traffic_for(&self, seconds: f64, rng: &mut Rng) -> Vec<Delivery> {
        let mut events = Vec::new();
        for (index, stream) in self.streams.iter().enumerate() {
            let count = (stream.per_second.min(MAX_RATE) * seconds) as usize;
            let (bursts, phase) = (count.div_ceil(stream.burst), rng.f64());
            for burst in 0..bursts {
                let part = match stream.is_regular {
                    true => (burst as f64 + phase) / bursts as f64,
                    false => rng.f64(),
                };
                let size = stream.burst.min(count - burst * stream.burst);
                events.extend(vec![(ms((part * seconds * 1e3) as u64), index); size]);
            }
        }
        events.sort_unstable();
        let mut deliveries = Vec::new();
        for (event, (published, stream)) in events.into_iter().enumerate() {
            let key = self.streams[stream].keys.map(|keys| rng.u32(..keys));
            deliveries.extend(self.consumers_of(stream).map(|(consumer, one)| Delivery {
                event,
                consumer,
                key,
                published,
                call: one.call.mul_f64(1.0 + one.spread * (2.0 * rng.f64() - 1.0)),
                fails_once: rng.f64() < one.failing,
            }));
        }
        deliveries
    }
}

impl Stream {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        Self {
            per_second: 30_f64.powf(rng.f64()),
            burst: pick(rng, [1, 1, 1, 5, 20]),
            is_regular: rng.bool(),
            keys: pick(rng, [None, None, Some(u32::MAX), Some(100), Some(10)]),
        }
    }
}

impl Consumer {
    fn draw(rng: &mut Rng, streams: usize, longest_millis: f64) -> Self {
        Self {
            stream: rng.usize(..streams),
            kind: match rng.u8(..10) {
                0..5 => Kind::Plain,
                5..8 => Kind::Transactional,
                8 => Kind::Batch(pick(rng, [2, 5, 20])),
                _ => Kind::Route,
            },
            call: ms(longest_millis.powf(rng.f64().sqrt()) as u64),
            concurrency: (rng.u8(..8) == 0).then(|| rng.usize(1..=4)),
            spread: pick(rng, [0.0, 0.3, 0.9]),
            failing: pick(rng, [0.0, 0.0, 0.02]),
        }
    }

    pub(super) fn batch(&self) -> usize {
        if let Kind::Batch(size) = self.kind {
            size
        } else {
            1
        }
    }

    /// The index of this consumer's slot pool: 0 for handlers, 1 for routes.
    pub(super) fn pool(&self) -> usize {
        usize::from(self.kind == Kind::Route)
    }
}

pub(super) fn pick<T: Copy, const N: usize>(rng: &mut Rng, choices: [T; N]) -> T {
    choices[rng.usize(..N)]
}
