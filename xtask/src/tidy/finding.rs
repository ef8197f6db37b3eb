//! A violation of a rule, with its location and how to fix it.

use std::fmt;

/// A place that breaks a rule. Ordered by path and line.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Finding {
    /// The file's path from the root, or a folder's.
    pub(crate) path: String,
    /// The line, counted from 1; 0 for the file as a whole.
    pub(crate) line: usize,
    /// The rule's name.
    pub(crate) rule: &'static str,
    /// What is wrong and what to do.
    pub(crate) text: String,
}

impl Finding {
    /// Creates a finding. `index` counts lines from 0.
    pub(crate) fn fail(
        path: &str,
        index: usize,
        rule: &'static str,
        text: impl Into<String>,
    ) -> Self {
        Self {
            path: path.to_owned(),
            line: index + 1,
            rule,
            text: text.into(),
        }
    }

    /// The same finding, about the whole file or folder.
    pub(crate) fn of_whole(self) -> Self {
        Self { line: 0, ..self }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "FAIL {}", self.path)?;
        if self.line > 0 {
            write!(f, ":{}", self.line)?;
        }
        write!(f, ": {}: {}", self.rule, self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::Finding;

    #[test]
    fn a_finding_prints_its_location_rule_and_advice() {
        let finding = Finding::fail("a.rs", 4, "sleep", "wait for a signal");
        assert_eq!(finding.to_string(), "FAIL a.rs:5: sleep: wait for a signal");
        let finding = Finding::fail("a.txt", 0, "lints", "it is missing").of_whole();
        assert_eq!(finding.to_string(), "FAIL a.txt: lints: it is missing");
    }
}
