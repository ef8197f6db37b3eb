//! Measures wall-clock time, and the CPU time of a process or of the whole machine.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::time::{Duration, Instant};

use crate::figures::Figure;

/// The unit of the CPU times in `/proc`, in microseconds.
pub(crate) const TICK: f64 = 10_000.0;
/// The machine counts as idle while it uses less than this share of one core.
const MAX_IDLE_LOAD: f64 = 0.15;
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The cost of some work. Times are in microseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Effort {
    pub(crate) wall: f64,
    /// 0 where the system does not tell.
    pub(crate) cpu: f64,
    /// The system calls with which this process read from files, or 0 where the system does not count them.
    pub(crate) reads: f64,
}

impl Effort {
    /// For each of `count`.
    pub(crate) fn each(self, count: usize) -> Self {
        Self {
            wall: self.wall / count as f64,
            cpu: self.cpu / count as f64,
            reads: self.reads / count as f64,
        }
    }
}

/// The rate and the CPU time of several rounds, from each round's effort per event.
pub(crate) fn rate_and_cpu(name: &str, rounds: &[Effort]) -> [Figure; 2] {
    let rates = rounds.iter().map(|round| 1e6 / round.wall);
    let cpu = rounds.iter().map(|round| round.cpu);
    [
        Figure::median(name, rates, "per second"),
        Figure::median(&format!("{name}, processor"), cpu, "us"),
    ]
}

/// How many times as fast as the baseline the contender is, by wall-clock time and by CPU time.
pub(crate) fn speedups(name: &str, contender: &[Effort], baseline: &[Effort]) -> [Figure; 2] {
    let by = |name: &str, part: fn(&Effort) -> f64| {
        Figure::ratio(name, baseline.iter().map(part), contender.iter().map(part))
    };
    [
        by(name, |round| round.wall),
        by(&format!("{name}, processor"), |round| round.cpu),
    ]
}

/// A running measurement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Watch {
    pub(crate) began: Instant,
    cpu: f64,
    reads: f64,
    read_cpu: fn() -> f64,
}

impl Watch {
    /// Counts the CPU time of this process.
    #[cfg(feature = "postgres")]
    pub(crate) fn start() -> Self {
        Self::with(process_cpu)
    }

    /// Counts the CPU time of the whole machine, which includes servers and peers.
    pub(crate) fn machine() -> Self {
        Self::with(machine_cpu)
    }

    fn with(read_cpu: fn() -> f64) -> Self {
        Self {
            cpu: read_cpu(),
            reads: read_calls(),
            began: Instant::now(),
            read_cpu,
        }
    }

    pub(crate) fn stop(self) -> Effort {
        Effort {
            wall: self.began.elapsed().as_secs_f64() * 1e6,
            cpu: (self.read_cpu)() - self.cpu,
            reads: read_calls() - self.reads,
        }
    }
}

/// Waits until the machine is idle. Warns and returns `false` if it stays busy.
pub(crate) fn wait_until_idle() -> bool {
    let began = Instant::now();
    while began.elapsed() < IDLE_TIMEOUT {
        let watch = Watch::machine();
        std::thread::sleep(Duration::from_millis(500));
        let effort = watch.stop();
        if effort.cpu < effort.wall * MAX_IDLE_LOAD {
            return true;
        }
    }
    println!("warning: the machine is busy, so the results of this group are unreliable");
    false
}

/// The busy time of all cores so far, in microseconds.
fn machine_cpu() -> f64 {
    let stat = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    let ticks = |column: usize| stat.split_whitespace().nth(column)?.parse::<f64>().ok();
    // These columns are user, nice, system, irq and softirq.
    [1, 2, 3, 6, 7].into_iter().filter_map(ticks).sum::<f64>() * TICK
}

/// The read system calls of this process so far.
fn read_calls() -> f64 {
    let io = std::fs::read_to_string("/proc/self/io").unwrap_or_default();
    let count = |line: &str| line.strip_prefix("syscr: ")?.parse().ok();
    io.lines().find_map(count).unwrap_or_default()
}

/// Processor time of the living threads so far, in microseconds.
#[cfg(feature = "postgres")]
fn process_cpu() -> f64 {
    ProcessCpu::new(std::process::id()).read()
}

/// Reads the CPU time of a process from the scheduler, which counts nanoseconds for each thread.
#[derive(Debug)]
pub(crate) struct ProcessCpu {
    process: u32,
    /// The last reading of each thread. A thread that has ended keeps its entry, so that the sum does not fall.
    threads: BTreeMap<OsString, f64>,
}

impl ProcessCpu {
    pub(crate) fn new(process: u32) -> Self {
        Self {
            process,
            threads: BTreeMap::new(),
        }
    }

    /// The CPU time so far, in microseconds.
    pub(crate) fn read(&mut self) -> f64 {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.process));
        for thread in threads.into_iter().flatten().flatten() {
            let text = std::fs::read_to_string(thread.path().join("schedstat")).unwrap_or_default();
            if let Some(Ok(nanoseconds)) = text.split(' ').next().map(str::parse::<f64>) {
                self.threads.insert(thread.file_name(), nanoseconds);
            }
        }
        self.threads.values().sum::<f64>() / 1e3
    }
}
