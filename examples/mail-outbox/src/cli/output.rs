//! Prints results and errors. Text from users and servers is escaped, so that it cannot control the terminal.

use std::error::Error;
use std::io::{ErrorKind, Write, stderr, stdout};

use mail_outbox::Result;
use relaybus::admin::words::{is_deceptive, printable};
use serde::Serialize;

/// Prints a result as indented JSON.
pub(crate) fn print(value: &impl Serialize) -> Result {
    let mut text = String::new();
    for character in serde_json::to_string_pretty(value)?.chars() {
        // JSON has already escaped the line breaks inside strings.
        if character != '\n' && is_deceptive(character) {
            let mut units: [u16; 2] = [0; 2];
            let units = character.encode_utf16(&mut units).iter();
            text.extend(units.map(|unit| format!("\\u{unit:04x}")));
        } else {
            text.push(character);
        }
    }
    match writeln!(stdout(), "{text}") {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}

/// Prints an error and its causes on one line.
pub(crate) fn print_error(error: &(dyn Error + 'static)) {
    let mut text = String::from("mail-outbox");
    for cause in std::iter::successors(Some(error), |&error| error.source()) {
        let cause: String = cause.to_string();
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    // The bus lists its configuration errors on separate lines.
    let text: String = text.replace(":\n  - ", ": ").replace("\n  - ", "; ");
    let _ = writeln!(stderr(), "{}", printable(&text));
}

/// Prints clap's message about the command line, which may quote an argument.
pub(crate) fn print_usage_error(error: &clap::Error) {
    for line in error.to_string().lines() {
        let _ = writeln!(stderr(), "{}", printable(line));
    }
}
