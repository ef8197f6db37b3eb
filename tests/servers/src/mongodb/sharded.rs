//! A sharded cluster: a config server, two shards and `mongos`.

use std::io::{Error, Result};
use std::process::Command;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use super::wire::{Fields, ask, says, succeeds};
use super::{Mongodb, WRITABLE, program};
use crate::machine::{Folder, free_port};
use crate::process::Process;

/// The names of the shards.
pub const SHARDS: [&str; 2] = ["first", "second"];
/// Makes shards delete a migrated chunk's old copy promptly, because the chunk cannot migrate back until then.
const SHARD_ARGUMENTS: [&str; 2] = ["--shardsvr", "--setParameter=orphanCleanupDelaySecs=0"];

/// A running cluster, which stops on drop.
#[derive(Debug)]
pub struct Sharded {
    port: u16,
    _router: Process,
    /// The config server, and then the shards.
    sets: Vec<Mongodb>,
    _folder: Folder,
}

impl Sharded {
    /// Starts a cluster, and waits until it has both shards.
    ///
    /// # Errors
    /// When the programs are missing or fail.
    pub fn start() -> Result<Self> {
        Self::start_with(&[])
    }

    /// Like [`Self::start`], with further arguments for the shards.
    ///
    /// # Errors
    /// When the programs are missing or fail.
    pub fn start_with(arguments: &[&str]) -> Result<Self> {
        let config: Mongodb = Mongodb::named_set("config", 1, &["--configsvr"])?;
        let (port, folder): (u16, Folder) = (free_port()?, Folder::new("mongos")?);
        let mut command = Command::new(program()?.with_file_name("mongos"));
        command
            .args(["--bind_ip=127.0.0.1", "--nounixsocket", "--quiet"])
            .arg(format!("--port={port}"))
            .arg(format!("--configdb=config/127.0.0.1:{}", config.port(0)));
        let mut router: Process = Process::start(command, folder.path())?;
        router.wait_until(|| says(port, WRITABLE))?;
        let mut sets: Vec<Mongodb> = vec![config];
        for name in SHARDS {
            let shard: Mongodb =
                Mongodb::named_set(name, 1, &[&SHARD_ARGUMENTS, arguments].concat())?;
            let address: String = format!("{name}/127.0.0.1:{}", shard.port(0));
            router.wait_until(|| {
                let answer = ask(port, Fields::default().text("addShard", &address));
                answer.is_ok_and(|answer| answer.windows(10).any(|name| name == b"shardAdded"))
            })?;
            sets.push(shard);
        }
        Ok(Self {
            port,
            _router: router,
            sets,
            _folder: folder,
        })
    }

    /// The address for clients, without a database.
    pub fn url(&self) -> String {
        format!("mongodb://127.0.0.1:{}/?appName=tests", self.port)
    }

    /// One of the two shards.
    pub fn shard(&mut self, index: usize) -> &mut Mongodb {
        &mut self.sets[index + 1]
    }

    /// Delays every read of the second shard.
    ///
    /// # Errors
    /// When the shard rejects the fail point.
    pub fn slow_down(&self, millis: i32) -> Result<()> {
        let data = Fields::default()
            .texts("failCommands", &["aggregate", "find", "getMore"])
            .flag("failInternalCommands")
            .flag("blockConnection")
            .number("blockTimeMS", millis);
        let command = Fields::default()
            .text("configureFailPoint", "failCommand")
            .text("mode", "alwaysOn");
        let is_set = succeeds(self.sets[2].port(0), command.document("data", &data));
        is_set
            .then_some(())
            .ok_or_else(|| Error::other("could not slow down the shard"))
    }

    /// Shards the outbox and the keys of the store in `database` by hashed `_id`.
    ///
    /// # Errors
    /// When the cluster rejects that.
    pub fn shard_store(&self, database: &str) -> Result<()> {
        for namespace in namespaces(database) {
            let key = Fields::default().text("_id", "hashed");
            let command = Fields::default()
                .text("shardCollection", &namespace)
                .document("key", &key);
            if !succeeds(self.port, command) {
                return Err(Error::other(format!("could not shard `{namespace}`")));
            }
        }
        Ok(())
    }

    /// Moves chunks of the store in `database` back and forth, until the result is dropped.
    pub fn migrate(&self, database: &str) -> Migrations {
        let (port, namespaces) = (self.port, namespaces(database));
        let (running, stopped) = channel();
        let thread = std::thread::spawn(move || {
            let mut moved: usize = 0;
            for turn in 0_usize.. {
                let document = Fields::default().text("_id", &(turn / 4).to_string());
                let command = Fields::default()
                    .text("moveChunk", &namespaces[turn % 2])
                    .document("find", &document)
                    .text("to", SHARDS[turn / 2 % 2])
                    .flag("_waitForDelete");
                moved += usize::from(succeeds(port, command));
                if stopped.recv_timeout(Duration::from_millis(100))
                    != Err(RecvTimeoutError::Timeout)
                {
                    break;
                }
            }
            moved
        });
        Migrations { running, thread }
    }
}

fn namespaces(database: &str) -> [String; 2] {
    ["outbox", "keys"].map(|name| format!("{database}.relaybus_{name}"))
}

/// Chunk migrations that continue until this is dropped.
#[derive(Debug)]
pub struct Migrations {
    running: Sender<()>,
    thread: JoinHandle<usize>,
}

impl Migrations {
    /// Stops the migrations, and returns how many commands succeeded. In about half of those, the chunk was already on
    /// the target shard.
    pub fn stop(self) -> usize {
        drop(self.running);
        self.thread.join().unwrap_or(0)
    }
}
