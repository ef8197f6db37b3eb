//! MongoDB's `mongod`, from conda-forge: alone or as a replica set, with its fail points.

mod sharded;
mod wire;

use std::io::{Error, Result};
use std::path::{Path, PathBuf};
use std::process::Command;

pub use self::sharded::{Migrations, SHARDS, Sharded};
use self::wire::{Fields, ask, says};
use crate::machine::{Folder, free_port, listens, variable};
use crate::process::{Process, eventually};
use crate::service::{Service, Started};
use crate::tools;

/// The environment variable that selects another MongoDB version from conda-forge.
pub const VERSION_VARIABLE: &str = "RELAYBUS_TEST_MONGODB_VERSION";
/// conda-forge's 8.0.23 is a debug build: too slow for every run, and useless for a benchmark.
const VERSION: &str = "7.0.34";
const SET: &str = "rs0";
const WRITABLE: &str = "isWritablePrimary";

/// The shared MongoDB server: a replica set with one member.
pub const SERVICE: Service = Service {
    name: "mongodb",
    variable: "RELAYBUS_TEST_MONGODB_URL",
    start: || {
        // A transaction that one test abandons must end before the first `drain` of another stops waiting for it.
        let lifetime = "--setParameter=transactionLifetimeLimitSeconds=20";
        Mongodb::replica_set_with(1, &[lifetime]).map(|mut server| {
            let process: Option<u32> = server.process(0).id();
            Started::new(server.url(), server).in_process(process)
        })
    },
};

/// The path of `mongod` from conda-forge. Falls back to `PATH`, unless a specific version was requested.
pub fn program() -> Result<PathBuf> {
    let asked = variable(VERSION_VARIABLE);
    match tools::conda("mongodb", asked.as_deref().unwrap_or(VERSION)) {
        Ok(prefix) => Ok(prefix.join("bin/mongod")),
        Err(error) if asked.is_some() => Err(error),
        Err(error) => tools::on_path("mongod")
            .ok_or_else(|| Error::other(format!("{error}; a `mongod` on PATH would do too"))),
    }
}

/// One or more servers, which are stopped and deleted on drop. Members are numbered from 0.
#[derive(Debug)]
pub struct Mongodb {
    members: Vec<Member>,
    replicated: bool,
    _folder: Folder,
}

#[derive(Debug)]
struct Member {
    port: u16,
    process: Process,
}

impl Mongodb {
    /// Starts a standalone server, which does not support transactions.
    ///
    /// # Errors
    /// When the program is missing or fails.
    pub fn standalone() -> Result<Self> {
        Self::start(1, &[])
    }

    /// Starts a replica set, and returns when it has a primary that all others follow.
    ///
    /// # Errors
    /// When the program is missing or fails.
    pub fn replica_set(members: usize) -> Result<Self> {
        Self::replica_set_with(members, &[])
    }

    /// Like [`Self::replica_set`], with further arguments for `mongod`.
    ///
    /// # Errors
    /// When the program is missing or fails.
    pub fn replica_set_with(members: usize, arguments: &[&str]) -> Result<Self> {
        Self::named_set(SET, members, arguments)
    }

    fn named_set(name: &str, members: usize, arguments: &[&str]) -> Result<Self> {
        let arguments = [&["--replSet", name, "--oplogSize=256"], arguments].concat();
        let mut set = Self::start(members, &arguments)?;
        set.replicated = true;
        let hosts = set
            .hosts()
            .zip(0..)
            .map(|(host, id)| Fields::default().number("_id", id).text("host", &host));
        // By default a fail-over takes ten seconds.
        let settings = Fields::default()
            .number("electionTimeoutMillis", 2000)
            .number("heartbeatIntervalMillis", 500);
        let config = Fields::default()
            .text("_id", name)
            .array("members", hosts)
            .document("settings", &settings);
        let first = set.port(0);
        set.process(0).wait_until(|| {
            // The command is rejected while a member is starting, and after the set has been initiated.
            let _ = ask(
                first,
                Fields::default().document("replSetInitiate", &config),
            );
            serves(first)
        })?;
        set.members.iter_mut().try_for_each(Member::wait)?;
        set.primary()?;
        Ok(set)
    }

    fn start(count: usize, arguments: &[&str]) -> Result<Self> {
        let (program, folder) = (program()?, Folder::new("mongodb")?);
        let mut members = (0..count)
            .map(|index| Member::start(&program, &folder.path().join(index.to_string()), arguments))
            .collect::<Result<Vec<_>>>()?;
        for Member { port, process } in &mut members {
            process.wait_until(|| listens(*port))?;
        }
        Ok(Self {
            members,
            replicated: false,
            _folder: folder,
        })
    }

    /// The address for clients, without a database.
    pub fn url(&self) -> String {
        let hosts = self.hosts().collect::<Vec<_>>().join(",");
        if self.replicated {
            format!("mongodb://{hosts}/?replicaSet={SET}")
        } else {
            format!("mongodb://{hosts}/?directConnection=true")
        }
    }

    fn hosts(&self) -> impl Iterator<Item = String> {
        self.members
            .iter()
            .map(|member| format!("127.0.0.1:{}", member.port))
    }

    /// The port of a member.
    pub fn port(&self, member: usize) -> u16 {
        self.members[member].port
    }

    /// The process of a member, for injecting faults.
    pub fn process(&mut self, member: usize) -> &mut Process {
        &mut self.members[member].process
    }

    /// Waits until a primary is elected, and returns its index.
    pub fn primary(&self) -> Result<usize> {
        let mut found = None;
        eventually(|| {
            found = self
                .members
                .iter()
                .position(|member| says(member.port, WRITABLE));
            found.is_some()
        });
        found.ok_or_else(|| Error::other("the replica set elects no primary"))
    }

    /// Asks a primary to hand over to another member, as an operator does before maintenance.
    ///
    /// # Errors
    /// When it stays primary.
    pub fn step_down(&mut self, member: usize) -> Result<()> {
        let port = self.port(member);
        self.process(member).wait_until(|| {
            // The command is rejected until a secondary has caught up.
            let command = Fields::default().number("replSetStepDown", 3);
            let _ = ask(port, command.number("secondaryCatchUpPeriodSecs", 1));
            says(port, "secondary")
        })
    }

    /// Kills a member if it runs, starts it on its data, and waits until it is primary or secondary.
    ///
    /// # Errors
    /// When it does not start.
    pub fn restart(&mut self, member: usize) -> Result<()> {
        self.process(member).restart()?;
        self.members[member].wait()
    }
}

impl Member {
    fn start(program: &Path, folder: &Path, arguments: &[&str]) -> Result<Self> {
        let port = free_port()?;
        // Each collection and index is an open file, and tests make thousands.
        let mut command = Command::new("sh");
        command
            .args(["-c", "ulimit -n \"$(ulimit -Hn)\"; exec \"$0\" \"$@\""])
            .arg(program);
        command
            .arg("--dbpath")
            .arg(folder)
            .arg(format!("--port={port}"));
        command.args([
            "--bind_ip=127.0.0.1",
            "--nounixsocket",
            "--quiet",
            "--wiredTigerCacheSizeGB=1",
            "--setParameter=enableTestCommands=1",
            "--setParameter=diagnosticDataCollectionEnabled=false",
            "--setParameter=shutdownTimeoutMillisForSignaledShutdown=100",
            // Make queries yield the CPU less often. With the default of 10 ms, a 20 ms query takes seconds on a busy
            // machine.
            "--setParameter=internalQueryExecYieldPeriodMS=1000",
            // The files of a dropped collection are kept for this long.
            "--setParameter=minSnapshotHistoryWindowInSeconds=5",
        ]);
        command.args(arguments);
        Ok(Self {
            port,
            process: Process::start(command, folder)?,
        })
    }

    fn wait(&mut self) -> Result<()> {
        self.process.wait_until(|| serves(self.port))
    }
}

fn serves(port: u16) -> bool {
    says(port, WRITABLE) || says(port, "secondary")
}
