//! Generates a *crowd*: backlogs, often more than there are slots, beside *light* handlers, which need at most half of an
//! equal share of the slots.

use std::iter::zip;
use std::time::Duration;

use fastrand::Rng;

use super::service::{Consumer, Delivery, Kind, Service, Stream, pick};
use super::worker::Call;
use crate::kit::{ms, secs};

/// The backlogs share this many streams. Each light handler has its own.
const BACKLOG_STREAMS: usize = 2;
/// A crowd runs for this many rounds.
const ROUNDS: u32 = 32;
/// These limit a seed's CPU time: the events of a light handler, and the calls in a run.
const MAX_LIGHT_EVENTS: f64 = 1_500.0;
const RUN_LENGTH: usize = 3;

pub(super) struct Crowd {
    pub(super) service: Service,
    pub(super) traffic: Vec<Delivery>,
    /// The time in which every handler could make the longest run.
    round: Duration,
}

impl Crowd {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let slots = [1, 2, 3, rng.usize(4..10), 10, 10, rng.usize(11..=50)];
        let slots = pick(rng, slots);
        let service = Self::service(slots, [200, 1_000, 3_000, 10_000, 30_000, 60_000], rng);
        Self::with_traffic(service, rng)
    }

    /// Generates a crowd from the wider ranges, with quiet handlers. Shorter calls limit the number of polls and quiet events.
    pub(super) fn draw_wide(rng: &mut Rng) -> Self {
        let slots = [1, 2, rng.usize(3..10), 10];
        let slots = pick(rng, slots);
        let mut service = Self::service(slots, [200, 400, 1_000, 2_000], rng);
        service.widen(rng);
        service.slots = slots;
        service.draw_quiet(rng);
        Self::with_traffic(service, rng)
    }

    fn service<const N: usize>(slots: usize, longest_millis: [u64; N], rng: &mut Rng) -> Service {
        let backlogs = [rng.usize(1..=slots), slots, slots + rng.usize(1..=8)];
        let backlogs = pick(rng, backlogs);
        let longest = pick(rng, longest_millis);
        let streams = BACKLOG_STREAMS + rng.usize(1..=3);
        let mut consumers = Vec::new();
        for index in 0..backlogs {
            let stream = index % BACKLOG_STREAMS;
            let call = longest / (1 + stream as u64 * rng.u64(1..4));
            consumers.push(consumer(rng, stream, call));
        }
        for stream in BACKLOG_STREAMS..streams {
            let call = 10.0 * (longest.min(15_000) as f64 * 0.4).powf(rng.f64());
            consumers.push(consumer(rng, stream, call as u64));
        }
        Service {
            slots,
            run_length: RUN_LENGTH,
            poll: secs(1),
            latency: ms(rng.u64(..=5)),
            wakes_by_name: rng.bool(),
            load: pick(rng, [0.2, 0.5, 0.5]),
            streams: (0..streams).map(|_| Stream::draw(rng)).collect(),
            consumers,
            quiet: 0,
        }
    }

    fn with_traffic(mut service: Service, rng: &mut Rng) -> Self {
        let busy = service.consumers.len() - service.quiet;
        let share = service.slots as f64 / busy as f64;
        let run = |one: &Consumer| match service.streams[one.stream].keys {
            Some(..=100) => one.call * RUN_LENGTH.max(one.batch()) as u32,
            _ => one.call * one.batch() as u32,
        };
        let longest = service.consumers.iter().map(run).max().unwrap();
        let round = longest.div_f64(share.min(1.0)).max(service.poll);
        let seconds = (round * ROUNDS).as_secs_f64();
        for one in &service.consumers[..busy] {
            let occupies = (one.call + service.overhead(one) + ms(10)).as_secs_f64();
            let stream = &mut service.streams[one.stream];
            let share = share.min(stream.keys.map_or(share, f64::from));
            stream.burst = 1;
            stream.per_second = match is_backlog(one) {
                true => 2.0 * share / occupies,
                false => (service.load * share / occupies).min(MAX_LIGHT_EVENTS / seconds),
            };
        }
        let mut traffic = service.traffic_for(seconds, rng);
        for one in &mut traffic {
            if is_backlog(&service.consumers[one.consumer]) {
                one.published = Duration::ZERO;
            }
        }
        Self {
            service,
            traffic,
            round,
        }
    }

    pub(super) fn duration(&self) -> Duration {
        self.round * ROUNDS
    }

    /// In the last quarter of the time, each light handler must come within two rounds of its newest event. No backlog
    /// may wait for a quarter of the time between two calls.
    pub(super) fn violations(&self, calls: &[Vec<Call>]) -> Vec<String> {
        let (end, mut violations) = (self.duration(), Vec::new());
        for (index, consumer) in self.service.consumers.iter().enumerate() {
            let own = zip(&self.traffic, calls).filter(|(one, _)| one.consumer == index);
            let waits =
                Vec::from_iter(own.map(|(one, calls)| {
                    one.published..calls.first().map_or(end, |call| call.start)
                }));
            let (wait, bound) = if is_backlog(consumer) {
                let mut starts = Vec::from_iter(waits.iter().map(|wait| wait.end));
                starts.push(Duration::ZERO);
                starts.sort_unstable();
                (starts.windows(2).map(|two| two[1] - two[0]).max(), end / 4)
            } else {
                let lag = |now: Duration| {
                    let oldest = waits.iter().find(|wait| wait.contains(&now));
                    oldest.map_or(Duration::ZERO, |wait| now - wait.start)
                };
                let times = (300..400).map(|part| end * part / 400);
                (times.map(lag).min(), 2 * self.round)
            };
            if let Some(wait) = wait.filter(|&wait| wait > bound) {
                violations.push(format!(
                    "{consumer:?} waited {wait:?}, and may wait {bound:?}"
                ));
            }
        }
        violations
    }
}

fn is_backlog(consumer: &Consumer) -> bool {
    consumer.stream < BACKLOG_STREAMS
}

fn consumer(rng: &mut Rng, stream: usize, millis: u64) -> Consumer {
    Consumer {
        stream,
        kind: pick(
            rng,
            [
                Kind::Plain,
                Kind::Plain,
                Kind::Transactional,
                Kind::Batch(2),
            ],
        ),
        concurrency: None,
        call: ms(millis),
        spread: pick(rng, [0.0, 0.3]),
        failing: 0.0,
    }
}
