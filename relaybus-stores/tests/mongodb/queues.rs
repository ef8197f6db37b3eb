//! What a claim from one tenant's queue reads.

use relaybus::store::EventStore;

use crate::kit::{Place, profiled, url};
use crate::tenants::{BACKLOG, claim_small, fill, worker};

#[tokio::test]
async fn claiming_for_one_tenant_does_not_read_the_backlog_of_another_tenant() {
    let place = Place::new();
    let store = place
        .options()
        .scheduling(true)
        .connect(url())
        .await
        .unwrap();
    store.setup().await.unwrap();
    fill(&store).await;
    let mut worker = worker(store.clone()).await;
    let ((), examined) = profiled(store.db(), claim_small(&mut worker)).await;
    assert!((100..BACKLOG / 4).contains(&examined), "{examined}");
}
