//! Measures the memory of a test in a process of its own, under a cap. It works only on Linux.

use std::io::{Error, Result};
use std::process::Command;

const VARIABLE: &str = "RELAYBUS_TEST_CAPPED";

/// In the process that [`capped`] started, returns its `argument`.
pub fn capped_argument() -> Option<String> {
    std::env::var(VARIABLE).ok()
}

/// The command that runs the calling test again, in a process that can allocate at most `cap` MiB.
///
/// # Errors
/// If the test program cannot be found.
pub fn capped(cap: u64, argument: &str) -> Result<Command> {
    let mut command = Command::new("sh");
    command
        .args(["-c", &format!("ulimit -d {} && exec \"$@\"", cap << 10), "sh"])
        .arg(std::env::current_exe()?)
        .args(["--exact", "--nocapture", std::thread::current().name().unwrap_or_default()])
        .env(VARIABLE, argument)
        // Freed memory then leaves the process at once, so that one measurement does not include another.
        .env("MALLOC_MMAP_THRESHOLD_", "131072");
    Ok(command)
}

/// Runs [`capped`], and prints its output.
///
/// # Errors
/// If that test fails.
pub fn run_capped(cap: u64, argument: &str) -> Result<()> {
    let output = capped(cap, argument)?.output()?;
    let [out, errors] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    println!("{out}");
    if !output.status.success() || !out.contains(" 1 passed") {
        return Err(Error::other(format!(
            "the test failed under a cap of {cap} MiB: {errors}"
        )));
    }
    Ok(())
}

/// Runs `work`, and returns the most memory that the process has held meanwhile, in MiB.
///
/// # Errors
/// If the process's status cannot be read.
pub async fn peak_of(work: impl Future<Output = ()>) -> Result<u64> {
    std::fs::write("/proc/self/clear_refs", "5")?;
    work.await;
    let status = std::fs::read_to_string("/proc/self/status")?;
    let peak = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:")?.strip_suffix("kB"));
    let kibibytes: u64 = peak
        .unwrap_or_default()
        .trim()
        .parse()
        .map_err(Error::other)?;
    Ok(kibibytes >> 10)
}
