//! Checks that sharing slots between handlers leaves few slots idle while deliveries are waiting.

use std::collections::HashMap;
use std::time::Duration;

use super::service::{Delivery, Service};
use super::worker::Call;
use crate::kit::ms;

/// The resolution of the check. A worker may also wait this long to refill several slots together.
const TICK: Duration = ms(10);
/// The allowance for slots that are idle while the dispatcher polls handlers without due deliveries.
const SEARCHING: f64 = 0.05;

/// Returns an error message if too many slots are idle. The limit is 20% of the slots, but at least
/// one. It applies to the average over ten poll intervals, and to any spike that lasts three.
/// Shorter spikes are normal after a burst.
pub(super) fn violation(
    service: &Service,
    traffic: &[Delivery],
    calls: &[Vec<Call>],
    pool: usize,
) -> Option<String> {
    let idle = idle_slots(service, traffic, calls, pool);
    let (allowed, poll) = ((service.slots as f64 / 5.0).max(1.0), tick(service.poll));
    let mean = |window: &[usize]| window.iter().sum::<usize>() as f64 / window.len() as f64;
    let lasts =
        |(_, window): &(usize, &[usize])| window.iter().all(|&slots| slots as f64 > allowed);
    let short = idle.windows(3 * poll).enumerate().filter(lasts);
    let long = idle.windows(10 * poll).enumerate().step_by(poll);
    let (at, window) = short
        .chain(long)
        .find(|(_, window)| mean(window) > allowed + SEARCHING)?;
    let time = TICK * at as u32..TICK * (at + window.len()) as u32;
    Some(format!(
        "{:.2} slots of pool {pool} were idle during {time:?}",
        mean(window)
    ))
}

/// The idle slots in each tick, or zero if no runnable delivery has waited for two polls.
fn idle_slots(
    service: &Service,
    traffic: &[Delivery],
    calls: &[Vec<Call>],
    pool: usize,
) -> Vec<usize> {
    let end = calls.iter().flatten().map(|call| call.end).max();
    let ticks = tick(end.unwrap_or_default() + service.poll + 4 * service.latency);
    let (mut busy, mut is_overdue) = (vec![0; ticks], vec![false; ticks]);
    let consumers = service.consumers.iter().enumerate();
    for (index, consumer) in consumers.filter(|(_, one)| one.pool() == pool) {
        let own = traffic
            .iter()
            .zip(calls)
            .filter(|(one, _)| one.consumer == index);
        let mut held = vec![0; ticks];
        for call in own.clone().flat_map(|(_, calls)| calls) {
            for at in tick(call.start)..=tick(call.end + service.overhead(consumer) + TICK) {
                held[at] += 1;
                busy[at] += 1;
            }
        }
        // While a batch runs, do not count the handler's other deliveries as waiting for a slot:
        // they may belong to that batch.
        let limit = if consumer.batch() > 1 {
            1
        } else {
            service.limit(consumer)
        };
        let (mut key_ends, mut overdue_until) = (HashMap::new(), vec![0; ticks]);
        for (one, calls) in own {
            let previous = one
                .key
                .and_then(|key| key_ends.insert(key, calls[calls.len() - 1].end));
            let runnable = one.published.max(previous.unwrap_or_default());
            if let Some(until) = overdue_until.get_mut(tick(runnable + 2 * service.poll)) {
                *until = tick(calls[0].start).max(*until);
            }
        }
        let mut until = 0;
        for at in 0..ticks {
            until = until.max(overdue_until[at]);
            is_overdue[at] |= at < until && held[at] < limit;
        }
    }
    let idle = |at: usize| service.slots.saturating_sub(busy[at]) * usize::from(is_overdue[at]);
    (0..ticks).map(idle).collect()
}

fn tick(time: Duration) -> usize {
    time.div_duration_f64(TICK) as usize
}
