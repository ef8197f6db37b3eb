//! Source and id together identify an event.

use relaybus::event::EventId;
use relaybus::store::AppendOutcome::{Known, Stored};
use relaybus::store::{AppendBatch, Appended, EventStore, HandleOf, StoreTransaction};
use relaybus::{Error, Result};

use super::StoreFactory;
use super::kit::{Rig, at, begin, event};

/// An id from another source is reported for every such event of a batch, and the transaction stays usable.
pub async fn an_id_of_another_source_needs_its_alias<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let store = rig.store();

    store
        .parts()
        .outbox
        .append_alone(&from(&[("north", "1"), ("north", "2")], &["h"]))
        .await
        .unwrap();
    assert_eq!(
        taken(
            store
                .parts()
                .outbox
                .append_alone(&from(&[("south", "1")], &["h"]))
                .await
        ),
        [0]
    );
    let mixed = [
        ("south", "1"),
        ("east", "3"),
        ("north", "2"),
        ("south", "2"),
        ("west", "3"),
    ];
    let mut transaction = begin(&**store).await;
    let answer = store
        .append(transaction.handle(), &from(&mixed, &["h", "i"]))
        .await;
    assert_eq!(taken(answer), [0, 3, 4]);
    let rest = store
        .append(transaction.handle(), &from(&mixed[1..3], &["h", "i"]))
        .await;
    assert_eq!(
        rest.unwrap().outcomes,
        [Stored { deliveries: 2 }, Known { added: 1 }]
    );
    transaction.commit().await.unwrap();
    for added in [1, 0] {
        let again = store
            .parts()
            .outbox
            .append_alone(&from(&[("north", "1")], &["h", "i"]))
            .await;
        assert_eq!(again.unwrap().outcomes, [Known { added }]);
    }
    assert_eq!(rig.statistics(at(0)).await.pending, 6);
    rig.close().await;
}

/// Retention may have deleted the event that had the id, while the one under the alias is still stored.
pub async fn a_stored_alias_is_found_when_the_id_is_free<F: StoreFactory>(f: &F) {
    let rig = Rig::open(f).await;
    let store = rig.store();

    rig.append([event("1@south")], at(0)).await;
    let mut keyed = from(&[("south", "1")], &["h"]);
    assert_eq!(taken(store.parts().outbox.append_alone(&keyed).await), [0]);
    keyed.events[0].envelope.key = event("1").key("k").envelope.key;
    assert_eq!(taken(store.parts().outbox.append_alone(&keyed).await), [0]);
    let batch = from(&[("south", "0"), ("south", "1")], &["h"]);
    assert_eq!(taken(store.parts().outbox.append_alone(&batch).await), [1]);
    assert_eq!(rig.statistics(at(0)).await.pending, 1);
    rig.close().await;
}

/// A batch of events with these sources and ids, each with the alias `<id>@<source>`.
fn from(events: &[(&str, &str)], handlers: &[&str]) -> AppendBatch {
    let events = events.iter().map(|(source, id)| {
        let mut event = event(id).to(handlers).build(at(0));
        event.envelope.source = (*source).into();
        event.alias = Some(EventId::new(format!("{id}@{source}")).unwrap());
        event
    });
    AppendBatch::new(events.collect(), at(0))
}

fn taken(answer: Result<Appended>) -> Vec<usize> {
    match answer {
        Err(Error::EventIdTaken { events, .. }) => events,
        other => panic!("the batch was not rejected for its ids: {other:?}"),
    }
}
