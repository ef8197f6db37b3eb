//! Checks that the transport contract's table lists every case exactly once.

use std::collections::BTreeSet;

const FILES: &[(&str, &str)] = &[
    (
        "connection",
        include_str!("../../../src/transport_suite/connection.rs"),
    ),
    (
        "receiving",
        include_str!("../../../src/transport_suite/receiving.rs"),
    ),
    (
        "sending",
        include_str!("../../../src/transport_suite/sending.rs"),
    ),
];

macro_rules! names {
    ({} $($module:ident { $($case:ident)* })*) => {
        const TABLE: &[(&str, &str)] = &[$($((stringify!($module), stringify!($case)),)*)*];
    };
}
relaybus_testing::transport_cases!(names, {});

#[test]
fn the_table_names_every_case_once() {
    let listed: BTreeSet<(&str, &str)> = TABLE.iter().copied().collect();
    assert_eq!(listed.len(), TABLE.len(), "a case is listed twice");
    let cases = FILES.iter().flat_map(|(module, text)| {
        text.lines().filter_map(move |line| {
            let name = line.strip_prefix("pub async fn ")?;
            Some((*module, name.split(['<', '(']).next()?))
        })
    });
    assert_eq!(cases.collect::<BTreeSet<_>>(), listed);
}
