//! A sharded cluster: a config server, two shards and `mongos`.

use std::io::Result;
use std::process::Command;

use super::wire::{Fields, ask, says};
use super::{Mongodb, WRITABLE, program};
use crate::machine::{Folder, free_port};
use crate::process::Process;

/// A running cluster. It ends with the value.
#[derive(Debug)]
pub struct Sharded {
    port: u16,
    _router: Process,
    _sets: Vec<Mongodb>,
    _folder: Folder,
}

impl Sharded {
    /// Starts one, and returns when it has both shards.
    ///
    /// # Errors
    /// When the programs are missing or fail.
    pub fn start() -> Result<Self> {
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
        for name in ["first", "second"] {
            let shard: Mongodb = Mongodb::named_set(name, 1, &["--shardsvr"])?;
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
            _sets: sets,
            _folder: folder,
        })
    }

    /// The address for clients, without a database.
    pub fn url(&self) -> String {
        format!("mongodb://127.0.0.1:{}/?appName=tests", self.port)
    }
}
