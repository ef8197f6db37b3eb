//! Checks the event schemas against their committed snapshot. `cargo relaybus catalog update` rewrites the snapshot.

relaybus_testing::catalog_snapshots! {
    strict,
    contracts::OrderEvents => "schemas/orders.json",
}
