//! The reference scheduler: whenever a slot is free, it starts the oldest runnable delivery.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use super::service::{Delivery, RETRY_DELAY, Service};

/// An occupied slot, with the key of each of its deliveries. Only a batch has several.
struct Slot {
    consumer: usize,
    keys: Vec<Option<u32>>,
    start: Duration,
    end: Duration,
}

/// Returns each delivery's first start time on a worker with `slots` slots. The consumer `last` has the
/// lowest priority.
pub(super) fn starts(
    service: &Service,
    traffic: &[Delivery],
    slots: usize,
    last: Option<usize>,
) -> Vec<Duration> {
    let mut starts = vec![Duration::MAX; traffic.len()];
    let mut due = Vec::from_iter(traffic.iter().map(|one| one.published));
    let mut times = BTreeSet::from_iter(due.clone());
    let mut waiting = BTreeSet::from_iter(0..traffic.len());
    let mut pools: [Vec<Slot>; 2] = Default::default();
    while let Some(now) = times.pop_first() {
        pools
            .iter_mut()
            .for_each(|pool| pool.retain(|slot| slot.end > now));
        let mut blocked = HashSet::new();
        for slot in pools.iter().flatten() {
            blocked.extend(slot.keys.iter().map(|key| (slot.consumer, *key)));
        }
        let published = traffic.partition_point(|one| one.published <= now);
        let mut order = Vec::from_iter(waiting.range(..published).copied());
        order.sort_by_key(|&index| Some(traffic[index].consumer) == last);
        for index in order {
            let Delivery {
                consumer,
                key,
                call,
                fails_once,
                ..
            } = traffic[index];
            if (key.is_some() && !blocked.insert((consumer, key))) || due[index] > now {
                continue;
            }
            let spec = &service.consumers[consumer];
            let pool = &mut pools[spec.pool()];
            let is_open = |slot: &Slot| {
                (slot.consumer, slot.start) == (consumer, now) && slot.keys.len() < spec.batch()
            };
            let own = pool.iter().filter(|slot| slot.consumer == consumer);
            if pool.len() < slots && own.count() < service.limit(spec) && !pool.iter().any(is_open)
            {
                let (keys, start, end) = (Vec::new(), now, now + service.overhead(spec));
                pool.push(Slot {
                    consumer,
                    keys,
                    start,
                    end,
                });
            }
            let Some(slot) = pool.iter_mut().find(|slot| is_open(slot)) else {
                continue;
            };
            if fails_once && starts[index] == Duration::MAX {
                due[index] = slot.end + call + RETRY_DELAY;
                times.insert(due[index]);
            } else {
                waiting.remove(&index);
            }
            starts[index] = starts[index].min(slot.end - service.overhead(spec));
            slot.keys.push(key);
            slot.end += call;
            times.insert(slot.end);
        }
    }
    starts
}
