//! Identifies the monotonic clock that measures this process's leases. That clock counts from the machine's boot, so
//! two processes can compare its readings only if they run on the same machine and since the same boot.

use std::sync::OnceLock;

/// Whether the stores may rely on two features of Linux: a monotonic clock that all processes share, and prompt
/// notifications of file changes.
///
/// `cargo xtask release platforms` sets `RELAYBUS_TEST_FALLBACKS` to test the behaviour of other systems on Linux.
pub(crate) const IS_LINUX: bool = cfg!(any(target_os = "linux", target_os = "android"))
    && option_env!("RELAYBUS_TEST_FALLBACKS").is_none();

/// Returns a name for the monotonic clock that the processes of this machine share until it reboots. The name consists
/// of the boot id and the time namespace. Returns `None` if no shared clock can be identified, as on other systems.
pub(crate) fn clock_name() -> Option<&'static str> {
    static NAME: OnceLock<Option<String>> = OnceLock::new();
    if !IS_LINUX {
        return None;
    }
    NAME.get_or_init(|| {
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        // A container may run in its own time namespace, whose monotonic clock is offset from the host's.
        let space = std::fs::read_link("/proc/self/ns/time")
            .map_or_else(|_| String::new(), |link| link.display().to_string());
        Some(format!("{} {space}", boot.trim()))
    })
    .as_deref()
}

/// Like [`clock_name`], but falls back to a random name that is unique to this process.
#[cfg(any(feature = "mongodb-any-bson", feature = "postgres"))]
pub(crate) fn clock_or_process_name() -> &'static str {
    use std::hash::{BuildHasher, RandomState};
    static OWN: OnceLock<String> = OnceLock::new();
    clock_name().unwrap_or_else(|| {
        OWN.get_or_init(|| format!("process {:016x}", RandomState::new().hash_one(0)))
    })
}
