//! Compile error for `cron!`: each mistake in a schedule is one error, on the argument that is wrong.

use relaybus::recurring::cron;

fn main() {
    let _ = cron!("30 25 * * *", "UTC");
    let _ = cron!("30 2 * *", "UTC");
    let _ = cron!("30 2 * * *", "Europe/Berln");
    let _ = cron!("30 2 * * *");
    let _ = cron!(EXPRESSION, "UTC");
    let _ = cron!("*/90 * * * *", "UTC");
    let _ = cron!("@daily", "Etc/Unknown");
}
