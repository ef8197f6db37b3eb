//! Reads CPU times from `/proc`. Without `/proc`, every time is zero.

use std::fs;
use std::time::Duration;

/// The unit of the times in `/proc`, which is the same on every Linux system.
const TICK: Duration = Duration::from_millis(10);

/// The CPU time that all processes of the machine have used since it started.
pub(crate) fn of_machine() -> Duration {
    let stat: String = fs::read_to_string("/proc/stat").unwrap_or_default();
    let times: Vec<&str> = stat.split_whitespace().skip(1).take(7).collect();
    // Skips the fourth and fifth columns, which are idle time and I/O wait.
    [0, 1, 2, 5, 6]
        .iter()
        .filter_map(|index| times.get(*index))
        .map(|ticks| time(ticks))
        .sum()
}

/// Waits until a child has exited, and returns the CPU time of it and of the processes that it has waited for. The caller
/// must not have waited for the child yet.
pub(crate) fn at_exit(child: u32) -> Duration {
    loop {
        match Process::read(child) {
            Some(process) if !process.has_exited => std::thread::sleep(2 * TICK),
            process => return process.map_or(Duration::ZERO, |process| process.time),
        }
    }
}

/// The CPU time of these running processes and all their descendants.
pub(crate) fn of_tree(roots: &[u32]) -> Duration {
    let all: Vec<Process> = Process::all();
    let mut tree: Vec<&Process> = all.iter().filter(|one| roots.contains(&one.id)).collect();
    let mut next: usize = 0;
    while let Some(parent) = tree.get(next).map(|parent| parent.id) {
        tree.extend(all.iter().filter(|one| one.parent == parent));
        next += 1;
    }
    tree.iter().map(|one| one.time).sum()
}

#[derive(Debug, PartialEq, Eq)]
struct Process {
    id: u32,
    parent: u32,
    has_exited: bool,
    /// The CPU time of the process and of the children that it has waited for.
    time: Duration,
}

impl Process {
    fn all() -> Vec<Self> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        entries
            .filter_map(|entry| Self::read(entry.file_name().to_str()?.parse().ok()?))
            .collect()
    }

    fn read(id: u32) -> Option<Self> {
        Self::parse(&fs::read_to_string(format!("/proc/{id}/stat")).ok()?)
    }

    fn parse(stat: &str) -> Option<Self> {
        let (id, rest) = stat.split_once(" (")?;
        let (_name, rest) = rest.rsplit_once(") ")?;
        let fields: Vec<&str> = rest.split(' ').collect();
        Some(Self {
            id: id.parse().ok()?,
            parent: fields.get(1)?.parse().ok()?,
            has_exited: fields.first() == Some(&"Z"),
            time: fields.get(11..15)?.iter().map(|ticks| time(ticks)).sum(),
        })
    }
}

fn time(ticks: &str) -> Duration {
    TICK.saturating_mul(ticks.parse().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::{Duration, Process};

    #[test]
    fn the_cpu_time_of_a_process_includes_its_exited_children() {
        let stat: &str = "7 (a (b) c) Z 1 7 7 0 -1 4194304 91 0 0 0 100 20 3000 4 20 0";
        let expected = Process {
            id: 7,
            parent: 1,
            has_exited: true,
            time: Duration::from_millis(31_240),
        };
        assert_eq!(Process::parse(stat), Some(expected));
    }
}
