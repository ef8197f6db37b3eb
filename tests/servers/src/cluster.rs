//! A PostgreSQL server with its own data folder, run from the distribution's binaries.
//!
//! PostgreSQL cannot run as root. If the tests run as root, the server runs as the package's user `postgres`.

use std::fs;
use std::io::{Error, Result};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::machine::{free_port, is_root, run};

/// Where distributions put the programs, by version.
const ROOT: &str = "/usr/lib/postgresql";

/// The folder with the binaries of the newest installed PostgreSQL version.
pub fn programs() -> Option<PathBuf> {
    let version = |path: &PathBuf| {
        path.file_name()
            .and_then(|name| name.to_str())
            .and_then(|name| name.parse::<u32>().ok())
    };
    let mut found: Vec<PathBuf> = fs::read_dir(ROOT)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .collect();
    found.retain(|path| path.join("bin/initdb").exists());
    found.sort_by_key(version);
    found.pop().map(|path| path.join("bin"))
}

/// A server and its data.
#[derive(Debug)]
pub struct Cluster {
    programs: PathBuf,
    folder: PathBuf,
    port: u16,
}

impl Cluster {
    /// The id of the running server's main process.
    pub(crate) fn process(&self) -> Option<u32> {
        let file: String = fs::read_to_string(self.folder.join("data/postmaster.pid")).ok()?;
        file.lines().next()?.parse().ok()
    }

    /// Initializes a data directory in `folder`, for a server that listens on a free local port.
    pub fn create(programs: PathBuf, folder: &Path, settings: &str) -> Result<Self> {
        fs::create_dir_all(folder)?;
        own(folder)?;
        run(Command::new("chmod").arg("700").arg(folder))?;
        let port = free_port()?;
        let cluster = Self {
            programs,
            folder: folder.to_owned(),
            port,
        };
        let options = [
            "-U",
            "postgres",
            "-A",
            "trust",
            "-E",
            "UTF8",
            "--locale=C",
            "-N",
        ];
        run(as_server(&cluster.programs.join("initdb"))
            .arg("-D")
            .arg(cluster.data())
            .args(options))?;
        cluster.configure(settings)?;
        Ok(cluster)
    }

    /// Creates a standby of this running server. The standby replicates until it is promoted.
    pub fn replica(&self, folder: &Path) -> Result<Self> {
        fs::create_dir_all(folder)?;
        own(folder)?;
        let replica = Self {
            programs: self.programs.clone(),
            folder: folder.to_owned(),
            port: free_port()?,
        };
        let options = [
            "-h",
            "127.0.0.1",
            "-U",
            "postgres",
            "-c",
            "fast",
            "-R",
            "-p",
        ];
        let mut copy = as_server(&self.programs.join("pg_basebackup"));
        run(copy
            .args(options)
            .arg(self.port.to_string())
            .arg("-D")
            .arg(replica.data()))?;
        replica.configure("")?;
        Ok(replica)
    }

    /// Promotes this standby to a primary.
    ///
    /// # Errors
    /// When the server is not a standby.
    pub fn promote(&self) -> Result<()> {
        run(self.control().args(["-w", "promote"]))
    }

    fn configure(&self, settings: &str) -> Result<()> {
        let address = format!(
            "listen_addresses = '127.0.0.1'\nport = {}\nunix_socket_directories = '{}'\n",
            self.port,
            self.folder.display()
        );
        run(as_server(Path::new("sh"))
            .args(["-c", "cat >> \"$1\"/postgresql.conf <<END\n$2\nEND", "sh"])
            .arg(self.data())
            .arg(format!("{settings}{address}")))
    }

    /// The address for clients.
    pub fn url(&self) -> String {
        format!("postgres://postgres@127.0.0.1:{}/postgres", self.port)
    }

    /// Starts the server, and waits until it accepts connections.
    pub fn start(&self) -> Result<()> {
        run(self
            .control()
            .arg("-l")
            .arg(self.folder.join("log"))
            .args(["-w", "start"]))
    }

    /// Starts the server in a private mount namespace, after running the shell script `mounts` there. Returns `false`
    /// if mounting is not permitted.
    pub fn start_after(&self, mounts: &str) -> Result<bool> {
        let apart = |script: &str| {
            let mut command = Command::new("unshare");
            command.args(["--mount", "sh", "-c", script, "sh"]);
            command
        };
        if run(&mut apart(mounts)).is_err() {
            return Ok(false);
        }
        let mut start = self.control();
        start
            .arg("-l")
            .arg(self.folder.join("log"))
            .args(["-w", "start"]);
        let mut command = apart(&format!("{mounts} && exec \"$@\""));
        // Discard the output, because a pipe would stay open for as long as the server runs.
        command
            .arg(start.get_program())
            .args(start.get_args())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let status = command.current_dir("/").stdin(Stdio::null()).status()?;
        if status.success() {
            Ok(true)
        } else {
            Err(Error::other(format!("the server does not start: {status}")))
        }
    }

    /// Stops the server. The mode `fast` shuts down cleanly, and `immediate` is like a crash.
    pub fn stop(&self, mode: &str) -> Result<()> {
        run(self.control().args(["-m", mode, "-w", "stop"]))
    }

    /// Starts a watchdog that stops the server when the result is dropped or this process ends, even by a kill.
    pub fn keeper(&self) -> Result<Keeper> {
        let mut stop = self.control();
        stop.args(["-m", "immediate", "-w", "stop"]);
        // The shell waits for its input to close, which happens however this process ends. It ignores terminal signals.
        let mut keeper = Command::new("sh");
        keeper
            .args(["-c", "trap '' INT HUP TERM; cat; \"$@\"", "sh"])
            .arg(stop.get_program())
            .args(stop.get_args());
        let child = keeper
            .current_dir("/")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Keeper(child))
    }

    fn control(&self) -> Command {
        let mut command = as_server(&self.programs.join("pg_ctl"));
        command.arg("-D").arg(self.data());
        command
    }

    fn data(&self) -> PathBuf {
        self.folder.join("data")
    }
}

/// Stops a server; see [`Cluster::keeper`].
#[derive(Debug)]
pub struct Keeper(Child);

impl Drop for Keeper {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        // If the server did not stop, the check for leftover processes reports it.
        let _ = self.0.wait();
    }
}

/// Makes the server's user the owner of a folder and its contents.
pub fn own(folder: &Path) -> Result<()> {
    if is_root() {
        run(Command::new("chown")
            .args(["-R", "postgres:postgres"])
            .arg(folder))
    } else {
        Ok(())
    }
}

/// A command that runs as the server's user.
pub fn as_server(program: &Path) -> Command {
    if !is_root() {
        return Command::new(program);
    }
    let mut command = Command::new("setpriv");
    command
        .args(["--reuid=postgres", "--regid=postgres", "--clear-groups"])
        .arg(program);
    command
}
