//! Writes text or JSON to standard output. Uses colour only on a terminal, and tolerates a closed pipe.

use std::cell::Cell;
use std::io::{ErrorKind, IsTerminal, Write, stdout};

use ratatui::crossterm::style::Stylize;
use ratatui::crossterm::terminal;
use relaybus::admin::words::json_line;
use serde::Serialize;

use super::text::{Text, Tone};
use crate::outcome::Failure;

pub(super) struct Output {
    pub(super) is_json: bool,
    pub(super) width: usize,
    /// Whether the reader has closed the pipe, as `head` does. This is not an error, and does not change the exit code.
    pub(super) is_closed: Cell<bool>,
}

impl Output {
    pub(super) fn new(is_json: bool) -> Self {
        let size = stdout()
            .is_terminal()
            .then(terminal::size)
            .and_then(Result::ok);
        let width = size
            .map(|(width, _)| usize::from(width))
            .filter(|width| *width > 0);
        Self {
            is_json,
            width: width.unwrap_or(usize::MAX),
            is_closed: Cell::new(false),
        }
    }

    pub(super) fn show(&self, value: &impl Serialize, text: Text) -> Result<(), Failure> {
        if self.is_json {
            self.json(value)
        } else {
            self.text(&text)
        }
    }

    pub(super) fn text(&self, text: &Text) -> Result<(), Failure> {
        let has_colour = has_colour();
        let lines = text.lines().iter().map(|(tone, line)| match tone {
            Tone::Heading if has_colour => format!("{}\n", line.as_str().bold()),
            Tone::Trouble if has_colour => format!("{}\n", line.as_str().dark_yellow()),
            Tone::Command if has_colour => format!("{}\n", line.as_str().dark_cyan()),
            _ => format!("{line}\n"),
        });
        self.write(&lines.collect::<String>())
    }

    pub(super) fn json(&self, value: &impl Serialize) -> Result<(), Failure> {
        self.write(&json_line(value)?)
    }

    pub(super) fn write(&self, text: &str) -> Result<(), Failure> {
        match stdout()
            .write_all(text.as_bytes())
            .and_then(|()| stdout().flush())
        {
            Err(error) if error.kind() == ErrorKind::BrokenPipe => self.is_closed.set(true),
            written => written?,
        }
        Ok(())
    }

    pub(super) fn clear(&self) -> Result<(), Failure> {
        if self.is_json || !supports_escapes() {
            Ok(())
        } else {
            self.write("\x1b[H\x1b[2J")
        }
    }
}

pub(super) fn has_colour() -> bool {
    supports_escapes() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

fn supports_escapes() -> bool {
    // The classic Windows console prints escape sequences as text until this call enables them.
    #[cfg(windows)]
    if !ratatui::crossterm::ansi_support::supports_ansi() {
        return false;
    }
    stdout().is_terminal()
}
