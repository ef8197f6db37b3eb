//! Latency and buffers per event at a steady rate before, during and after a transaction that holds back vacuum.

pub(super) mod bus;
mod chart;
pub(super) mod fleet;
#[path = "../../../peers/load.rs"]
mod load;
mod testbed;

use std::ops::Range;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use relaybus::BoxError;

use super::report::{Goal, Report};
use crate::processes::Started;
use load::{Handled, Load};
use testbed::Testbed;

/// The steady load is measured in windows of this many events.
const WINDOW_EVENTS: usize = 200;
const INTERVAL: Duration = Duration::from_millis(10);
const WINDOWS: usize = 17;
/// Unmeasured windows, in which the server plans the statements again after the first vacuum.
const WARM_UP: usize = 3;
/// The windows during which the long transaction is open.
const PINNED: Range<usize> = 4..13;
/// The window that follows the burst.
const AFTER_BURST: usize = 6;
const BURST_EVENTS: usize = 200_000;
const RETAINED_EVENTS: usize = 50_000;
/// The windows behind each result. Those directly after the burst and the vacuum appear only in the chart.
const PHASES: [(&str, Range<usize>); 3] =
    [("before", 0..4), ("pinned", 9..13), ("after", 14..WINDOWS)];

const CONTENDERS: [(&str, Setup); 6] = [
    ("relaybus", Setup::Plain),
    ("relaybus, 1,000 keys", Setup::Keys),
    ("relaybus, standby", Setup::Standby),
    ("relaybus, 10 times retained", Setup::Retained),
    ("awa", Setup::Peer),
    ("riverqueue", Setup::Peer),
];

#[derive(Clone, Copy, PartialEq)]
enum Setup {
    Plain,
    Keys,
    Standby,
    Retained,
    Peer,
}

struct Window {
    buffers: f64,
    latencies: Vec<Duration>,
}

/// The measurements of one contender.
struct Series {
    name: &'static str,
    setup: Setup,
    burst_events: usize,
    windows: Vec<Window>,
}

pub(crate) async fn run(percent: usize) -> Result<Report, BoxError> {
    let mut report: Report = Report::new("sustained");
    let mut all: Vec<Series> = Vec::new();
    for (name, setup) in CONTENDERS {
        match measure(name, setup, percent).await {
            Ok(series) => {
                add_results(&mut report, &series);
                all.push(series);
            }
            Err(error) if setup == Setup::Peer => report.note(&format!(
                "{name} is left out, because it did not run: {error}."
            )),
            Err(error) => return Err(format!("{name}: {error}").into()),
        }
    }
    if let Some(awa) = all.iter().find(|series| series.name == "awa") {
        for ours in all.iter().filter(|series| series.setup != Setup::Peer) {
            let ratio: f64 = pinned_buffers(ours) / pinned_buffers(awa);
            report.figure(
                &format!("{}: buffers pinned / awa", ours.name),
                ratio,
                "ratio",
                Goal::AtMost(1.0),
            );
        }
    }
    report.svg = Some(draw(&all)?);
    Ok(report)
}

async fn measure(name: &'static str, setup: Setup, percent: usize) -> Result<Series, BoxError> {
    let mut testbed: Testbed = Testbed::start(setup == Setup::Standby).await?;
    let mut contender: Started = start(name, setup, &testbed.url)?;
    let mut publish = |events: usize, interval: Option<Duration>| {
        let events: usize = events * percent / 100;
        contender
            .ask(&Load { events, interval })
            .map(|handled: Handled| handled.latencies)
    };
    for _ in 0..if setup == Setup::Retained { 10 } else { 1 } {
        publish(RETAINED_EVENTS, None)?;
    }
    testbed.vacuum().await?;
    publish(WARM_UP * WINDOW_EVENTS, Some(INTERVAL))?;
    let (mut windows, mut burst_events): (Vec<Window>, usize) = (Vec::new(), 0);
    for window in 0..WINDOWS {
        if window == PINNED.start {
            testbed.begin_long_transaction().await?;
        } else if window == AFTER_BURST {
            burst_events = publish(BURST_EVENTS, None)?.len();
        } else if window == PINNED.end {
            testbed.end_long_transaction().await?;
            testbed.vacuum().await?;
        }
        let before: f64 = testbed.buffers().await?;
        let latencies: Vec<Duration> = publish(WINDOW_EVENTS, Some(INTERVAL))?;
        let buffers: f64 = testbed.buffers().await? - before;
        windows.push(Window { buffers, latencies });
    }
    Ok(Series {
        name,
        setup,
        burst_events,
        windows,
    })
}

fn start(name: &str, setup: Setup, url: &str) -> Result<Started, BoxError> {
    match setup {
        Setup::Peer => {
            let folder: PathBuf = std::env::var(crate::headline::peer::VARIABLE)?.into();
            let mut command: Command = Command::new(folder.join(name));
            command.args(["sustained", url]);
            Started::of(command)
        }
        Setup::Keys => Started::with("pg-sustained-keys", url),
        Setup::Plain | Setup::Standby | Setup::Retained => Started::with("pg-sustained", url),
    }
}

fn add_results(report: &mut Report, series: &Series) {
    let mut add = |what: &str, value: f64, unit: &'static str, goal: Goal| {
        report.figure(&format!("{}: {what}", series.name), value, unit, goal);
    };
    add("burst", series.burst_events as f64, "events", Goal::None);
    for (phase, range) in PHASES {
        let windows: &[Window] = &series.windows[range];
        add(
            &format!("buffers {phase}"),
            buffers_per_event(windows),
            "per event",
            Goal::None,
        );
        for percentile in [50, 99] {
            add(
                &format!("p{percentile} {phase}"),
                latency_ms(windows, percentile),
                "ms",
                Goal::None,
            );
        }
    }
    if series.setup != Setup::Peer {
        let growth: f64 =
            pinned_buffers(series) / buffers_per_event(&series.windows[..PINNED.start]);
        add(
            "buffers pinned / before",
            growth,
            "ratio",
            Goal::AtMost(3.0),
        );
    }
}

fn pinned_buffers(series: &Series) -> f64 {
    let [_, (_, pinned), _] = PHASES;
    buffers_per_event(&series.windows[pinned])
}

fn buffers_per_event(windows: &[Window]) -> f64 {
    let events: usize = windows.iter().map(|window| window.latencies.len()).sum();
    windows.iter().map(|window| window.buffers).sum::<f64>() / events as f64
}

fn latency_ms(windows: &[Window], percentile: usize) -> f64 {
    let mut all: Vec<&Duration> = windows
        .iter()
        .flat_map(|window| &window.latencies)
        .collect();
    all.sort_unstable();
    all.get(all.len() * percentile / 100)
        .map_or(0.0, |latency| latency.as_secs_f64() * 1e3)
}

fn draw(all: &[Series]) -> Result<String, BoxError> {
    let seconds = |window: usize| (window * WINDOW_EVENTS) as f64 * INTERVAL.as_secs_f64();
    let lines = |value: fn(&[Window]) -> f64| -> Vec<chart::Line> {
        let line = |series: &Series| {
            let middles = (0..WINDOWS).map(|window| seconds(window).midpoint(seconds(window + 1)));
            (
                series.name,
                middles.zip(series.windows.chunks(1).map(value)).collect(),
            )
        };
        all.iter().map(line).collect()
    };
    chart::draw(
        &[
            ("Buffers per event", lines(buffers_per_event)),
            (
                "Latency at p99, in ms",
                lines(|windows| latency_ms(windows, 99)),
            ),
        ],
        &[
            ("begin", seconds(PINNED.start)),
            ("burst", seconds(AFTER_BURST)),
            ("commit and vacuum", seconds(PINNED.end)),
        ],
        seconds(WINDOWS),
    )
}
