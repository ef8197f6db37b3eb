//! A receiver of OTLP over HTTP, built once from the Go modules of the OpenTelemetry Collector.
//!
//! With `RELAYBUS_TEST_COLLECTOR=whole` it is the collector itself, with its OTLP receiver and pipelines. That takes
//! minutes to build, so the default is its decoder behind a plain server.

use std::fs;
use std::io::Result;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::machine::{Folder, free_port, listens, run, variable};
use crate::process::Process;
use crate::tools;

/// The collector's version, as in `go.mod`.
const VERSION: &str = "0.166";

/// A running collector.
#[derive(Debug)]
pub struct Collector {
    process: Process,
    port: u16,
    _folder: Folder,
}

impl Collector {
    /// Starts a collector, and waits until it listens.
    ///
    /// # Errors
    /// When it cannot be built or does not start.
    pub fn start() -> Result<Self> {
        let is_whole = variable("RELAYBUS_TEST_COLLECTOR").is_some_and(|which| which == "whole");
        let mut command = Command::new(build(if is_whole { "whole" } else { "decoder" })?);
        let (folder, port) = (Folder::new("collector")?, free_port()?);
        let address = format!("127.0.0.1:{port}");
        command.arg(if is_whole {
            settings(&address)
        } else {
            address
        });
        let mut process = Process::start(command, folder.path())?;
        process.wait_until(|| listens(port))?;
        Ok(Self {
            process,
            port,
            _folder: folder,
        })
    }

    /// Where to send `traces` or `metrics`.
    pub fn url(&self, signal: &str) -> String {
        format!("http://127.0.0.1:{}/v1/{signal}", self.port)
    }

    /// The data that the collector has acknowledged, as one line of OTLP JSON per batch.
    pub fn received(&self) -> String {
        self.process.output()
    }
}

fn settings(address: &str) -> String {
    let pipeline = "{ receivers: [otlp], exporters: [print] }";
    format!(
        "receivers: {{ otlp: {{ protocols: {{ http: {{ endpoint: '{address}' }} }} }} }}\n\
         exporters: {{ print: {{}} }}\n\
         service: {{ pipelines: {{ traces: {pipeline}, metrics: {pipeline} }} }}"
    )
}

fn build(program: &str) -> Result<PathBuf> {
    let tool = tools::once(&format!("collector-{program}-{VERSION}"), |tool| {
        let go = tools::required("go", "Go 1.27")?;
        fs::create_dir(tool)?;
        run(Command::new(go)
            .args(["build", "-C"]).arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("src/collector"))
            // These options shorten the build. The collector's own speed does not matter.
            .envs([("CGO_ENABLED", "0"), ("GOGC", "400")])
            .args(["-buildvcs=false", "-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w", "-o"])
            .arg(tool)
            .arg(format!("./{program}")))
    })?;
    Ok(tool.join(program))
}
