//! Representative variants of the statements that the store generates on demand, so that tests can check their query
//! plans. The store's unit tests include this file too.

/// A section of an SQL template, and how many times to include it.
type Part = (&'static str, usize);

/// A variant's name, the name of its SQL template, and the sections to include.
const EXAMPLES: [(&str, &str, &[Part]); 18] = [
    ("append_one", "append_one", &[("rows", 1)]),
    (
        "append",
        "append",
        &[("begin", 1), ("rows", 2), ("commit", 1)],
    ),
    (
        "receive",
        "receive",
        &[("begin", 1), ("rows", 1), ("commit", 1)],
    ),
    (
        "turn",
        "turn",
        &[("renewal", 1), ("completes", 1), ("done", 2)],
    ),
    ("probe", "probe", &[("handlers", 4)]),
    (
        "claim",
        "turn",
        &[("completes", 1), ("done", 2), ("claim", 1), ("handlers", 4)],
    ),
    (
        "claim_followers",
        "turn",
        &[
            ("completes", 1),
            ("done", 2),
            ("claim", 1),
            ("with_followers", 1),
            ("handlers", 4),
        ],
    ),
    (
        "claim_limited",
        "turn",
        &[
            ("completes", 1),
            ("done", 2),
            ("claim", 1),
            ("with_followers", 1),
            ("limited", 1),
            ("handlers", 4),
        ],
    ),
    (
        "claim_paused",
        "turn",
        &[("claim", 1), ("paused_keys", 1), ("handlers", 4)],
    ),
    ("complete_in", "complete_in", &[("done", 1)]),
    ("reschedule", "reschedule", &[("begin", 1), ("commit", 1)]),
    (
        "reschedule_keyed",
        "reschedule",
        &[("begin", 1), ("keys", 1), ("commit", 1)],
    ),
    ("dead_letter", "dead_letter", &[("begin", 1), ("commit", 1)]),
    (
        "dead_letter_keyed",
        "dead_letter",
        &[("begin", 1), ("keys", 1), ("commit", 1)],
    ),
    (
        "dead_letter_parked",
        "dead_letter",
        &[("begin", 1), ("keys", 1), ("parks", 1), ("commit", 1)],
    ),
    ("free", "free", &[("rows", 2)]),
    ("free_own", "free", &[("own", 1), ("rows", 2)]),
    ("reorder", "reorder", &[("keys", 2)]),
];

pub(crate) fn all(scheduling: bool) -> Vec<(String, &'static str, Vec<Part>)> {
    let examples =
        EXAMPLES.map(|(name, template, parts)| (name.to_owned(), template, parts.to_vec()));
    let mut all = Vec::from(examples);
    if scheduling {
        let parts = vec![
            ("claim", 1),
            ("with_followers", 1),
            ("queued", 1),
            ("reads", 2),
        ];
        all.push(("claim_queued".to_owned(), "turn", parts));
    }
    let statuses = ["pending", "processing", "completed", "dead", "all"];
    for status in statuses {
        let name: String = match status {
            "all" => "list".to_owned(),
            status => format!("list_{status}"),
        };
        for (suffix, by_handler) in [("", 0), ("_of_handler", 1)] {
            let mut parts = Vec::from(
                statuses.map(|part| (part, usize::from(part == status || status == "all"))),
            );
            parts.push(("by_handler", by_handler));
            all.push((format!("{name}{suffix}"), "list", parts));
        }
    }
    all
}
