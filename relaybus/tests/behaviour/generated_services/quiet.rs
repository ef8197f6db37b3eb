//! Generates *quiet* handlers, which are idle or almost idle, and the settings under which they cost the most: few slots, a
//! short poll and a slow store. Each quiet handler has its own event type, so a worker must ask for its deliveries separately.

use std::iter::zip;
use std::time::Duration;

use fastrand::Rng;

use super::service::{Consumer, Delivery, Kind, Service, Stream, pick};
use super::throughput::Throughput;
use crate::kit::{ms, secs};

pub(super) const MAX_QUIET: usize = 30;

impl Service {
    /// Draws the slots, the poll interval and the store's latency again, from wider ranges.
    pub(super) fn widen(&mut self, rng: &mut Rng) {
        self.slots = pick(rng, [1, 2, self.slots, self.slots]);
        self.poll = ms(pick(rng, [50, 100, 250, 500, 1_000]));
        self.latency = ms(rng.u64(..=40));
    }

    pub(super) fn draw_quiet(&mut self, rng: &mut Rng) {
        let (count, idle) = (rng.usize(..=MAX_QUIET), pick(rng, [0.0, 0.0, 0.5, 1.0]));
        self.add_quiet(count, idle, rng);
    }

    /// About the fraction `idle` of the new handlers gets no event. The others get one every 8 to 10 s, and take 10 to 20 ms.
    fn add_quiet(&mut self, count: usize, idle: f64, rng: &mut Rng) {
        for _ in 0..count {
            let per_second = f64::from(rng.f64() >= idle) / (8.0 + 2.0 * rng.f64());
            self.add_handler(ms(rng.u64(10..=20)), per_second, None);
            self.quiet += 1;
        }
    }

    /// Adds a plain handler with its own event type, whose events come at equal intervals.
    pub(super) fn add_handler(&mut self, call: Duration, per_second: f64, keys: Option<u32>) {
        self.consumers.push(Consumer {
            stream: self.streams.len(),
            kind: Kind::Plain,
            concurrency: None,
            call,
            spread: 0.0,
            failing: 0.0,
        });
        self.streams.push(Stream {
            per_second,
            burst: 1,
            is_regular: true,
            keys,
        });
    }
}

#[test]
fn five_backlogs_on_five_slots_make_few_claims_beside_quiet_handlers() {
    let (mut service, mut rng) = (empty(5, secs(1), ms(8)), Rng::with_seed(1));
    for _ in 0..5 {
        service.add_handler(secs(2), 1.0, None);
    }
    service.add_quiet(20, 0.0, &mut rng);
    let traffic = with_backlogs(&mut service, 5, 90.0, &mut rng);
    assert_close_to(&Throughput::of(&service, &traffic, secs(90)), 219, 1.27);
}

#[test]
fn two_handlers_on_two_slots_keep_up_beside_quiet_handlers() {
    let (mut service, mut rng) = (empty(2, ms(100), ms(20)), Rng::with_seed(1));
    for _ in 0..2 {
        service.add_handler(ms(400), 1.7, None);
    }
    service.add_quiet(22, 0.0, &mut rng);
    let traffic = service.traffic_for(90.0, &mut rng);
    assert_close_to(&Throughput::of(&service, &traffic, secs(90)), 304, 2.69);
}

/// A turn among all handlers would take 20 s. In virtual time, a run ends every 2.5 s on average.
#[test]
fn a_quick_handler_with_steady_work_is_not_treated_as_quiet_in_a_crowd() {
    let (mut service, mut rng) = (empty(4, secs(1), ms(5)), Rng::with_seed(0));
    for _ in 0..12 {
        service.add_handler(secs(10), 0.07, None);
    }
    service.add_handler(ms(5), 1.0, None);
    let traffic = with_backlogs(&mut service, 12, 300.0, &mut rng);
    let run = Throughput::of(&service, &traffic, secs(300));
    let quick = zip(&traffic, &run.calls).filter(|(one, _)| one.consumer == 12);
    let prompt = quick.filter(|(one, calls)| {
        calls
            .iter()
            .any(|call| call.start < one.published + secs(5))
    });
    assert!(prompt.count() > 200);
}

/// Generates traffic in which the first `count` handlers get all their events at once, and have calls of varying length.
fn with_backlogs(
    service: &mut Service,
    count: usize,
    seconds: f64,
    rng: &mut Rng,
) -> Vec<Delivery> {
    for one in &mut service.consumers[..count] {
        one.spread = 0.3;
    }
    let mut traffic = service.traffic_for(seconds, rng);
    for one in traffic.iter_mut().filter(|one| one.consumer < count) {
        one.published = Duration::ZERO;
    }
    traffic
}

fn empty(slots: usize, poll: Duration, latency: Duration) -> Service {
    Service {
        slots,
        run_length: 20,
        poll,
        latency,
        wakes_by_name: false,
        load: 1.0,
        streams: Vec::new(),
        consumers: Vec::new(),
        quiet: 0,
    }
}

/// Compares a run with the results of release 0.9.0, which did not share the last slot by time.
fn assert_close_to(run: &Throughput, calls: usize, claims_per_call: f64) {
    let result = format!(
        "{} calls, {:.2} claims per call",
        run.completed,
        run.claims_per_call()
    );
    println!("{result}");
    assert!(run.completed * 10 >= calls * 9, "{result}");
    assert!(run.claims_per_call() <= 1.5 * claims_per_call, "{result}");
    assert_eq!(run.violations(), [""; 0]);
}
