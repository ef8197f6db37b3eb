//! How a command ends.

/// How a command ended.
pub(crate) enum Outcome {
    Clean,
    Found,
}

/// Why a command could not run.
pub(crate) type Failure = Box<dyn std::error::Error>;
