//! A PgBouncer in transaction mode, in front of a server.

use std::fs;
use std::io::{Error, Result};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::cluster::{as_server, own};
use crate::machine::{free_port, run};
use crate::tools;

/// Where distributions put the program.
const PROGRAMS: [&str; 2] = ["/usr/sbin/pgbouncer", "/usr/bin/pgbouncer"];
/// The timeout for PgBouncer's startup.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The path of PgBouncer, if it is installed.
pub fn program() -> Option<PathBuf> {
    PROGRAMS
        .iter()
        .map(PathBuf::from)
        .find(|path| path.exists())
}

/// Copies a PgBouncer that supports `max_prepared_statements` into `folder`, and returns its program. It comes from Debian 13
/// with its libraries, because Debian 12 has only version 1.18.
///
/// # Errors
/// When the machine has no Debian package source, or the download fails.
pub fn with_prepared_statements(folder: &Path) -> Result<PathBuf> {
    let unpacked = tools::once("pgbouncer-trixie", |tool| {
        let script = include_str!("unpack_pgbouncer.sh");
        run(Command::new("sh").args(["-c", script, "sh"]).arg(tool))
    })?;
    // The server's user may be unable to read the target folder.
    let copy = folder.join("programs");
    run(Command::new("cp").arg("-a").arg(unpacked).arg(&copy))?;
    Ok(copy.join("pgbouncer"))
}

/// A running PgBouncer. It stops on drop or when this process ends, even by a kill.
#[derive(Debug)]
pub struct Pooler {
    keeper: Child,
    port: u16,
}

impl Pooler {
    /// Starts PgBouncer in front of `server`, which is a host and a port. `folder` is created now and deleted when
    /// PgBouncer stops. `settings` are additional lines of its configuration. Transactions use the server's sessions
    /// round-robin.
    pub fn start(
        program: &Path,
        folder: &Path,
        server: (&str, u16),
        settings: &str,
    ) -> Result<Self> {
        let port = free_port()?;
        fs::create_dir(folder)?;
        let (file, log) = (folder.join("pgbouncer.ini"), folder.join("pgbouncer.log"));
        let text = format!(
            "[databases]\n* = host={} port={} user=postgres\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\n\
             unix_socket_dir =\nlogfile = {}\nauth_type = any\npool_mode = transaction\nmax_client_conn = 2000\n\
             default_pool_size = 20\nserver_round_robin = 1\n{settings}\n",
            server.0,
            server.1,
            log.display()
        );
        fs::write(&file, text)?;
        own(folder)?;
        let mut command = as_server(program);
        command.arg("-q").arg(&file);
        // The shell waits for its input to close, which happens however this process ends.
        let mut keeper = Command::new("sh");
        keeper.args([
            "-c",
            "trap '' INT HUP TERM; f=$1; shift; \"$@\" & cat; kill -KILL $!; wait; rm -rf \"$f\"",
            "sh",
        ]);
        keeper
            .arg(folder)
            .arg(command.get_program())
            .args(command.get_args())
            .current_dir("/");
        keeper
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let pooler = Self {
            keeper: keeper.spawn()?,
            port,
        };
        let began = Instant::now();
        while TcpStream::connect(("127.0.0.1", port)).is_err() {
            if began.elapsed() > WAIT_TIMEOUT {
                let said = fs::read_to_string(&log).unwrap_or_default();
                return Err(Error::other(format!(
                    "`{}` does not start: {}",
                    program.display(),
                    said.trim()
                )));
            }
            // sleep: PgBouncer does not signal when it is listening, so poll its port.
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(pooler)
    }

    /// The port for clients.
    pub fn port(&self) -> u16 {
        self.port
    }
}

impl Drop for Pooler {
    fn drop(&mut self) {
        drop(self.keeper.stdin.take());
        let _ = self.keeper.wait();
    }
}
