//! The dashboard of relaybus, as an axum router.
