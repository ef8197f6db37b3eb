//! Runs and times the steps of a command in order. A failed step does not stop the later ones.

use std::time::{Duration, Instant};

use crate::tally::Tally;
use crate::{Outcome, cpu};

/// How many failing tests the summary names.
const NAMED: usize = 50;
/// How many panics the summary quotes. A build server may keep only the end of the output.
const QUOTED: usize = 5;

/// The steps done so far.
#[derive(Default)]
pub(crate) struct Steps {
    done: Vec<Done>,
    tally: Tally,
}

struct Done {
    name: &'static str,
    took: Duration,
    /// The CPU time of the whole machine, so that servers count too.
    cpu: Duration,
    /// The step's note, or why it failed.
    result: Result<String, String>,
    failed_tests: usize,
}

impl Steps {
    /// Runs one step. `work` adds the tests that it runs to the tally.
    pub(crate) fn step(&mut self, name: &'static str, work: impl FnOnce(&mut Tally) -> Outcome) {
        println!("\n==> {name}");
        let mut tally = Tally::default();
        let (started, cpu_before): (Instant, Duration) = (Instant::now(), cpu::of_machine());
        let result = work(&mut tally).map_err(|error| error.to_string());
        let took = started.elapsed();
        let word = if result.is_ok() { "ok" } else { "FAILED" };
        println!("<== {name}: {word} after {}", seconds(took));
        self.done.push(Done {
            name,
            took,
            cpu: cpu::of_machine().saturating_sub(cpu_before),
            result,
            failed_tests: tally.failed,
        });
        self.tally.add(tally);
    }

    /// Prints the table of all steps. Returns `N passed, N failed`, or an error if a step failed.
    pub(crate) fn finish(self) -> Outcome {
        println!("\n{}", self.table());
        let failing = self.failing();
        let counts = self.counts();
        if failing.is_empty() {
            return Ok(counts);
        }
        println!("failed steps: {}\n{counts}", failing.join(", "));
        Err(format!("{} of {} steps failed", failing.len(), self.done.len()).into())
    }

    fn table(&self) -> String {
        let width = self
            .done
            .iter()
            .map(|done| done.name.len())
            .max()
            .unwrap_or_default();
        let mut lines: Vec<String> = self
            .done
            .iter()
            .map(|done| {
                let (word, note) = match &done.result {
                    Ok(note) => ("ok", note),
                    Err(reason) => ("FAILED", reason),
                };
                let note = note.lines().next().unwrap_or_default();
                format!(
                    "{word:<6}  {:<width$}  {:>8}  {:>8} CPU  {note}",
                    done.name,
                    seconds(done.took),
                    seconds(done.cpu)
                )
                .trim_end()
                .to_owned()
            })
            .collect();
        lines.extend(
            self.tally
                .failing
                .iter()
                .take(NAMED)
                .map(|name| format!("failed test: {name}")),
        );
        if self.tally.failing.len() > NAMED {
            lines.push(format!(
                "and {} more failed tests",
                self.tally.failing.len() - NAMED
            ));
        }
        if self.tally.failed > 0 {
            lines.extend(self.tally.panics.iter().take(QUOTED).cloned());
        }
        lines.join("\n")
    }

    fn failing(&self) -> Vec<&'static str> {
        self.done
            .iter()
            .filter(|done| done.result.is_err())
            .map(|done| done.name)
            .collect()
    }

    /// A step that failed without a failing test counts as one failure, so that "0 failed" always means success.
    fn counts(&self) -> String {
        let failed_without_tests = self
            .done
            .iter()
            .filter(|done| done.result.is_err() && done.failed_tests == 0)
            .count();
        format!(
            "{} passed, {} failed",
            self.tally.passed,
            self.tally.failed + failed_without_tests
        )
    }
}

pub(crate) fn seconds(duration: Duration) -> String {
    format!("{:.1} s", duration.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::Steps;
    use crate::tally::Tally;

    fn counting(passed: usize, failed: usize) -> impl FnOnce(&mut Tally) -> crate::Outcome {
        move |tally| {
            tally.add(Tally {
                passed,
                failed,
                ..Tally::default()
            });
            if failed == 0 {
                Ok(String::new())
            } else {
                Err("tests failed".into())
            }
        }
    }

    #[test]
    fn a_successful_run_returns_the_test_counts() {
        let mut steps = Steps::default();
        steps.step("format", |_| Ok("clean".to_owned()));
        steps.step("tests", counting(4, 0));
        assert!(steps.table().contains("ok      format"));
        assert_eq!(steps.finish().unwrap(), "4 passed, 0 failed");
    }

    #[test]
    fn the_summary_quotes_why_tests_failed() {
        let output: &str = "---- a stdout ----\nprinted before\n\n\
            thread 'a' (7) panicked at a.rs:1:5:\n122 pages\nnote: run with `RUST_BACKTRACE=1`\n\n\
            thread 'b' (8) panicked at b.rs:2:5:\none\ntwo\nthree\nfour\n\n\
            test result: FAILED. 0 passed; 2 failed; 0 ignored";
        let mut steps = Steps::default();
        steps.step("tests", |tally| {
            let mut child = Tally::default();
            output.lines().for_each(|line| child.line(line));
            tally.add(child);
            Err("tests failed".into())
        });
        let table: String = steps.table();
        assert_eq!(
            table.split_once('\n').unwrap().1,
            "thread 'a' (7) panicked at a.rs:1:5:\n    122 pages\n\
             thread 'b' (8) panicked at b.rs:2:5:\n    one\n    two\n    three"
        );
    }

    /// Also checks that every failed step is named.
    #[test]
    fn later_steps_still_run_after_a_step_fails() {
        let mut steps = Steps::default();
        steps.step("lints", |_| Err("a warning".into()));
        steps.step("tests", counting(4, 2));
        steps.step("docs", |_| Ok(String::new()));
        assert_eq!(steps.failing(), ["lints", "tests"]);
        assert_eq!(steps.counts(), "4 passed, 3 failed");
        assert_eq!(
            steps.finish().unwrap_err().to_string(),
            "2 of 3 steps failed"
        );
    }
}
