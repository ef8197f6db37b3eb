//! A scenario's report: its explanations, and its results compared with the expected ones.

use std::fmt::{self, Display};

/// The column at which explanations wrap.
const WIDTH: usize = 100;

/// The explanations and results of one scenario, in the order in which they are printed.
#[derive(Debug, Default)]
pub struct Report {
    lines: Vec<Line>,
}

#[derive(Debug)]
enum Line {
    Explanation(String),
    Result {
        label: &'static str,
        actual: String,
        expected: String,
    },
}

impl Report {
    pub(crate) fn explain(&mut self, text: impl Into<String>) {
        self.lines.push(Line::Explanation(text.into()));
    }

    /// Records a result together with the value that it should have.
    pub fn check<T: Display>(&mut self, label: &'static str, actual: T, expected: T) {
        self.lines.push(Line::Result {
            label,
            actual: actual.to_string(),
            expected: expected.to_string(),
        });
    }

    /// Returns the label and the actual value of each result.
    #[must_use]
    pub fn results(&self) -> Vec<(&str, &str)> {
        let results = self.lines.iter().filter_map(|line| match line {
            Line::Result { label, actual, .. } => Some((*label, actual.as_str())),
            Line::Explanation(_) => None,
        });
        results.collect()
    }

    /// Counts the results that differ from the expected ones.
    #[must_use]
    pub fn differences(&self) -> usize {
        let differs = |line: &&Line| matches!(line, Line::Result { actual, expected, .. } if actual != expected);
        self.lines.iter().filter(differs).count()
    }
}

impl Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in &self.lines {
            match line {
                Line::Explanation(text) => {
                    let options = textwrap::Options::new(WIDTH)
                        .initial_indent("   ")
                        .subsequent_indent("   ");
                    writeln!(f, "{}", textwrap::fill(text, options))?;
                }
                Line::Result {
                    label,
                    actual,
                    expected,
                } if actual == expected => {
                    writeln!(f, "     ok       {label}: {actual}")?;
                }
                Line::Result {
                    label,
                    actual,
                    expected,
                } => {
                    writeln!(f, "     DIFFERS  {label}: {actual}, expected {expected}")?;
                }
            }
        }
        Ok(())
    }
}
