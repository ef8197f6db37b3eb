//! Rules for the text of Rust files: the module doc and doc examples.

use super::finding::Finding;
use super::source::Source;

/// Checks one file.
pub(crate) fn check(source: &Source, findings: &mut Vec<Finding>) {
    module_doc(source, findings);
    doc_examples(source, findings);
}

/// Checks that the file starts with a `//!` comment.
fn module_doc(source: &Source, findings: &mut Vec<Finding>) {
    let first = source.lines.first().map_or("", |line| line.comment.trim());
    if first
        .strip_prefix("//!")
        .is_none_or(|text| text.trim().is_empty())
    {
        let text = "the first line is not a `//!` comment: add one that says what the file does";
        findings.push(Finding::fail(&source.path, 0, "module-doc", text));
    }
}

/// Rejects doc examples that are marked `ignore`, because they are never compiled.
fn doc_examples(source: &Source, findings: &mut Vec<Finding>) {
    for (index, line) in source.lines.iter().enumerate() {
        if line.doc().is_some_and(is_ignored_fence) {
            let text = "an example marked `ignore` is never compiled: make it compile, or mark it `no_run` or `text`";
            findings.push(Finding::fail(&source.path, index, "ignored-example", text));
        }
    }
}

/// Whether a line of Markdown opens a code block that is marked `ignore`.
pub(crate) fn is_ignored_fence(line: &str) -> bool {
    let line = line.trim_start();
    let Some(info) = line
        .strip_prefix("```")
        .or_else(|| line.strip_prefix("~~~"))
    else {
        return false;
    };
    info.split([',', ' ', '{', '}', '`', '~'])
        .any(|word| word == "ignore" || word.starts_with("ignore-"))
}

#[cfg(test)]
mod tests {
    use super::{Source, check, is_ignored_fence};

    fn rules(path: &str, text: &str) -> Vec<(&'static str, usize)> {
        let mut findings = Vec::new();
        check(&Source::parse(path, text), &mut findings);
        findings
            .into_iter()
            .map(|finding| (finding.rule, finding.line))
            .collect()
    }

    #[test]
    fn a_file_must_start_with_a_module_doc() {
        assert!(rules("a.rs", "//! Claims lanes.\nfn a() {}\n").is_empty());
        for text in [
            "",
            "fn a() {}\n",
            "// Claims lanes.\n",
            "//!\n",
            "\n//! Claims lanes.\n",
            "/// Claims lanes.\n",
        ] {
            assert_eq!(rules("a.rs", text), [("module-doc", 1)], "{text:?}");
        }
    }

    #[test]
    fn ignored_doc_examples_are_rejected() {
        for line in [
            "```ignore",
            "```rust,ignore",
            "```ignore-wasm32",
            "~~~ rust ignore",
            "  ```rust, ignore",
        ] {
            assert!(is_ignored_fence(line), "{line}");
        }
        for line in [
            "```",
            "```rust",
            "```no_run",
            "```text",
            "ignore ```",
            "```ignored_words",
        ] {
            assert!(!is_ignored_fence(line), "{line}");
        }
        assert_eq!(
            rules("a.rs", "//! A.\n/// ```ignore\n/// a\n/// ```\nfn a() {}\n"),
            [("ignored-example", 2)]
        );
        assert!(rules("a.rs", "//! A.\nconst A: &str = \"/// ```ignore\";\n").is_empty());
    }
}
