//! Parses the comments that suppress a lint finding, for code that no relaybus macro processes:
//! `// relaybus-lint: allow(external_call): the reason`.
//!
//! A trailing comment applies to its own line. A comment on a separate line applies to the next line of code.

use std::collections::HashMap;
use std::ops::Range;

use proc_macro2::{LineColumn, TokenStream, TokenTree};

use super::Rule;

/// The prefix of a suppression comment.
const MARK: &str = "relaybus-lint: allow(";

/// A file's suppression comments, by the line that each applies to.
pub(crate) struct Comments {
    by_line: HashMap<usize, Comment>,
}

/// A comment that suppresses one lint rule.
pub(crate) struct Comment {
    rule: String,
    /// Empty if the comment gives no reason.
    reason: String,
    /// The line and column where the comment starts, both counted from 1.
    at: (usize, usize),
    length: usize,
}

impl Comments {
    /// Finds the suppression comments in a source file.
    pub(crate) fn of(text: &str) -> Self {
        let lines: Vec<&str> = text.lines().collect();
        let literals = literal_ranges(text.parse().unwrap_or_default());
        let mut by_line = HashMap::new();
        for (index, line) in lines.iter().enumerate() {
            let Some((start, _)) = line.match_indices("//").find(|(start, _)| {
                let at = LineColumn {
                    line: index + 1,
                    column: line[..*start].chars().count(),
                };
                !literals.iter().any(|literal| literal.contains(&at))
            }) else {
                continue;
            };
            let (before, comment) = (&line[..start], &line[start + 2..]);
            let Some((rule, rest)) = comment
                .trim_start()
                .strip_prefix(MARK)
                .and_then(|rest| rest.split_once(')'))
            else {
                continue;
            };
            let covered = if before.trim().is_empty() {
                next_code(&lines, index)
            } else {
                index
            };
            let comment = Comment {
                rule: rule.trim().to_owned(),
                reason: rest.trim_start_matches(':').trim().to_owned(),
                at: (index + 1, before.chars().count() + 1),
                length: comment.trim_end().chars().count() + 2,
            };
            by_line.insert(covered + 1, comment);
        }
        Self { by_line }
    }

    /// Whether a finding of `rule` on `line` is allowed.
    pub(crate) fn allow(&self, rule: Rule, line: usize) -> bool {
        self.by_line
            .get(&line)
            .is_some_and(|comment| comment.rule == rule.name() && !comment.reason.is_empty())
    }

    /// Returns the line, column and length of each suppression comment that has no reason.
    pub(crate) fn without_reason(&self) -> impl Iterator<Item = (usize, usize, usize)> {
        let faulty = self
            .by_line
            .values()
            .filter(|comment| comment.reason.is_empty());
        faulty.map(|comment| (comment.at.0, comment.at.1, comment.length))
    }
}

/// Returns the source range of each literal, because `//` inside a string does not start a comment.
fn literal_ranges(tokens: TokenStream) -> Vec<Range<LineColumn>> {
    let mut ranges = Vec::new();
    for tree in tokens {
        match tree {
            TokenTree::Group(group) => ranges.extend(literal_ranges(group.stream())),
            TokenTree::Literal(literal) => {
                ranges.push(literal.span().start()..literal.span().end())
            }
            TokenTree::Ident(_) | TokenTree::Punct(_) => {}
        }
    }
    ranges
}

fn next_code(lines: &[&str], after: usize) -> usize {
    let is_code = |line: &str| !line.trim().is_empty() && !line.trim_start().starts_with("//");
    (after + 1..lines.len())
        .find(|index| is_code(lines[*index]))
        .unwrap_or(after)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slashes_inside_a_string_do_not_start_a_comment() {
        for (code, is_allowed) in [
            (r#"get("http://a"); ALLOW"#, true),
            (r#"get('"', "ééé", r"http://a"); ALLOW"#, true),
            (r#"get("ALLOW");"#, false),
            ("get(url); // an example: ALLOW", false),
        ] {
            let text = code.replace("ALLOW", "// relaybus-lint: allow(external_call): local");
            assert_eq!(
                Comments::of(&text).allow(Rule::ExternalCall, 1),
                is_allowed,
                "{text}"
            );
        }
    }

    #[test]
    fn an_allow_comment_applies_to_its_own_line_or_the_next_line_of_code() {
        let text = "a(); // relaybus-lint: allow(external_call): local\n\n\
                    // relaybus-lint: allow(publish_detached): audit\n// more\n\nb();\n\
                    c(); // relaybus-lint: allow(external_call)\n";
        let comments = Comments::of(text);
        assert!(comments.allow(Rule::ExternalCall, 1) && comments.allow(Rule::PublishDetached, 6));
        assert!(
            !comments.allow(Rule::PublishDetached, 1) && !comments.allow(Rule::ExternalCall, 7)
        );
        assert_eq!(comments.without_reason().collect::<Vec<_>>(), [(7, 6, 38)]);
    }
}
