//! What every server needs of the machine: ports, folders, commands.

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

/// A port that nobody listens on, below those that the system gives to whoever asks for any: a
/// server that is restarted finds it free again. No other caller gets it while this process lives.
///
/// # Errors
/// When many are taken.
pub fn free_port() -> Result<u16> {
    const PORTS: std::ops::Range<u16> = 20_000..32_000;
    // A server may take seconds to listen. The UDP port of the same number is its reservation.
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

fn chance() -> u64 {
    RandomState::new().hash_one(std::process::id())
}

/// Waits until no other thread or process holds this file, and holds it.
pub(crate) fn lock(path: &Path) -> Result<File> {
    let file = File::create(path)?;
    file.lock()?;
    Ok(file)
}

/// A temporary folder, deleted with the value. In a struct it belongs after the server that uses it.
#[derive(Debug)]
pub struct Folder(PathBuf);

impl Folder {
    /// Makes an empty one, with `name` in its name.
    ///
    /// # Errors
    /// When the system refuses.
    pub fn new(name: &str) -> Result<Self> {
        let path = std::env::temp_dir().join(format!("relaybus-{name}-{:x}", chance()));
        fs::create_dir(&path)?;
        Ok(Self(path))
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        // What cannot be removed is left to the system's own cleaning of its temporary folder.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Whether this process may do everything.
pub fn is_root() -> bool {
    let id = Command::new("id").arg("-u").output();
    id.is_ok_and(|output| output.stdout.trim_ascii() == b"0")
}

/// Runs a command to its end, without the caller's folder and input.
///
/// # Errors
/// What it said when it failed.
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
