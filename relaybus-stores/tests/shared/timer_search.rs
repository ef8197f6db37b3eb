//! A timeline finds its key's timers without fetching the others.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use relaybus::event::OrderingKey;
use relaybus::store::timers::{SEARCHED, StoredTimer, TimerQuery};
use relaybus::store::{EventStore, Intercepted, Interceptor, Outbox};
use relaybus::{Event, Handler, RelayBus, Result};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("call.due.v1", key = customer)]
struct CallDue {
    customer: String,
}

struct Fetched(Arc<AtomicUsize>);

impl Interceptor for Fetched {
    const KEEPS_CLOCK: bool = true;

    async fn list_timers<'a>(
        &'a self,
        inner: &'a dyn Outbox,
        query: &'a TimerQuery,
    ) -> Result<Vec<StoredTimer>> {
        let page: Vec<StoredTimer> = inner.list_timers(query).await?;
        self.0.fetch_add(page.len(), SeqCst);
        Ok(page)
    }
}

/// `fill` adds this many timers of no key, with the given prefix in their names, that are all due in the year 2100.
pub(crate) async fn a_timeline_fetches_few_timers<S: EventStore>(
    store: S,
    fill: impl AsyncFn(&str, usize),
) {
    let (key, fetched) = ("$é\"\\'$1", Arc::new(AtomicUsize::new(0)));
    let bus = RelayBus::builder(Intercepted::new(store, Fetched(fetched.clone())))
        .durable_subscriptions(false)
        .handler(Handler::raw("h", [CallDue::TYPE], |_, _| async {}))
        .build()
        .unwrap();
    let longer: String = format!("{key}x");
    for (name, customer, delay) in [
        ("first", key, "1h"),
        ("other", &longer, "1h"),
        ("last", key, "40000d"),
    ] {
        let customer: String = customer.to_owned();
        let set = bus.publish_detached(CallDue { customer });
        set.delay(delay).timer(name).await.unwrap();
    }
    let (key, mut total) = (OrderingKey::new(key).unwrap(), 0);
    for (prefix, count) in [("a", SEARCHED / 5), ("b", SEARCHED * 9 / 5)] {
        fill(prefix, count).await;
        total += count;
        let (mut names, mut after) = (Vec::new(), None::<String>);
        loop {
            let page = bus.admin().timeline(&key, after.as_deref()).await.unwrap();
            names.extend(page.timers.into_iter().map(|timer| timer.name));
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        assert_eq!(names, ["first", "last"]);
        let fetched: usize = fetched.swap(0, SeqCst);
        assert!(fetched <= 3 + total / SEARCHED, "{fetched} of {total}");
    }
}
