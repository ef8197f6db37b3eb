//! Real servers for tests and benchmarks: each is installed, started in a folder, harmed and stopped.
