//! Just enough of MongoDB's wire protocol to initiate a replica set, because the server's package has no shell.

use std::io::{Read, Result, Write};
use std::net::TcpStream;
use std::time::Duration;

const OP_MSG: i32 = 2013;

/// The fields of a BSON document.
#[derive(Default)]
pub(super) struct Fields(Vec<u8>);

impl Fields {
    pub(super) fn number(self, name: &str, value: i32) -> Self {
        self.field(0x10, name, &value.to_le_bytes())
    }

    pub(super) fn text(self, name: &str, value: &str) -> Self {
        self.field(
            0x02,
            name,
            &[&length(value.len() + 1), value.as_bytes(), &[0]].concat(),
        )
    }

    pub(super) fn flag(self, name: &str) -> Self {
        self.field(0x08, name, &[1])
    }

    pub(super) fn document(self, name: &str, value: &Self) -> Self {
        self.field(0x03, name, &value.bytes())
    }

    pub(super) fn array(self, name: &str, items: impl Iterator<Item = Self>) -> Self {
        let items = items
            .enumerate()
            .fold(Self::default(), |all, (index, item)| {
                all.document(&index.to_string(), &item)
            });
        self.field(0x04, name, &items.bytes())
    }

    pub(super) fn texts(self, name: &str, items: &[&str]) -> Self {
        let indexed = items.iter().enumerate();
        let items = indexed.fold(Self::default(), |all, (index, item)| {
            all.text(&index.to_string(), item)
        });
        self.field(0x04, name, &items.bytes())
    }

    fn field(mut self, kind: u8, name: &str, value: &[u8]) -> Self {
        self.0
            .extend([&[kind], name.as_bytes(), &[0], value].concat());
        self
    }

    fn bytes(&self) -> Vec<u8> {
        [&length(self.0.len() + 5), &self.0[..], &[0]].concat()
    }
}

fn length(bytes: usize) -> [u8; 4] {
    u32::try_from(bytes).unwrap_or(u32::MAX).to_le_bytes()
}

/// Runs a command on the database `admin`, and returns the raw reply.
pub(super) fn ask(port: u16, command: Fields) -> Result<Vec<u8>> {
    ask_within(Duration::from_secs(2), port, command)
}

/// Whether a slow command of the database `admin` succeeded.
pub(super) fn succeeds(port: u16, command: Fields) -> bool {
    let ok = Fields::default().field(0x01, "ok", &1_f64.to_le_bytes()).0;
    let reply = ask_within(Duration::from_secs(120), port, command);
    reply.is_ok_and(|reply| reply.windows(ok.len()).any(|bytes| bytes == ok))
}

fn ask_within(limit: Duration, port: u16, command: Fields) -> Result<Vec<u8>> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(limit))?;
    // The message consists of the request id, the response id, the opcode, the flags and one section.
    let body = command.text("$db", "admin").bytes();
    let message = [&[0; 8][..], &OP_MSG.to_le_bytes(), &[0; 5], &body].concat();
    stream.write_all(&[&length(message.len() + 4), &message[..]].concat())?;
    let (mut size, mut reply) = ([0; 4], Vec::new());
    stream.read_exact(&mut size)?;
    stream
        .take(u32::from_le_bytes(size).saturating_sub(4).into())
        .read_to_end(&mut reply)?;
    Ok(reply)
}

/// Whether `flag` is true in the server's response to `hello`.
pub(super) fn says(port: u16, flag: &str) -> bool {
    let field = Fields::default().flag(flag).0;
    ask(port, Fields::default().number("hello", 1))
        .is_ok_and(|reply| reply.windows(field.len()).any(|bytes| bytes == field))
}
