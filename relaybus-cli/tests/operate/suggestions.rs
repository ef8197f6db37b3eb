//! The commands that the CLI suggests select the same store as the command that printed them.

use crate::incident_drill::Evening;

#[test]
fn a_suggested_command_uses_the_same_store_as_the_original_command() {
    let evening = Evening::on_sqlite();
    let sh = |line: &str| evening.sh(0, &format!("export RELAYBUS_STORE=other.db; {line}"));
    let text = sh("relaybus dead billing.invoice --store 'sqlite://orders.db?mode=rwc'");
    let suggested = text.lines().find(|line| line.contains(" dead requeue "));
    let plan = sh(&format!("{} --dry-run", suggested.unwrap()));
    assert!(plan.contains("billing.invoice"), "{plan}");

    assert!(!evening.sh(1, "relaybus status").contains("--store"));
    let error = evening.sh(2, "relaybus status --table-prefix outbox_");
    assert!(
        error.contains("`relaybus --table-prefix outbox_ setup`"),
        "{error}"
    );
}

#[test]
fn a_suggested_command_contains_no_password() {
    let evening = Evening::on_sqlite();
    // These are names of missing files, so the CLI suggests `setup` without needing a server.
    for address in ["ops:swordfish@shop", "password=swordfish"] {
        let error = evening.sh(2, &format!("relaybus status --store sqlite://{address}"));
        let suggested = error.rsplit('`').nth(1).unwrap();
        assert!(!suggested.contains("swordfish"), "{error}");
        let rejected = evening.sh(0, &format!("! ({suggested})"));
        assert!(rejected.contains("STORE_URL"), "{rejected}");
        evening.sh(
            0,
            &format!("STORE_URL=new.db; {suggested} && test -f new.db"),
        );
    }
}
