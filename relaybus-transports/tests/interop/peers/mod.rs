//! Runs clients in other languages. Their pinned libraries are installed into `target/tools`.

use std::fs;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use relaybus_servers::{programs, run, tools};
use serde_json::Value;
use tokio::io::AsyncWriteExt;

use crate::place::{Place, WAIT_TIMEOUT};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Peer {
    Python,
    JavaScript,
}

impl Peer {
    /// Makes the third-party client run `steps` on the topic or queue `place`, and returns the messages that it read.
    pub(crate) async fn does(self, place: &Place, steps: Value) -> Vec<Value> {
        let mut command = match self {
            Self::Python => python(),
            Self::JavaScript => javascript(),
        };
        command.args([&place.address, &place.name]);
        let printed = output(command, &steps.to_string()).await;
        printed
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect()
    }
}

fn python() -> Command {
    let python: PathBuf = tools::required("python3", "Python 3.15").unwrap();
    let files = [
        ("requirements.txt", include_str!("requirements.txt")),
        ("peer.py", include_str!("peer.py")),
    ];
    let folder = installed("python", &files, |folder| {
        let mut pip = Command::new(&python);
        pip.args([
            "-m",
            "pip",
            "install",
            "--no-deps",
            "--only-binary=:all:",
            "--target",
        ])
        .arg(folder);
        run(pip
            .arg("--requirement")
            .arg(folder.join("requirements.txt")))
    });
    let mut command = Command::new(python);
    command.arg(folder.join("peer.py"));
    command
}

fn javascript() -> Command {
    let files = [
        ("package.json", include_str!("package.json")),
        ("package-lock.json", include_str!("package-lock.json")),
        ("peer.mjs", include_str!("peer.mjs")),
    ];
    let folder = installed("javascript", &files, |folder| {
        run(Command::new(tools::required("npm", "Node.js 26")?)
            .args(["ci", "--ignore-scripts", "--no-audit", "--prefix"])
            .arg(folder))
    });
    let mut command = Command::new(tools::required("node", "Node.js 26").unwrap());
    command.arg(folder.join("peer.mjs"));
    command
}

/// Returns the installation folder for these files. Changing a file selects a new folder.
fn installed(
    name: &str,
    files: &[(&str, &str)],
    install: impl FnOnce(&std::path::Path) -> std::io::Result<()>,
) -> PathBuf {
    let version = BuildHasherDefault::<DefaultHasher>::default().hash_one(files);
    let folder = tools::once(&format!("peer-{name}-{version:x}"), |folder| {
        fs::create_dir(folder)?;
        files
            .iter()
            .try_for_each(|(name, text)| fs::write(folder.join(name), text))?;
        install(folder)
    });
    folder.unwrap()
}

/// The distribution's kcat, for this topic.
pub(crate) fn kcat(place: &Place, arguments: &[&str]) -> Command {
    let kcat = programs::ensure("kcat", "leave out the test `interop`", || {
        tools::on_path("kcat")
    });
    let mut command = Command::new(kcat.unwrap());
    // Cargo puts its own build of librdkafka on this path, but kcat must load the system's.
    command.env_remove("LD_LIBRARY_PATH");
    command
        .args(["-b", &place.address, "-t", &place.name, "-m", "60"])
        .args(arguments);
    command
}

pub(crate) async fn output(command: Command, input: &str) -> String {
    let mut command = tokio::process::Command::from(command);
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.kill_on_drop(true).spawn().unwrap();
    child
        .stdin
        .take()
        .unwrap()
        .write_all(input.as_bytes())
        .await
        .unwrap();
    let output = tokio::time::timeout(WAIT_TIMEOUT, child.wait_with_output())
        .await
        .unwrap()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap()
}
