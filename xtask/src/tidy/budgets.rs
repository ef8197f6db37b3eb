//! Measures of the whole house, each with a budget that may only go down.

use super::finding::Finding;
use super::source::{Source, words};
use super::{File, imports};

/// The file with the budgets.
const BUDGETS: &str = "xtask/budgets.txt";

/// The crates that users depend on.
const LIBRARIES: [&str; 6] = [
    "relaybus",
    "relaybus-cli",
    "relaybus-lint",
    "relaybus-macros",
    "relaybus-stores",
    "relaybus-testing",
];

/// From so many methods on an implementation of the store's trait has all of them written out.
const WRITTEN_OUT: usize = 15;

/// What was measured: its name in the file, the number, and what it consists of.
type Measure = (String, usize, String);

/// Compares the measures with their budgets.
pub(crate) fn check(files: &[File], sources: &[Source], findings: &mut Vec<Finding>) {
    let Some(budgets) = files.iter().find(|file| file.path == BUDGETS) else {
        findings.push(Finding::fail(BUDGETS, 0, "budget", "the file is missing").of_whole());
        return;
    };
    for (name, measured, parts) in measures(sources) {
        let line = budgets
            .text
            .lines()
            .find_map(|line| line.strip_prefix(&format!("{name} = ")));
        let budget = line.and_then(|number| number.trim().parse::<usize>().ok());
        if budget.is_none_or(|budget| measured > budget) {
            let budget = budget.map_or("not there".to_owned(), |budget| budget.to_string());
            let text = format!("{name}: {measured}, and the budget is {budget}: {parts}");
            findings.push(Finding::fail(BUDGETS, 0, "budget", text).of_whole());
        }
    }
}

fn measures(sources: &[Source]) -> Vec<Measure> {
    let mut measures: Vec<Measure> = LIBRARIES
        .iter()
        .map(|library| {
            let circle = imports::largest_circle(&format!("{library}/src/"), sources);
            (
                format!("largest circle of imports in {library}"),
                circle.len(),
                circle.join(", "),
            )
        })
        .collect();
    let root = sources
        .iter()
        .find(|source| source.path == "relaybus/src/lib.rs");
    let names = root.map(imports::exported_names).unwrap_or_default();
    let listed = names
        .iter()
        .map(String::as_str)
        .collect::<Vec<_>>()
        .join(", ");
    measures.push((
        "names at the root of relaybus".to_owned(),
        names.len(),
        listed,
    ));

    let stores: Vec<&str> = sources
        .iter()
        .filter(|source| writes_out_a_store(source))
        .map(|source| source.path.as_str())
        .collect();
    let name = "places that write out every method of a store";
    measures.push((name.to_owned(), stores.len(), stores.join(", ")));
    measures
}

fn writes_out_a_store(source: &Source) -> bool {
    let lines = source.lines.iter().enumerate();
    let mut blocks = lines.filter(|(_, line)| {
        line.code.trim_start().starts_with("impl") && line.code.contains("EventStore for ")
    });
    blocks.any(|(index, _)| {
        let end = source.block_end(index).unwrap_or(index);
        let body = source.lines.get(index..=end).unwrap_or_default();
        body.iter().flat_map(|line| words(&line.code, "fn")).count() >= WRITTEN_OUT
    })
}

#[cfg(test)]
mod tests {
    use super::{BUDGETS, File, Source, check};

    fn failures(budgets: &str, store: &str) -> Vec<String> {
        let files = [File {
            path: BUDGETS.to_owned(),
            text: budgets.to_owned(),
        }];
        let sources = [
            Source::parse("relaybus/src/lib.rs", "pub use a::{B, C};\n"),
            Source::parse("relaybus/src/store.rs", store),
        ];
        let mut findings = Vec::new();
        check(&files, &sources, &mut findings);
        let names = findings
            .iter()
            .filter_map(|finding| finding.text.split(':').next());
        names.map(str::to_owned).collect()
    }

    const ENOUGH: &str = "\
largest circle of imports in relaybus = 1
largest circle of imports in relaybus-cli = 0
largest circle of imports in relaybus-lint = 0
largest circle of imports in relaybus-macros = 0
largest circle of imports in relaybus-stores = 0
largest circle of imports in relaybus-testing = 0
names at the root of relaybus = 2
places that write out every method of a store = 0
";

    #[test]
    fn what_is_within_its_budget_passes() {
        assert_eq!(failures(ENOUGH, ""), [""; 0]);
    }

    #[test]
    fn what_is_above_it_or_has_none_fails() {
        assert_eq!(
            failures(&ENOUGH.replace("relaybus = 2", "relaybus = 1"), ""),
            ["names at the root of relaybus"]
        );
        assert_eq!(
            failures(&ENOUGH.replace("names", "items"), ""),
            ["names at the root of relaybus"]
        );
        let store = format!(
            "impl EventStore for Mine {{\n{}}}\n",
            "    fn a() {}\n".repeat(20)
        );
        assert_eq!(
            failures(ENOUGH, &store),
            ["places that write out every method of a store"]
        );
    }
}
