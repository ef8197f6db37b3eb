//! A simulated wall clock that jumps while the processes work. A file holds its offset from the real clock.
//!
//! The journal and the processes' timers use the real clock.

use std::path::{Path, PathBuf};
use std::time::Duration;

use relaybus::clock::{Clock, SystemClock, Timestamp};

const FILE: &str = "clock";
/// The sizes of the clock's jumps, in milliseconds.
const STEPS: [i64; 4] = [20, 900, 30_000, 3_600_000];

/// The clock as a process reads it.
pub(super) struct WallClock {
    file: PathBuf,
    machine: SystemClock,
}

impl WallClock {
    pub(super) fn of(folder: &Path) -> Self {
        Self {
            file: folder.join(FILE),
            machine: SystemClock::default(),
        }
    }
}

impl Clock for WallClock {
    fn now(&self) -> Timestamp {
        Timestamp::from_micros(self.machine.now().as_micros() + ahead(&self.file))
    }

    fn monotonic(&self) -> Duration {
        self.machine.monotonic()
    }
}

fn ahead(file: &Path) -> i64 {
    std::fs::read_to_string(file)
        .ok()
        .and_then(|text| text.trim().parse().ok())
        .unwrap_or(0)
}

/// The parent's control of the simulated clock.
pub(super) struct Hand {
    folder: PathBuf,
    most: i64,
}

impl Hand {
    pub(super) fn new(folder: &Path) -> std::io::Result<Self> {
        let hand = Self {
            folder: folder.to_owned(),
            most: 0,
        };
        hand.set(0)?;
        Ok(hand)
    }

    /// Makes the clock jump forward or back.
    pub(super) fn step(&mut self, rng: &mut fastrand::Rng) -> std::io::Result<()> {
        let millis = STEPS[rng.usize(..STEPS.len())] * if rng.bool() { 1 } else { -1 };
        let ahead = ahead(&self.folder.join(FILE)) + millis * 1_000;
        self.most = self.most.max(ahead);
        self.set(ahead)
    }

    /// Restores the clock's largest offset, so that deliveries that were delayed under that offset become due.
    pub(super) fn rest(&self) -> std::io::Result<()> {
        self.set(self.most)
    }

    /// Writes the offset atomically, so that a reader never sees a partial file.
    fn set(&self, micros: i64) -> std::io::Result<()> {
        let new = self.folder.join("clock.new");
        std::fs::write(&new, micros.to_string())?;
        std::fs::rename(new, self.folder.join(FILE))
    }
}
