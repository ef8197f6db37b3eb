//! Helpers that all servers use: free ports, temporary folders and commands.

use std::collections::hash_map::RandomState;
use std::fs::{self, File};
use std::hash::BuildHasher;
use std::io::{Error, Result};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

/// The value of a variable of the environment, unless it is empty.
pub fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Whether something accepts connections on this port.
pub fn listens(port: u16) -> bool {
    TcpStream::connect(("127.0.0.1", port)).is_ok()
}

/// Reserves a free port for the lifetime of this process. The port is below the ephemeral range, so a server that
/// restarts finds it free again.
///
/// # Errors
/// When 100 random ports are all in use.
pub fn free_port() -> Result<u16> {
    const PORTS: std::ops::Range<u16> = 20_000..32_000;
    // A server may take seconds to bind its TCP port, so reserve the number by binding the same UDP port.
    static RESERVED: Mutex<Vec<UdpSocket>> = Mutex::new(Vec::new());
    let mut last = Error::other("no port was tried");
    for _ in 0..100 {
        let offset = chance() % u64::from(PORTS.end - PORTS.start);
        let port = PORTS.start + u16::try_from(offset).unwrap_or_default();
        let address = ("127.0.0.1", port);
        match UdpSocket::bind(address).and_then(|udp| TcpListener::bind(address).map(|_| udp)) {
            Ok(udp) => {
                RESERVED
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .push(udp);
                return Ok(port);
            }
            Err(error) => last = error,
        }
    }
    Err(last)
}

pub(crate) fn chance() -> u64 {
    RandomState::new().hash_one(std::process::id())
}

/// Takes an exclusive lock on this file, waiting for other threads and processes if necessary.
pub(crate) fn lock(path: &Path) -> Result<File> {
    let file = File::create(path)?;
    file.lock()?;
    Ok(file)
}

/// A temporary folder that is deleted on drop. In a struct, declare it after the server that uses it.
#[derive(Debug)]
pub struct Folder(PathBuf);

impl Folder {
    /// Creates an empty folder whose name contains `name`.
    pub fn new(name: &str) -> Result<Self> {
        let path = std::env::temp_dir().join(format!("relaybus-{name}-{:x}", chance()));
        fs::create_dir(&path)?;
        Ok(Self(path))
    }

    /// The folder's path.
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        // If this fails, the system's cleanup of temporary files removes the folder.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Whether this process runs as root.
pub fn is_root() -> bool {
    let id = Command::new("id").arg("-u").output();
    id.is_ok_and(|output| output.stdout.trim_ascii() == b"0")
}

/// A command that runs its arguments in a new mount namespace, in which `source` is mounted at `target`. Returns `None` if
/// the system allows neither that nor a user namespace.
pub fn with_bind_mount(source: &Path, target: &Path) -> Option<Command> {
    let container = || {
        let mut command = Command::new("unshare");
        command.args((!is_root()).then_some("--map-root-user"));
        command.args([
            "--mount",
            "sh",
            "-c",
            r#"mount --bind "$0" "$1" && shift && exec "$@""#,
        ]);
        command.args([source, target]);
        command
    };
    let probe = container().arg("true").output().ok()?;
    probe.status.success().then(container)
}

/// Runs a command in `/` with no input, and waits for it to exit.
///
/// # Errors
/// When the command fails. The error contains its output.
pub fn run(command: &mut Command) -> Result<()> {
    let output = command.current_dir("/").stdin(Stdio::null()).output()?;
    if output.status.success() {
        return Ok(());
    }
    let words = String::from_utf8_lossy(if output.stderr.is_empty() {
        &output.stdout
    } else {
        &output.stderr
    })
    .trim()
    .to_owned();
    Err(Error::other(format!(
        "`{}` ended with {}: {words}",
        command.get_program().display(),
        output.status
    )))
}
