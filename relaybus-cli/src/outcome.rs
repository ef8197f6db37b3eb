//! The result types of a command, which determine the exit code.

/// The result of a command that ran. `Clean` exits with 0, and `Found` with 1.
pub(crate) enum Outcome {
    Clean,
    Found,
}

/// Why a command could not run.
pub(crate) type Failure = Box<dyn std::error::Error>;
