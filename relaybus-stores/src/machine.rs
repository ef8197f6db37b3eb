//! Which machine this is, and since which start: the clock that leases are measured by
//! counts from there.

use std::sync::OnceLock;

/// Whether the stores rely on Linux's shared clock and prompt file notifications.
///
/// `cargo xtask release platforms` sets the variable to test the behaviour of other systems on Linux.
pub(crate) const IS_LINUX: bool = cfg!(any(target_os = "linux", target_os = "android"))
    && option_env!("RELAYBUS_TEST_FALLBACKS").is_none();

/// Names the clock that all processes of this machine share until it is started again; nothing
/// where no such clock is known.
pub(crate) fn clock_name() -> Option<&'static str> {
    static NAME: OnceLock<Option<String>> = OnceLock::new();
    if !IS_LINUX {
        return None;
    }
    NAME.get_or_init(|| {
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        // A container may have a clock of its own.
        let space = std::fs::read_link("/proc/self/ns/time")
            .map_or_else(|_| String::new(), |link| link.display().to_string());
        Some(format!("{} {space}", boot.trim()))
    })
    .as_deref()
}

/// The same, or a name of this process alone where the machine has no such clock.
#[cfg(any(feature = "mongodb-any-bson", feature = "postgres"))]
pub(crate) fn clock_name_or_own() -> &'static str {
    use std::hash::{BuildHasher, RandomState};
    static OWN: OnceLock<String> = OnceLock::new();
    clock_name().unwrap_or_else(|| {
        OWN.get_or_init(|| format!("process {:016x}", RandomState::new().hash_one(0)))
    })
}
