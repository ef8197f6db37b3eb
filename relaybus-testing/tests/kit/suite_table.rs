//! Checks that the contract suite's table lists every case of every file exactly once.

use std::collections::BTreeSet;

const FILES: &[(&str, &str)] = &[
    ("admin", include_str!("../../src/store_suite/admin.rs")),
    ("append", include_str!("../../src/store_suite/append.rs")),
    ("claim", include_str!("../../src/store_suite/claim.rs")),
    (
        "complete_in",
        include_str!("../../src/store_suite/complete_in.rs"),
    ),
    ("dropped", include_str!("../../src/store_suite/dropped.rs")),
    (
        "fidelity",
        include_str!("../../src/store_suite/fidelity.rs"),
    ),
    ("history", include_str!("../../src/store_suite/history.rs")),
    (
        "identity",
        include_str!("../../src/store_suite/identity.rs"),
    ),
    (
        "subscriptions",
        include_str!("../../src/store_suite/subscriptions.rs"),
    ),
    ("inbox", include_str!("../../src/store_suite/inbox.rs")),
    (
        "instances",
        include_str!("../../src/store_suite/instances.rs"),
    ),
    ("lease", include_str!("../../src/store_suite/lease.rs")),
    (
        "operate",
        concat!(
            include_str!("../../src/store_suite/operate/again.rs"),
            include_str!("../../src/store_suite/operate/announcements.rs"),
            include_str!("../../src/store_suite/operate/changes.rs"),
            include_str!("../../src/store_suite/operate/erase.rs"),
            include_str!("../../src/store_suite/operate/queues.rs"),
            include_str!("../../src/store_suite/operate/explain.rs"),
            include_str!("../../src/store_suite/operate/hand_over.rs"),
            include_str!("../../src/store_suite/operate/lists.rs"),
            include_str!("../../src/store_suite/operate/parked.rs"),
            include_str!("../../src/store_suite/operate/pauses.rs"),
            include_str!("../../src/store_suite/operate/questions.rs"),
            include_str!("../../src/store_suite/operate/records.rs"),
            include_str!("../../src/store_suite/operate/retries.rs"),
        ),
    ),
    ("order", include_str!("../../src/store_suite/order.rs")),
    ("purge", include_str!("../../src/store_suite/purge.rs")),
    ("races", include_str!("../../src/store_suite/races.rs")),
    ("requeue", include_str!("../../src/store_suite/requeue.rs")),
    ("runs", include_str!("../../src/store_suite/runs.rs")),
    ("settle", include_str!("../../src/store_suite/settle.rs")),
    (
        "starvation",
        include_str!("../../src/store_suite/starvation.rs"),
    ),
    ("time", include_str!("../../src/store_suite/time.rs")),
    ("timers", include_str!("../../src/store_suite/timers.rs")),
    (
        "transactions",
        include_str!("../../src/store_suite/transactions.rs"),
    ),
];

macro_rules! names {
    ({} $($module:ident { $($case:ident)* })*) => {
        const TABLE: &[(&str, &str)] = &[$($((stringify!($module), stringify!($case)),)*)*];
    };
}
relaybus_testing::store_cases!(names, {});

#[test]
fn the_table_names_every_case_once() {
    let listed: BTreeSet<(&str, &str)> = TABLE.iter().copied().collect();
    assert_eq!(listed.len(), TABLE.len(), "a case is listed twice");
    let written: BTreeSet<(&str, &str)> = FILES
        .iter()
        .flat_map(|(module, text)| cases(module, text))
        .collect();
    assert_eq!(written, listed);
}

#[test]
fn the_list_of_contract_files_includes_every_module_of_the_store_suite() {
    let modules: BTreeSet<&str> = include_str!("../../src/store_suite/mod.rs")
        .lines()
        .filter_map(|line| line.strip_prefix("pub mod ")?.strip_suffix(';'))
        .filter(|module| *module != "kit")
        .collect();
    assert_eq!(modules, FILES.iter().map(|(module, _)| *module).collect());
}

/// Lists a file's contract cases. Every public async function is a case.
fn cases<'t>(module: &'t str, text: &'t str) -> impl Iterator<Item = (&'t str, &'t str)> {
    text.lines().filter_map(move |line| {
        let name = line.strip_prefix("pub async fn ")?;
        Some((module, name.split(['<', '(']).next()?))
    })
}
