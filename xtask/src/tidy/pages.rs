//! Rules for texts in Markdown: readers can paste what they see, and links lead somewhere.

use super::File;
use super::finding::Finding;
use crate::workspace::beside;

/// Checks one text. `exists` tells whether a path from the root of the repository is there.
pub(crate) fn check(
    path: &str,
    text: &str,
    exists: impl Fn(&str) -> bool,
    findings: &mut Vec<Finding>,
) {
    if !path.ends_with(".md") {
        return;
    }
    for (index, line, block) in lines(text) {
        if block.is_some_and(|language| language.starts_with("rust"))
            && (line == "#" || line.starts_with("# "))
        {
            let text = "rustdoc hides this line of an example, and readers of the file see it: leave it out";
            findings.push(Finding::fail(path, index, "hidden-line", text));
        }
        let dead = links(line).find(|link| block.is_none() && !exists(&target(path, link)));
        if let Some(link) = dead {
            let text = format!("`{link}` leads nowhere");
            findings.push(Finding::fail(path, index, "dead-link", text));
        }
    }
}

/// Each page of `docs` is shown by the crate's documentation, and its examples are compiled.
pub(crate) fn check_included(files: &[File], findings: &mut Vec<Finding>) {
    let lists = ["relaybus/src/docs.rs", "tests/src/pages.rs"];
    let lists = files
        .iter()
        .filter(|file| lists.contains(&file.path.as_str()));
    let pages = |file: &&File| file.path.starts_with("docs/") && file.path.ends_with(".md");
    for list in lists {
        for page in files
            .iter()
            .filter(pages)
            .filter(|page| !list.text.contains(&page.path))
        {
            let text = format!("`{}` is not in this list of pages", page.path);
            findings.push(Finding::fail(&list.path, 0, "forgotten-page", text).of_whole());
        }
    }
}

/// Each line with its index and, inside a code block, the language of that.
fn lines(text: &str) -> impl Iterator<Item = (usize, &str, Option<&str>)> {
    let mut block = None;
    text.lines().enumerate().map(move |(index, line)| {
        let Some(language) = line.trim_start().strip_prefix("```") else {
            return (index, line, block);
        };
        block = if block.is_some() {
            None
        } else {
            Some(language)
        };
        (index, line, None)
    })
}

/// Links to files: `[text](path)` and `[name]: path`.
fn links(line: &str) -> impl Iterator<Item = &str> {
    let inline = line
        .split("](")
        .skip(1)
        .filter_map(|rest| rest.split(')').next());
    let defined = line
        .strip_prefix('[')
        .and_then(|rest| rest.split_once("]: "));
    let all = inline.chain(defined.map(|(_, link)| link));
    all.filter(|link| !link.contains("://") && !link.starts_with('#'))
}

/// The file that a link in the file `path` leads to, from the root.
fn target(path: &str, link: &str) -> String {
    beside(path, link.split('#').next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::{File, check, check_included};

    fn rules(text: &str) -> Vec<(&'static str, usize)> {
        let mut findings = Vec::new();
        let there = ["docs/a.md", "LICENSE", "docs/stores/b.md"];
        check(
            "docs/stores/x.md",
            text,
            |path| there.contains(&path),
            &mut findings,
        );
        findings
            .into_iter()
            .map(|finding| (finding.rule, finding.line))
            .collect()
    }

    #[test]
    fn examples_have_no_lines_that_only_some_readers_see() {
        let text = "# Title\n```rust,no_run\n# use a;\n#[b]\n#\n```\n```sh\n# a comment\n```\n";
        assert_eq!(rules(text), [("hidden-line", 3), ("hidden-line", 5)]);
    }

    #[test]
    fn links_lead_to_files() {
        let text = "[a](../a.md#part) [b](b.md) [c](../../LICENSE)\n[d]: ../a.md\n[e](https://example.org)\n";
        assert!(rules(text).is_empty());
        assert_eq!(
            rules("x\n[a](a.md)\n[b]: ../b.md\n"),
            [("dead-link", 2), ("dead-link", 3)]
        );
    }

    #[test]
    fn a_page_that_nobody_includes_is_found() {
        let file = |path: &str, text: &str| File {
            path: path.to_owned(),
            text: text.to_owned(),
        };
        let list = "page!(a, include_str!(\"../docs/a.md\"));\n";
        let mut files = vec![file("docs/a.md", ""), file("relaybus/src/docs.rs", list)];
        let mut findings = Vec::new();
        check_included(&files, &mut findings);
        assert!(findings.is_empty());
        files.push(file("docs/stores/b.md", ""));
        check_included(&files, &mut findings);
        assert_eq!(findings.len(), 1);
    }
}
