//! The append-only files in which processes record their actions, and the format of their lines.
//!
//! Each line is a single `write` in append mode, so the lines of all processes have one order and survive a kill. A
//! kill during a write may truncate a line. Each line therefore starts with a line break and ends with a dot, and
//! readers ignore lines without the dot.

use std::fmt;
use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

/// The error code with which PostgreSQL aborts a transaction to resolve a deadlock.
pub(crate) const DEADLOCK: &str = "40P01";

/// A file to append to.
#[derive(Debug)]
pub struct Journal(File);

impl Journal {
    /// Opens the journal for appending.
    ///
    /// # Errors
    /// If the file cannot be opened.
    pub fn open(path: &Path) -> std::io::Result<Self> {
        OpenOptions::new()
            .create(true)
            .append(true)
            .open(path)
            .map(Self)
    }

    /// Appends a line.
    pub fn write(&self, line: &fmt::Arguments<'_>) {
        let text = format!("\n{line} .");
        let written = (&self.0).write(text.as_bytes());
        assert_eq!(
            written.expect("the journal can be written"),
            text.len(),
            "the journal took a part of a line"
        );
    }

    /// Appends an entry with the current time and the process's number.
    pub(super) fn enter(&self, process: u32, what: &What) {
        self.write(&format_args!("{} {process} {what}", now_micros()));
    }
}

fn now_micros() -> u128 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_micros())
}

/// Reads a file's lines, skipping truncated ones.
pub fn lines(path: &Path) -> Vec<String> {
    let bytes = std::fs::read(path).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    text.lines()
        .filter_map(|line| line.strip_suffix(" ."))
        .map(str::to_owned)
        .collect()
}

/// The details of a handler call that has started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Start {
    pub(super) handler: String,
    pub(super) event: String,
    pub(super) name: String,
    pub(super) key: Option<String>,
    pub(super) claims: i64,
    pub(super) attempt: u32,
}

/// The content of a journal entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum What {
    /// A handler starts.
    Start(Start),
    /// A handler is about to return success.
    Ok {
        handler: String,
        event: String,
    },
    /// A handler call failed.
    Failed {
        handler: String,
        event: String,
        code: String,
    },
    /// A worker noticed that a lease was lost.
    Lost {
        handler: String,
        event: String,
    },
    /// The bus caught an error.
    Error {
        stage: String,
        message: String,
    },
    /// The process was started: its role and slot.
    Spawned {
        role: String,
        slot: u32,
    },
    /// The worker stops claiming, to run a suspected poison message in isolation.
    Isolates,
    /// The process kills itself.
    Abort,
    /// The parent kills the process. The next variants record a freeze, a resume, a shutdown request and the exit.
    Kill,
    Stop,
    Continue,
    Terminate,
    Exit,
    /// An outage of the database server begins. It lasts until `ServerStarted`.
    ServerStops,
    ServerStarted,
}

impl fmt::Display for What {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Start(Start {
                handler,
                event,
                name,
                key,
                claims,
                attempt,
            }) => {
                let key = key.as_deref().unwrap_or("-");
                write!(f, "start {handler} {event} {name} {key} {claims} {attempt}")
            }
            Self::Ok { handler, event } => write!(f, "ok {handler} {event}"),
            Self::Failed {
                handler,
                event,
                code,
            } => write!(f, "failed {handler} {event} {code}"),
            Self::Lost { handler, event } => write!(f, "lost {handler} {event}"),
            Self::Error { stage, message } => {
                write!(f, "error {stage} {}", message.replace(['\n', '\r'], " "))
            }
            Self::Spawned { role, slot } => write!(f, "spawned {role} {slot}"),
            Self::Isolates => f.write_str("isolates"),
            Self::Abort => f.write_str("abort"),
            Self::Kill => f.write_str("kill"),
            Self::Stop => f.write_str("stop"),
            Self::Continue => f.write_str("continue"),
            Self::Terminate => f.write_str("terminate"),
            Self::Exit => f.write_str("exit"),
            Self::ServerStops => f.write_str("server-stops"),
            Self::ServerStarted => f.write_str("server-started"),
        }
    }
}

/// A line of the journal.
#[derive(Clone, Debug)]
pub(super) struct Line {
    pub(super) micros: u64,
    pub(super) process: u32,
    pub(super) what: What,
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.micros as f64 / 1e6;
        write!(
            f,
            "{:>9.3} process {:>3} {}",
            seconds % 10_000.0,
            self.process,
            self.what
        )
    }
}

impl Line {
    /// Returns `None` if the text is not a valid journal line.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        let micros = words.next()?.parse().ok()?;
        let process = words.next()?.parse().ok()?;
        let what = what(&words.collect::<Vec<_>>())?;
        Some(Self {
            micros,
            process,
            what,
        })
    }

    /// The id of the event that this line refers to.
    pub(super) fn event(&self) -> Option<&str> {
        match &self.what {
            What::Start(start) => Some(&start.event),
            What::Ok { event, .. } | What::Failed { event, .. } | What::Lost { event, .. } => {
                Some(event)
            }
            _ => None,
        }
    }

    /// Whether a failure report about this handler and key should include this line. Reports show the key's handler
    /// calls and the processes' state changes.
    pub(super) fn concerns_key(&self, handler: &str, key: &str) -> bool {
        match &self.what {
            What::Start(start) => start.handler == handler && start.key.as_deref() == Some(key),
            What::Ok { .. } | What::Failed { .. } => false,
            _ => true,
        }
    }
}

fn what(words: &[&str]) -> Option<What> {
    let own = |word: &str| word.to_owned();
    Some(match *words {
        ["start", handler, event, name, key, claims, attempt] => What::Start(Start {
            handler: own(handler),
            event: own(event),
            name: own(name),
            key: (key != "-").then(|| own(key)),
            claims: claims.parse().ok()?,
            attempt: attempt.parse().ok()?,
        }),
        ["ok", handler, event] => What::Ok {
            handler: own(handler),
            event: own(event),
        },
        ["failed", handler, event, code] => What::Failed {
            handler: own(handler),
            event: own(event),
            code: own(code),
        },
        ["lost", handler, event] => What::Lost {
            handler: own(handler),
            event: own(event),
        },
        ["error", stage, ref message @ ..] => What::Error {
            stage: own(stage),
            message: message.join(" "),
        },
        ["spawned", role, slot] => What::Spawned {
            role: own(role),
            slot: slot.parse().ok()?,
        },
        ["isolates"] => What::Isolates,
        ["abort"] => What::Abort,
        ["kill"] => What::Kill,
        ["stop"] => What::Stop,
        ["continue"] => What::Continue,
        ["terminate"] => What::Terminate,
        ["exit"] => What::Exit,
        ["server-stops"] => What::ServerStops,
        ["server-started"] => What::ServerStarted,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reading_the_journal_skips_only_truncated_lines() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("journal");
        let journal = Journal::open(&path).unwrap();
        let start = Start {
            handler: "note".to_owned(),
            event: "e-1".to_owned(),
            name: "1.2.3".to_owned(),
            key: None,
            claims: 4,
            attempt: 5,
        };
        journal.enter(7, &What::Start(start.clone()));
        (&journal.0).write_all(b"\n12 7 ok note e-").unwrap();
        let error = What::Error {
            stage: "claim".to_owned(),
            message: "database is locked".to_owned(),
        };
        journal.enter(8, &error);
        let read: Vec<Line> = lines(&path)
            .iter()
            .map(|line| Line::parse(line).unwrap())
            .collect();
        assert_eq!(
            read.iter().map(|line| line.process).collect::<Vec<_>>(),
            [7, 8]
        );
        assert_eq!(
            (&read[0].what, &read[1].what),
            (&What::Start(start), &error)
        );
    }
}
