//! Rules for Markdown files: examples have no hidden lines, and links have existing targets.

use super::File;
use super::finding::Finding;
use crate::workspace::beside;

/// The definitions of the manual's link labels for rustdoc.
const LABELS: &str = "relaybus/src/docs_labels.txt";

/// Checks one file. `exists` returns whether a path, relative to the repository's root, exists.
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

/// Checks that each page in `docs` is included in rustdoc, and in the tests that compile its examples.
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

/// Checks that each link to a section names a heading, and that the manual's link labels work on a git host and in
/// rustdoc.
pub(crate) fn check_sections(files: &[File], findings: &mut Vec<Finding>) {
    let find = |path: &str| files.iter().find(|file| file.path == path);
    let labels: &str = find(LABELS).map_or("", |file| file.text.as_str());
    for page in files.iter().filter(|file| file.path.ends_with(".md")) {
        for (index, line) in prose(&page.text) {
            for link in links(line) {
                if let Some((_, anchor)) = link.split_once('#')
                    && let Some(linked) = find(&target(&page.path, link))
                    && linked.path.ends_with(".md")
                    && !anchors(&linked.text).any(|known| known == anchor)
                {
                    let text = format!("`{}` has no heading for `#{anchor}`", linked.path);
                    findings.push(Finding::fail(&page.path, index, "dead-anchor", text));
                }
            }
            if page.path.starts_with("docs/")
                && let Some(text) = label_problem(page, line, labels)
            {
                findings.push(Finding::fail(&page.path, index, "link-label", text));
            }
        }
    }
}

/// Reports a link label in `line` that lacks a definition, either in `page` or in rustdoc's `labels`.
fn label_problem(page: &File, line: &str, labels: &str) -> Option<String> {
    let Some((label, link)) = definition(line) else {
        let outside_code: String = line.split('`').step_by(2).collect();
        let used = outside_code.split("][").skip(1);
        let missing: &str = used
            .filter_map(|rest| rest.split(']').next())
            .find(|label| !page.text.contains(&format!("\n[{label}]: ")))?;
        return Some(format!("define `[{missing}]` at the end of this page"));
    };
    let (path, section) = link.split_once(".md")?;
    let module: String = match path.rsplit('/').next()? {
        "README" => "contents".to_owned(),
        name => name.replace('-', "_"),
    };
    let wanted = format!("[{label}]: crate::docs::{module}{section}");
    let in_manual = !link.contains("://") && target(&page.path, link).starts_with("docs/");
    (in_manual && !labels.lines().any(|known| known == wanted))
        .then(|| format!("`{LABELS}` needs the line `{wanted}`"))
}

/// The anchors of the headings, as git hosts and rustdoc derive them.
fn anchors(text: &str) -> impl Iterator<Item = String> {
    prose(text).filter_map(|(_, line)| {
        let title = line.strip_prefix('#')?.trim_start_matches('#');
        let mut anchor: String = title.strip_prefix(' ')?.to_lowercase().replace(' ', "-");
        anchor.retain(|letter| letter.is_alphanumeric() || matches!(letter, '-' | '_'));
        Some(anchor)
    })
}

/// The lines outside code blocks, with their indexes.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    lines(text).filter_map(|(index, line, block)| block.is_none().then_some((index, line)))
}

/// Each line with its index and, inside a code block, the block's language.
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

/// Links to files and sections: `[text](path)` and `[name]: path`.
fn links(line: &str) -> impl Iterator<Item = &str> {
    let inline = line
        .split("](")
        .skip(1)
        .filter_map(|rest| rest.split(')').next());
    let all = inline.chain(definition(line).map(|(_, link)| link));
    all.filter(|link| !link.contains("://"))
}

/// The label and the link of a line `[label]: link`.
fn definition(line: &str) -> Option<(&str, &str)> {
    let parts = line.strip_prefix('[')?.split_once(']');
    parts.and_then(|(label, rest)| Some((label, rest.strip_prefix(": ")?)))
}

/// The file that a link in the file `path` leads to, from the root.
fn target(path: &str, link: &str) -> String {
    match link.split('#').next().unwrap_or_default() {
        "" => path.to_owned(),
        file => beside(path, file),
    }
}

#[cfg(test)]
mod tests {
    use super::{File, LABELS, check, check_included, check_sections};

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
    fn hidden_lines_in_rust_examples_are_rejected() {
        let text = "# Title\n```rust,no_run\n# use a;\n#[b]\n#\n```\n```sh\n# a comment\n```\n";
        assert_eq!(rules(text), [("hidden-line", 3), ("hidden-line", 5)]);
    }

    #[test]
    fn links_to_missing_files_are_rejected() {
        let text = "[a](../a.md#part) [b](b.md) [c](../../LICENSE)\n[d]: ../a.md\n[e](https://example.org)\n";
        assert!(rules(text).is_empty());
        assert_eq!(
            rules("x\n[a](a.md)\n[b]: ../b.md\n"),
            [("dead-link", 2), ("dead-link", 3)]
        );
    }

    fn section_rules(text: &str) -> Vec<&'static str> {
        let files = [
            ("docs/stores/x.md", text),
            (
                "docs/a-b.md",
                "# One\n## What's `run_once`?\n```sh\n# code\n```\n",
            ),
            (LABELS, "[a-b#one]: crate::docs::a_b#one\n"),
        ];
        let files = files.map(|(path, text)| File {
            path: path.to_owned(),
            text: text.to_owned(),
        });
        let mut findings = Vec::new();
        check_sections(&files, &mut findings);
        findings.iter().map(|finding| finding.rule).collect()
    }

    #[test]
    fn links_to_missing_headings_are_rejected() {
        assert!(section_rules("# Own\n[a](#own) [b](../a-b.md#whats-run_once)\n").is_empty());
        for text in ["[a](#one)", "[a](../a-b.md#two)", "[a](../a-b.md#code)"] {
            assert_eq!(section_rules(text), ["dead-anchor"], "{text}");
        }
    }

    #[test]
    fn undefined_or_inconsistent_markdown_link_labels_are_reported() {
        assert!(section_rules("[a][a-b#one] `m[0][1]`\n\n[a-b#one]: ../a-b.md#one\n").is_empty());
        for text in ["[a][a-b#one]", "[a-b]: ../a-b.md", "[a-b#one]: ../a-b.md"] {
            assert_eq!(section_rules(text), ["link-label"], "{text}");
        }
    }

    #[test]
    fn a_page_missing_from_rustdoc_is_reported() {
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
