//! The results of a PostgreSQL group, with their targets and an optional chart. They are printed, and saved as
//! JSON and SVG.

use relaybus::BoxError;
use serde::Serialize;

use super::cost::{Cost, rate};
use super::plot;
use crate::figures::Figure;
use crate::headline::settings::Settings;
use crate::labels::label;
use crate::results::{self, Run};

/// The target for a result.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Goal {
    AtLeast(f64),
    AtMost(f64),
    /// The result has no target.
    None,
}

impl Goal {
    fn is_met(self, value: f64) -> bool {
        match self {
            Self::AtLeast(least) => value >= least,
            Self::AtMost(most) => value <= most,
            Self::None => true,
        }
    }
}

/// A result and its target.
#[derive(Debug, Serialize)]
struct Entry {
    #[serde(flatten)]
    figure: Figure,
    goal: Goal,
}

/// Bars with a name and a value each.
#[derive(Debug)]
pub(crate) struct Plot {
    pub(crate) file: String,
    pub(crate) title: String,
    pub(crate) bars: Vec<(String, f64)>,
}

impl Plot {
    pub(crate) fn new(file: &str, title: &str, bars: Vec<(String, f64)>) -> Self {
        Self {
            file: file.to_owned(),
            title: label(title),
            bars,
        }
    }
}

/// What a group found.
#[derive(Debug)]
pub(crate) struct Report {
    group: &'static str,
    figures: Vec<Entry>,
    notes: Vec<String>,
    pub(crate) plot: Option<Plot>,
    /// A chart that the group has drawn itself.
    pub(crate) svg: Option<String>,
}

impl Report {
    pub(crate) fn new(group: &'static str) -> Self {
        Self {
            group,
            figures: Vec::new(),
            notes: Vec::new(),
            plot: None,
            svg: None,
        }
    }

    /// Adds a result and prints it.
    pub(crate) fn add(&mut self, figure: Figure, goal: Goal) {
        let target: String = match goal {
            Goal::AtLeast(least) => format!("target is at least {least}: "),
            Goal::AtMost(most) => format!("target is at most {most}: "),
            Goal::None => String::new(),
        };
        let verdict: &str = match (goal, goal.is_met(figure.value)) {
            (Goal::None, _) => "",
            (_, true) => "met",
            (_, false) => "MISSED",
        };
        let name: String = label(&figure.name);
        println!(
            "{name:<90} {:>12.2} {:<10} {target}{verdict}",
            figure.value, figure.unit
        );
        self.figures.push(Entry { figure, goal });
    }

    /// Adds a single value and prints it.
    pub(crate) fn figure(&mut self, name: &str, value: f64, unit: &'static str, goal: Goal) {
        self.add(Figure::new(name, value, unit), goal);
    }

    /// Adds a sentence that the benchmark page shows with the results, and prints it.
    pub(crate) fn note(&mut self, text: &str) {
        println!("{text}");
        self.notes.push(text.to_owned());
    }

    /// Adds the median rate per second of several rounds.
    pub(crate) fn throughput(&mut self, name: &str, rounds: &[Cost]) {
        let rates = rounds.iter().copied().map(rate);
        self.add(Figure::median(name, rates, "per second"), Goal::None);
    }

    /// Adds the median of one part of the cost of several rounds, in microseconds.
    pub(crate) fn micros(&mut self, name: &str, rounds: &[Cost], part: fn(Cost) -> f64) {
        let times = rounds.iter().copied().map(part);
        self.add(Figure::median(name, times, "us"), Goal::None);
    }

    /// Adds the median wall-clock time, total CPU time and server CPU time of several rounds.
    pub(crate) fn cost(&mut self, name: &str, rounds: &[Cost]) {
        self.micros(name, rounds, |cost| cost.wall);
        self.micros(&format!("{name}, processor"), rounds, Cost::processor);
        self.micros(
            &format!("{name}, processor of the server"),
            rounds,
            |cost| cost.server,
        );
    }

    /// Adds the cost of `one` divided by the cost of `other`, for wall-clock time and for CPU time. The
    /// CPU ratio depends less on what else the machine is doing.
    pub(crate) fn ratios(&mut self, name: &str, one: &[Cost], other: &[Cost], goal: Goal) {
        let by = |suffix: &str, part: fn(Cost) -> f64| {
            let [one, other] = [one, other].map(|rounds| rounds.iter().copied().map(part));
            Figure::ratio(&format!("{name}{suffix}"), one, other)
        };
        self.add(by("", |cost| cost.wall), goal);
        self.add(by(", processor", Cost::processor), goal);
        self.add(
            by(", processor of the server", |cost| cost.server),
            Goal::None,
        );
    }

    /// Saves the results of the headline group's parts that ran completely.
    pub(crate) fn keep_headline(&self, run: &Run, settings: &Settings) -> Result<(), BoxError> {
        settings.save(
            run,
            "postgres-headline",
            &self.figures,
            |entry| &entry.figure.name,
            &self.notes,
        )
    }

    /// Saves the results and the chart.
    pub(crate) fn keep(&self, run: &Run) -> Result<(), BoxError> {
        let rounds: usize = self
            .figures
            .iter()
            .map(|entry| entry.figure.samples.len())
            .max()
            .unwrap_or(1);
        let file: String = format!("postgres-{}", self.group);
        run.save(&file, rounds, &self.figures, &self.notes)?;
        if let Some(svg) = &self.svg {
            std::fs::write(results::folder().join(format!("{file}.svg")), svg)?;
        }
        if let Some(plot) = &self.plot {
            let file: String = format!("postgres-{}.svg", plot.file);
            plot::draw(&results::folder().join(file), plot)?;
        }
        Ok(())
    }
}
