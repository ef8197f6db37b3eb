//! The PostgreSQL server that tests share. If the tests run as root, they install Debian's package when it is missing.

use std::io;
use std::path::PathBuf;
use std::process::Command;

use crate::cluster::{self, Cluster};
use crate::machine::Folder;
use crate::service::{Service, Started};
use crate::{pgbouncer, programs};

/// A server with [`SETTINGS`].
pub const SERVICE: Service = Service {
    name: "postgres",
    variable: "RELAYBUS_TEST_POSTGRES_URL",
    start: || with_settings(SETTINGS),
};

/// Settings for a small server without durability. Tests that need durability enable it themselves.
pub const SETTINGS: &str = "fsync = off\nsynchronous_commit = off\nfull_page_writes = off\n\
    shared_buffers = 128MB\nmax_connections = 300\nwal_level = logical\nautovacuum_naptime = 5\n";

/// Returns the folder of PostgreSQL's binaries, installing them first if they are missing.
pub fn install() -> Result<PathBuf, Box<dyn std::error::Error>> {
    let otherwise = "run the tests that need it elsewhere (`RELAYBUS_TEST_POSTGRES_URL` names a server for most of them)";
    programs::ensure("postgresql", otherwise, cluster::programs)
}

/// Returns the path of PgBouncer, installing it first if it is missing.
pub fn install_pooler() -> Result<PathBuf, Box<dyn std::error::Error>> {
    programs::ensure(
        "pgbouncer",
        "run the tests that need it elsewhere",
        pgbouncer::program,
    )
}

/// Installs libpq, which Diesel links to, if it is missing and that is possible.
///
/// # Errors
///
/// When it is missing and cannot be installed.
pub fn install_client_library() -> Result<(), Box<dyn std::error::Error>> {
    programs::ensure("libpq-dev", "run only `cargo test`", || {
        let folder = Command::new("pg_config")
            .arg("--libdir")
            .output()
            .ok()?
            .stdout;
        let folder = PathBuf::from(String::from_utf8_lossy(&folder).trim());
        let names: [&str; 2] = ["libpq.so", "libpq.dylib"];
        names
            .iter()
            .any(|name| folder.join(name).exists())
            .then_some(())
    })
}

/// Starts a server of the distribution with these lines of `postgresql.conf`.
///
/// # Errors
///
/// When its programs are missing or fail.
pub fn with_settings(settings: &str) -> io::Result<Started> {
    let programs = install().map_err(|error| io::Error::other(error.to_string()))?;
    start(programs, Folder::new("postgres")?, settings)
}

/// Starts a server from the binaries in the folder `programs`.
pub fn start(programs: PathBuf, folder: Folder, settings: &str) -> io::Result<Started> {
    let cluster = Cluster::create(programs, folder.path(), settings)?;
    let keeper = cluster.keeper()?;
    cluster.start()?;
    Ok(Started::new(cluster.url(), (keeper, folder)).in_process(cluster.process()))
}
