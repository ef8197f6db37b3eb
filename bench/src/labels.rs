//! Turns the name of a result into the label that is printed.
//!
//! The names are the keys of the saved results, and the benchmark page looks them up, so they do
//! not change.

/// Parts of names and their replacements, applied in this order.
const REPLACEMENTS: &[(&str, &str)] = &[
    (", processor of the server", ", server CPU time"),
    (", processor", ", CPU time"),
    ("the server's time", "server CPU time"),
    (" a second", " per second"),
    (" an event", " per event"),
    (" a delivery", " per delivery"),
    (": half", ": p50"),
    ("99 %", "p99"),
    ("one by one", "one event per request"),
];

/// The label for the result called `name`.
pub(crate) fn label(name: &str) -> String {
    let mut label: String = name.to_owned();
    for &(part, replacement) in REPLACEMENTS {
        label = label.replace(part, replacement);
    }
    label
}
