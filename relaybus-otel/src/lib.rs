//! OpenTelemetry metrics and traces of relaybus.
