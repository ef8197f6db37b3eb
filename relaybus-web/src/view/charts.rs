//! Charts as SVG. Across they are in percent, so text never stretches; the same figures are a table one click away.

use std::time::Duration;

use maud::{Html, html};
use relaybus::admin::words::{number, time};
use relaybus::admin::{Figure, Figures, HandlerId, Point};

use super::parts::card;
use crate::request::Link;

/// Where the axis is, and how far above it the highest value.
const FLOOR: f64 = 150.0;
const HEIGHT: f64 = 130.0;

/// The figures of one handler, or of all.
pub(crate) struct Series<'a> {
    pub(crate) figures: &'a Figures,
    pub(crate) handler: Option<&'a HandlerId>,
}

impl Series<'_> {
    pub(crate) fn at(&self, point: &Point) -> Figure {
        self.handler
            .map_or(Some(&point.total), |id| point.handlers.get(id))
            .cloned()
            .unwrap_or_default()
    }

    pub(crate) fn charts(&self, table: &Link) -> Html {
        let each: Vec<_> = self
            .figures
            .points
            .iter()
            .map(|point| self.at(point))
            .collect();
        html! { div.two { (self.rates(&each, table)) (self.waits(&each)) } }
    }

    fn rates(&self, each: &[Figure], table: &Link) -> Html {
        let parts = [
            ("c-run", "handled"),
            ("c-retry", "failed, will retry"),
            ("c-dead", "dead"),
        ];
        let most = each
            .iter()
            .map(|one| one.handled + one.failed + one.dead)
            .max()
            .unwrap_or(0);
        let third = most.div_ceil(3).max(1);
        let third = third.next_multiple_of(10_u64.pow(third.ilog10()));
        let height = |count: u64| count as f64 * HEIGHT / (3 * third) as f64;
        let width = 100.0 / each.len() as f64;
        let bars = html! {
            @for (place, one) in each.iter().enumerate() {
                @let counts = [one.handled, one.failed, one.dead];
                @for (part, count) in counts.into_iter().enumerate().filter(|(_, count)| *count > 0) {
                    rect.(parts[part].0) x=(percent(place as f64 * width)) width=(percent(width * 0.74))
                        y=(format!("{:.1}", FLOOR - height(counts[..=part].iter().sum())))
                        height=(format!("{:.1}", height(count))) {}
                }
            }
        };
        let key = html! {
            @for (class, word) in parts { (keyed(html! { rect.(class) width="10" height="10" rx="3" {} }, word)) }
            a href=(table) { "as a table" }
        };
        let title = if self.figures.step.as_secs() > 60 {
            "Deliveries per hour"
        } else {
            "Deliveries per minute"
        };
        let label = |count: u64| {
            if count < 10_000 {
                number(count)
            } else {
                format!("{} k", number(count / 1_000))
            }
        };
        let lines = [0, 1, 2, 3].map(|step| (label(step * third), FLOOR - height(step * third)));
        card(
            title,
            key,
            self.plot(&format!("{title}: {} at most", number(most)), lines, bars),
        )
    }

    /// On a logarithmic scale from a millisecond to an hour.
    fn waits(&self, each: &[Figure]) -> Html {
        let y = |wait: Duration| {
            FLOOR - HEIGHT * (wait.as_secs_f64() * 1e3).clamp(1.0, 3.6e6).log(3.6e6)
        };
        let parts = [
            ("l-run", "p50", Some(0.5)),
            ("l-retry", "p99", Some(0.99)),
            ("l-old", "oldest", None),
        ];
        let curves = html! {
            svg width="100%" height="150" viewBox="0 0 100 150" preserveAspectRatio="none" {
                @for (class, _, share) in parts {
                    @let wait = |one: &Figure| share.map_or(one.oldest, |share| one.wait.quantile(share).unwrap_or_default());
                    polyline.l.(class) points=(points(each.iter().map(wait).map(y), 100.0)) {}
                }
            }
        };
        let key = html! { @for (class, word, _) in parts { (keyed(html! { path.l.(class) d="M0 5h10" {} }, word)) } };
        let lines = [
            ("10 ms", 10),
            ("1 s", 1_000),
            ("1 min", 60_000),
            ("1 h", 3_600_000),
        ];
        let lines =
            lines.map(|(label, millis)| (label.to_owned(), y(Duration::from_millis(millis))));
        let title = "Queue wait time";
        card(title, key, self.plot(title, lines, curves))
    }

    fn plot(&self, label: &str, lines: [(String, f64); 4], content: Html) -> Html {
        let Figures {
            points,
            versions,
            step,
            ..
        } = self.figures;
        let [first, .., last] = points.as_slice() else {
            return html! {};
        };
        let whole = last.at.since(first.at) + *step;
        html! {
            div.body.plot {
                svg.chart height="172" aria-hidden="true" {
                    @for (label, y) in &lines { text x="100%" text-anchor="end" y=(y.round() + 4.0) { (label) } }
                }
                svg.chart height="172" role="img" aria-label=(label) {
                    @for (_, y) in &lines { line.grid x1="0" x2="100%" y1=(y.round()) y2=(y.round()) {} }
                    line.axis x1="0" x2="100%" y1=(FLOOR) y2=(FLOOR) {}
                    (content)
                    @for mark in versions {
                        @let x = 100.0 * mark.at.since(first.at).div_duration_f64(whole).min(1.0);
                        line.mark x1=(percent(x)) x2=(percent(x)) y1="14" y2=(FLOOR) { title { (mark.version) } }
                        @if versions.last() == Some(mark) {
                            text.marked x=(percent(x)) y="10" text-anchor=[(x > 60.0).then_some("end")] { (mark.version) " started" }
                        }
                    }
                    @for (point, x, anchor) in [(first, 0.0, "start"), (&points[points.len() / 2], 50.0, "middle"), (last, 100.0, "end")] {
                        @let at = time(point.at, last.at);
                        text x=(percent(x)) text-anchor=(anchor) y="168" { (at.strip_suffix(":00").unwrap_or(&at)) }
                    }
                }
            }
        }
    }
}

/// Without the running minute, which would always look like a fall.
pub(crate) fn spark(
    hour: &Figures,
    handler: &HandlerId,
    class: &str,
    of: impl Fn(&Figure) -> u64,
) -> Html {
    let over = &hour.points[..hour.points.len().saturating_sub(1)];
    let value = |point: &Point| point.handlers.get(handler).map_or(0, &of);
    let values = over
        .chunks(3)
        .map(|points| points.iter().map(value).sum::<u64>());
    let most = values.clone().max().unwrap_or(0).max(1) as f64;
    let line = points(values.map(|value| 20.0 - 17.0 * value as f64 / most), 84.0);
    html! { svg.spark viewBox="0 0 84 22" aria-hidden="true" { polyline.l.(class) points=(line) {} } }
}

fn points(heights: impl ExactSizeIterator<Item = f64>, width: f64) -> String {
    let step = width / (heights.len().max(2) - 1) as f64;
    heights
        .enumerate()
        .map(|(place, y)| format!("{:.1},{y:.1} ", place as f64 * step))
        .collect()
}

fn keyed(shape: Html, word: &str) -> Html {
    html! { span { svg viewBox="0 0 10 10" aria-hidden="true" { (shape) } (word) } }
}

fn percent(share: f64) -> String {
    format!("{share:.2}%")
}
