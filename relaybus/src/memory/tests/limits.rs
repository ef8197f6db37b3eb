//! Edge cases that a test can reach only by editing the store's internal state.

use super::*;
use crate::store::{PurgeRequest, Purged};

#[test]
fn the_attempt_counter_saturates() {
    let store = MemoryStore::new();
    publish(&store, vec![event("a", None, &["h"], 0)]);
    let mut worker = Worker::new(&store, 0);
    store.shared.lock().events.get_mut(&1).unwrap().deliveries[0].attempts = u32::MAX;
    let claimed = worker.claim("h", 1, 1, 1).remove(0).deliveries.remove(0);
    worker.settle(&claimed, failed(1), &[], 1);
    assert_eq!(
        worker.claim("h", 1, 1, 1)[0].deliveries[0].attempts,
        u32::MAX
    );
}

#[test]
fn the_purge_cursor_wraps_around_so_that_no_event_is_skipped() {
    let store: MemoryStore = MemoryStore::new();
    publish(
        &store,
        ["a", "b", "c"].map(|id| event(id, None, &[], 0)).into(),
    );
    let purge = || -> Purged {
        done(store.parts().retention.purge(&PurgeRequest {
            completed_before: Some(at(9)),
            ..PurgeRequest::new(2)
        }))
        .unwrap()
    };
    assert_eq!(purge().events, 2);
    assert_eq!(store.shared.lock().purge_from, 3);
    store.shared.lock().purge_from = 4;
    assert_eq!(
        purge().events + purge().events,
        1,
        "an event before the cursor is not passed over"
    );
}
