//! Retention records in the CLI.

use relaybus::RelayBus;
use relaybus::bus::RetentionOptions;
use relaybus_stores::SqliteStore;

use crate::incident_drill::Evening;

#[test]
fn status_lists_a_retention_record_until_it_is_cleared() {
    let evening = Evening::on_sqlite();
    let cli =
        |code, command: &str| evening.sh(code, &format!("relaybus {command} --store kept.db"));
    evening.runtime.block_on(async {
        let path = evening.folder.path().join("kept.db");
        let builder = RelayBus::builder(SqliteStore::open(path).await.unwrap()).source("shop");
        let retention = RetentionOptions::default().completed("30d");
        let bus = builder.retention(retention).build().unwrap();
        bus.start().await.unwrap();
        bus.stop().await.unwrap();
    });
    let status = cli(0, "status");
    assert!(
        status.contains("completed=30d applies, recorded by shop"),
        "{status}"
    );
    cli(2, "clear-retention completed=31d --yes");
    let cleared = cli(0, "clear-retention completed=30d --yes");
    assert!(cleared.contains("The record is cleared"), "{cleared}");
    assert!(!cli(0, "status").contains("RETENTION"));
}
