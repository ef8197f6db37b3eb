//! The distribution's Prometheus, which scrapes several times a second, and its `promtool`.

use std::fs;
use std::io::{Error, Read, Result, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::machine::{Folder, free_port};
use crate::process::Process;
use crate::{programs, tools};

/// A running server.
#[derive(Debug)]
pub struct Prometheus {
    process: Process,
    port: u16,
    _folder: Folder,
}

impl Prometheus {
    /// Starts a server that scrapes `targets`, each a host and port, and evaluates a file of rules.
    ///
    /// # Errors
    /// When it cannot be installed or started.
    pub fn start(targets: &[&str], rules: &Path) -> Result<Self> {
        let mut command = Command::new(program("prometheus")?);
        let (folder, port) = (Folder::new("prometheus")?, free_port()?);
        let settings = format!(
            "global: {{ scrape_interval: 500ms, evaluation_interval: 500ms }}\nrule_files: [{rules:?}]\n\
             scrape_configs: [{{ job_name: tests, static_configs: [{{ targets: {targets:?} }}] }}]\n"
        );
        fs::write(folder.path().join("settings.yml"), settings)?;
        command.args(["--config.file=settings.yml", "--storage.tsdb.path=data"]);
        command.arg(format!("--web.listen-address=127.0.0.1:{port}"));
        Ok(Self {
            process: Process::start(command, folder.path())?,
            port,
            _folder: folder,
        })
    }

    /// Waits until `query` returns at least one series.
    ///
    /// # Errors
    /// When the wait times out. The error contains the last response.
    pub fn wait_for(&mut self, query: &str) -> Result<()> {
        let mut answer = String::new();
        let waited = self.process.wait_until(|| {
            answer = ask(self.port, query).unwrap_or_else(|error| error.to_string());
            answer.contains(r#""result":[{"#)
        });
        waited.map_err(|error| Error::other(format!("`{query}` gives `{answer}`: {error}")))
    }
}

fn ask(port: u16, query: &str) -> Result<String> {
    let query: String = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
    let mut server = TcpStream::connect(("127.0.0.1", port))?;
    write!(server, "GET /api/v1/query?query={query} HTTP/1.0\r\n\r\n")?;
    let mut answer = String::new();
    server.read_to_string(&mut answer)?;
    Ok(answer)
}

/// The program that checks and tests rules.
///
/// # Errors
/// When it cannot be installed.
pub fn promtool() -> Result<Command> {
    program("promtool").map(Command::new)
}

fn program(name: &str) -> Result<PathBuf> {
    programs::ensure("prometheus", "put it on `PATH`", || tools::on_path(name))
        .map_err(|error| Error::other(error.to_string()))
}
