//! Runs generated services under virtual time, and checks what the rustdoc of `DispatcherOptions::concurrency` promises
//! about sharing slots.
//!
//! The tests compare each service with an ideal worker, which starts the oldest delivery whenever a slot is free:
//!
//! | Property | Exception |
//! | --- | --- |
//! | With at least ten slots and up to 75% load, each handler's p95 wait is at most twice the ideal worker's plus two polls. | When a burst needs every slot, the other handlers' later events overtake it, because they must not wait for it. The burst then gets only the slots that their traffic leaves, out of at least four fifths of all slots. |
//! | While work has waited for two polls, at most a fifth of the slots are idle, or one slot if that is more. | After another handler's burst, more slots can stay free for up to three polls, so that long calls do not block its next burst. The bound holds on average over ten polls. A batch uses one slot, however many are idle. |
//! | Once the runs that held every slot have ended, a quick handler beside any backlog starts within two polls. | A slow handler that holds no slot may take the last one. The quick handler then waits for the next run to end. The tests allow that for fewer than one event in ten. |
//! | Beside any backlogs, a handler that needs at most half of an equal share of the slots does not fall ever further behind, and the backlogs keep advancing. | It can wait for runs to end. |
//! | Beside [quiet] handlers, a worker completes at least half of the ideal worker's calls. | |
//! | It makes at most 2.5 claims per call, apart from its polls. | |
//!
//! The first three properties need a poll interval of at least ten store calls.
//!
//! `RELAYBUS_SERVICE_SEEDS=500` runs more seeds, and `RELAYBUS_SERVICE_SEED=7` runs one.

mod crowd;
mod oracle;
mod price;
mod quiet;
mod service;
mod throughput;
mod worker;

use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;

use self::crowd::Crowd;
use self::service::{Delivery, Service};
use self::throughput::Throughput;
use self::worker::Call;

const SEEDS: u64 = 6;

#[test]
fn a_service_with_enough_slots_keeps_up_with_its_traffic_and_few_slots_stay_idle() {
    let (mut failures, mut fitting, mut overtaken) = (Vec::new(), 0, Vec::new());
    for (seed, is_wide) in seeds().flat_map(|seed| [(seed, false), (seed, true)]) {
        let mut rng = Rng::with_seed(seed);
        let service = match is_wide {
            true => Service::draw_wide(&mut rng),
            false => Service::draw(&mut rng),
        };
        if service.latency * 10 > service.poll {
            continue;
        }
        let run = Run::of(service, &mut rng);
        let mut violations = run.price();
        if run.service.slots >= 10 && run.service.load <= 0.75 {
            let late = run.late_consumers();
            fitting += 1;
            overtaken.extend(late.first().map(|_| seed));
            violations.extend(late.into_iter().filter_map(|one| run.unexplained_wait(one)));
        }
        failures.extend(run.service.report(seed, &violations));
    }
    let summary = format!(
        "{} of {fitting} services needed the exception: {overtaken:?}",
        overtaken.len()
    );
    println!("{summary}");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(overtaken.len() <= 1 + fitting / 10, "{summary}");
}

#[test]
fn a_lightly_loaded_handler_starts_within_two_polls_in_an_overloaded_service() {
    let mut failures = Vec::new();
    for seed in seeds().step_by(4) {
        let mut rng = Rng::with_seed(seed);
        let run = Run::of(Service::draw_with_bystander(&mut rng), &mut rng);
        let mut violations = run.price();
        violations.extend(run.late_bystander());
        failures.extend(run.service.report(seed, &violations));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn light_handlers_keep_up_and_backlogs_advance_in_a_crowd() {
    let mut failures = Vec::new();
    // Seed 3 has runs of minutes, and seed 185 has quick backlogs.
    for seed in seeds().step_by(3).chain([185]) {
        let crowd = Crowd::draw(&mut Rng::with_seed(seed));
        let (calls, claims) = worker::run(&crowd.service, &crowd.traffic, Some(crowd.duration()));
        let (slots, handlers) = (crowd.service.slots, crowd.service.consumers.len());
        let name = format!("seed {seed}, {slots} slots, {handlers} handlers");
        println!("{name}: {claims} claims for {} calls", calls.concat().len());
        failures.extend(
            crowd
                .violations(&calls)
                .iter()
                .map(|one| format!("{name}: {one}")),
        );
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn quiet_handlers_cost_a_service_few_calls_and_few_claims() {
    let mut failures = Vec::new();
    // In seed 24, store calls last almost as long as the poll interval.
    for seed in seeds().chain([24]) {
        let mut rng = Rng::with_seed(seed);
        let service = Service::draw_wide(&mut rng);
        let end = Duration::from_secs_f64(service.seconds());
        let violations = Throughput::of(&service, &service.traffic(&mut rng), end).violations();
        failures.extend(service.report(seed, &violations));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn quiet_handlers_keep_up_in_a_crowd_and_cost_it_few_calls_and_few_claims() {
    let mut failures = Vec::new();
    // Seed 100 has one slot and 26 quiet handlers.
    for seed in seeds().step_by(3).chain([100]) {
        let crowd = Crowd::draw_wide(&mut Rng::with_seed(seed));
        let run = Throughput::of(&crowd.service, &crowd.traffic, crowd.duration());
        let violations = [run.violations(), crowd.violations(&run.calls)].concat();
        failures.extend(crowd.service.report(seed, &violations));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn seeds() -> Range<u64> {
    let number = |name: &str| Some(std::env::var(name).ok()?.parse::<u64>().expect(name));
    let all = 0..number("RELAYBUS_SERVICE_SEEDS").unwrap_or(SEEDS);
    number("RELAYBUS_SERVICE_SEED").map_or(all, |seed| seed..seed + 1)
}

/// What a bus did with a service's traffic. The vectors have one entry per delivery.
struct Run {
    service: Service,
    traffic: Vec<Delivery>,
    calls: Vec<Vec<Call>>,
    starts: Vec<Duration>,
}

impl Run {
    fn of(service: Service, rng: &mut Rng) -> Self {
        let traffic = service.traffic(rng);
        let (calls, claims) = worker::run(&service, &traffic, None);
        println!(
            "{} slots at a load of {}: {claims} claims for {} deliveries",
            service.slots,
            service.load,
            traffic.len()
        );
        let starts = calls.iter().map(|calls| calls[0].start).collect();
        Self {
            service,
            traffic,
            calls,
            starts,
        }
    }

    fn price(&self) -> Vec<String> {
        let of = |pool: usize| price::violation(&self.service, &self.traffic, &self.calls, pool);
        (0..2).filter_map(of).collect()
    }

    /// The consumers whose p95 wait exceeds twice that of the reference scheduler (`oracle`), plus two poll
    /// intervals.
    fn late_consumers(&self) -> Vec<usize> {
        let oracle = oracle::starts(&self.service, &self.traffic, self.service.slots, None);
        let is_late = |&one: &usize| self.p95(&self.starts, one) > self.bound(&oracle, one);
        (0..self.service.consumers.len()).filter(is_late).collect()
    }

    /// Returns an error message if the consumer waited longer than slot sharing can justify. The
    /// bus reserves slots for other handlers during a burst. To allow for that, the reference
    /// scheduler here has only 80% of the slots and gives this consumer the lowest priority.
    fn unexplained_wait(&self, consumer: usize) -> Option<String> {
        let slots = self.service.slots - self.service.slots / 5;
        let oracle = oracle::starts(&self.service, &self.traffic, slots, Some(consumer));
        let (wait, bound) = (
            self.p95(&self.starts, consumer),
            self.bound(&oracle, consumer),
        );
        (wait > bound)
            .then(|| format!("consumer {consumer} waited {wait:?} at p95, and may wait {bound:?}"))
    }

    /// Returns an error message if at least 10% of the lightly loaded handler's events waited more
    /// than two poll intervals. A few late events are normal, because a slow handler can take the
    /// last free slot. The check starts at the handler's first call, because no slot is reserved
    /// for it until then.
    fn late_bystander(&self) -> Option<String> {
        let own = self.waits(&self.starts, self.service.consumers.len() - 1);
        let first_call = own.clone().map(|wait| wait.end).min().unwrap();
        let checked = own.filter(|wait| wait.start > first_call);
        let is_late = |wait: &Range<Duration>| wait.end - wait.start > 2 * self.service.poll;
        let (all, late) = (checked.clone().count(), checked.filter(is_late).count());
        (late * 10 >= all).then(|| format!("{late} of the bystander's {all} events were late"))
    }

    fn bound(&self, oracle: &[Duration], consumer: usize) -> Duration {
        2 * (self.p95(oracle, consumer) + self.service.poll)
    }

    fn p95(&self, starts: &[Duration], consumer: usize) -> Duration {
        let mut waits = Vec::from_iter(
            self.waits(starts, consumer)
                .map(|wait| wait.end - wait.start),
        );
        waits.sort_unstable();
        waits
            .get(waits.len() * 95 / 100)
            .copied()
            .unwrap_or_default()
    }

    fn waits(
        &self,
        starts: &[Duration],
        consumer: usize,
    ) -> impl Iterator<Item = Range<Duration>> + Clone {
        let own = self
            .traffic
            .iter()
            .zip(starts)
            .filter(move |(one, _)| one.consumer == consumer);
        own.map(|(one, start)| one.published..*start)
    }
}
