//! Catalog snapshots in format 1, which release 0.1.0 wrote, can still be compared.

#[path = "../../programs/catalog.rs"]
mod original;

use relaybus::catalog::schema::CatalogSnapshot;

use crate::read;

mod reduced {
    use super::original::OrderPlaced;

    #[relaybus::catalog(schema)]
    pub(super) enum Orders {
        OrderPlaced(OrderPlaced),
    }
}

fn committed() -> CatalogSnapshot {
    CatalogSnapshot::parse(&read("0.1.0", "catalog.json")).unwrap()
}

#[test]
fn a_snapshot_of_0_1_0_matches_the_unchanged_catalog() {
    let comparison = committed().compare(&CatalogSnapshot::of::<original::Orders>());
    assert!(comparison.changes.is_empty(), "{comparison}");
}

#[test]
fn a_snapshot_of_0_1_0_detects_a_removed_event() {
    let comparison = committed().compare(&CatalogSnapshot::of::<reduced::Orders>());
    let names_the_event = comparison.to_string().contains("order.cancelled.v1");
    assert!(comparison.is_breaking() && names_the_event, "{comparison}");
}
