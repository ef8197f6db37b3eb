//! NATS servers with JetStream, built once from the makers' Go module.

mod request;

use std::fs;
use std::io::{Error, Result};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::machine::{Folder, free_port, listens, run};
use crate::process::Process;
use crate::service::{Service, Started};
use crate::tools;
use crate::wait::Wait;

pub use request::request;

/// One server, which accepts every client.
pub const SERVICE: Service = Service {
    name: "nats",
    variable: "RELAYBUS_TEST_NATS_URL",
    start: || {
        let nats = Nats::start(Version::Current, 1, "")?;
        let process = nats.nodes[0].process.id();
        Ok(Started::new(nats.urls(), nats).in_process(process))
    },
};

/// A release of the server. Each has a folder with its `go.mod`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// The release that the full suite uses.
    Current,
    /// The oldest supported release.
    Oldest,
}

/// One server or a cluster.
#[derive(Debug)]
pub struct Nats {
    nodes: Vec<Node>,
    folder: Folder,
}

#[derive(Debug)]
struct Node {
    process: Process,
    port: u16,
}

impl Nats {
    /// Starts `nodes` servers that have `settings` in their configuration, and waits until they work.
    ///
    /// # Errors
    /// When the server cannot be built or does not start.
    pub fn start(version: Version, nodes: usize, settings: &str) -> Result<Self> {
        // A new 2.10 cluster sometimes never admits its last server, so it is replaced.
        for _ in 0..5 {
            let nats = Self::launch(version, nodes, settings)?;
            if nodes == 1 || nats.can_replicate() {
                return Ok(nats);
            }
        }
        Err(Error::other("the NATS servers do not form a cluster"))
    }

    fn can_replicate(&self) -> bool {
        let config = self.stream("PROBE", "cluster.is.formed", "");
        let wait = Wait::at_most(Duration::from_secs(40)).every(Duration::from_millis(100));
        let created = wait.blocking(|| self.call_once("STREAM.CREATE.PROBE", &config));
        created.is_ok()
    }

    fn launch(version: Version, nodes: usize, settings: &str) -> Result<Self> {
        let (program, folder) = (build(version)?, Folder::new("nats")?);
        fs::write(folder.path().join("settings.conf"), settings)?;
        let peers: Vec<u16> = (0..nodes).map(|_| free_port()).collect::<Result<_>>()?;
        let routes: Vec<String> = peers
            .iter()
            .map(|port| format!("\"nats://127.0.0.1:{port}\""))
            .collect();
        let mut started = Vec::new();
        for (number, peer) in peers.iter().enumerate() {
            let (port, file) = (free_port()?, folder.path().join(format!("{number}.conf")));
            let mut text = format!(
                "server_name: n{number}\nlisten: \"127.0.0.1:{port}\"\njetstream {{ store_dir: data }}\ninclude settings.conf\n"
            );
            if nodes > 1 {
                // Without `no_advertise`, a client would find its way around a proxy.
                text += &format!(
                    "cluster {{ name: test, listen: \"127.0.0.1:{peer}\", no_advertise: true, routes: [{}] }}\n",
                    routes.join(", ")
                );
            }
            fs::write(&file, text)?;
            let mut command = Command::new(&program);
            command.arg("--config").arg(file);
            let mut process = Process::start(command, &folder.path().join(number.to_string()))?;
            process.wait_until(|| listens(port))?;
            started.push(Node { process, port });
        }
        Ok(Self {
            nodes: started,
            folder,
        })
    }

    /// The number of servers.
    pub fn nodes(&self) -> usize {
        self.nodes.len()
    }

    /// The `host:port` of a server.
    pub fn address(&self, node: usize) -> String {
        format!("127.0.0.1:{}", self.nodes[node].port)
    }

    /// The URLs of all servers, with commas between them.
    pub fn urls(&self) -> String {
        let url = |node| format!("nats://{}", self.address(node));
        (0..self.nodes()).map(url).collect::<Vec<_>>().join(",")
    }

    /// The process of a server.
    pub fn process(&mut self, node: usize) -> &mut Process {
        &mut self.nodes[node].process
    }

    /// Kills a server if it is running, and starts it again with its data.
    pub fn restart(&mut self, node: usize) -> Result<()> {
        let Node { process, port } = &mut self.nodes[node];
        process.restart()?;
        process.wait_until(|| listens(*port))
    }

    /// The folder in which a server keeps a stream's messages, without its consumers.
    pub fn messages_folder(&self, node: usize, stream: &str) -> PathBuf {
        let folder = format!("{node}/data/jetstream/$G/streams/{stream}/msgs");
        self.folder.path().join(folder)
    }

    /// Replaces the settings of the running servers.
    pub fn reload(&self, settings: &str) -> Result<()> {
        fs::write(self.folder.path().join("settings.conf"), settings)?;
        for Node { process, .. } in &self.nodes {
            let reloads = || {
                process
                    .output()
                    .matches("Reloaded server configuration")
                    .count()
            };
            let before = reloads();
            process.signal("HUP")?;
            patiently(|| {
                (reloads() > before)
                    .then(String::new)
                    .ok_or_else(|| Error::other(process.output()))
            })?;
        }
        Ok(())
    }

    /// Calls `$JS.API.<operation>` until it succeeds, because a cluster may be electing a leader. Returns the JSON.
    ///
    /// # Errors
    /// The last failure, after two minutes.
    pub fn call(&self, operation: &str, body: &str) -> Result<String> {
        patiently(|| self.call_once(operation, body))
    }

    fn call_once(&self, operation: &str, body: &str) -> Result<String> {
        let subject = format!("$JS.API.{operation}");
        let response = request(&self.address(0), &subject, b"", body.as_bytes())?;
        if response.contains("\"error\":{") {
            return Err(Error::other(format!("`{operation}` failed: {response}")));
        }
        Ok(response)
    }

    /// Creates a stream with a replica on every server. `settings` are further JSON members, such as `"max_msgs":1`.
    ///
    /// # Errors
    /// As [`Self::call`].
    pub fn add_stream(&self, name: &str, subject: &str, settings: &str) -> Result<()> {
        self.call(
            &format!("STREAM.CREATE.{name}"),
            &self.stream(name, subject, settings),
        )?;
        // Each server learns of the stream's subjects a little later. The stream rejects this probe.
        let (probe, headers) = (
            subject.replace(['*', '>'], "probe"),
            b"Nats-Expected-Stream: other\r\n",
        );
        (0..self.nodes()).try_for_each(|node| {
            patiently(|| request(&self.address(node), &probe, headers, b"")).map(drop)
        })
    }

    /// Replaces the settings of a stream.
    ///
    /// # Errors
    /// As [`Self::call`].
    pub fn update_stream(&self, name: &str, subject: &str, settings: &str) -> Result<()> {
        let config = self.stream(name, subject, settings);
        self.call(&format!("STREAM.UPDATE.{name}"), &config)
            .map(drop)
    }

    fn stream(&self, name: &str, subject: &str, settings: &str) -> String {
        let (replicas, comma) = (self.nodes(), if settings.is_empty() { "" } else { "," });
        format!(
            r#"{{"name":"{name}","subjects":["{subject}"],"num_replicas":{replicas}{comma}{settings}}}"#
        )
    }
}

fn patiently(attempt: impl FnMut() -> Result<String>) -> Result<String> {
    let wait = Wait::at_most(Duration::from_secs(120));
    wait.every(Duration::from_millis(100)).blocking(attempt)
}

fn build(version: Version) -> Result<PathBuf> {
    let (folder, number) = match version {
        Version::Current => ("current", "2.15.4"),
        Version::Oldest => ("oldest", "2.10.29"),
    };
    let tool = tools::once(&format!("nats-server-{number}"), |tool| {
        let module = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("src/nats")
            .join(folder);
        fs::create_dir(tool)?;
        // The build is optimised, because the benchmarks use it too.
        run(Command::new(tools::required("go", "Go 1.27")?)
            .args(["build", "-C"])
            .arg(module)
            .env("GOGC", "400")
            .args(["-buildvcs=false", "-ldflags=-s -w", "-o"])
            .arg(tool.join("nats-server"))
            .arg("github.com/nats-io/nats-server/v2"))
    })?;
    Ok(tool.join("nats-server"))
}
