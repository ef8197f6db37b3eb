//! One request in the NATS protocol. Unlike a client library, this can send any bytes as headers.

use std::io::{BufRead, BufReader, Error, Read, Result, Write};
use std::net::TcpStream;
use std::time::Duration;

/// Sends a message to the server at `host:port`, and returns the body of the first response. Each line of `headers`
/// ends with `\r\n`.
///
/// # Errors
/// When nothing listens to `subject`, the response is only a status, or none comes within ten seconds.
pub fn request(address: &str, subject: &str, headers: &[u8], body: &[u8]) -> Result<String> {
    let mut socket = TcpStream::connect(address)?;
    socket.set_read_timeout(Some(Duration::from_secs(10)))?;
    let inbox = format!("_INBOX.{:x}", crate::machine::chance());
    let block = [b"NATS/1.0\r\n", headers, b"\r\n"].concat();
    let (command, block) = if headers.is_empty() {
        (format!("PUB {subject} {inbox}"), &[][..])
    } else {
        (
            format!("HPUB {subject} {inbox} {}", block.len()),
            &block[..],
        )
    };
    let start = format!(
        "CONNECT {{\"verbose\":false,\"headers\":true,\"no_responders\":true}}\r\nSUB {inbox} 1\r\n{command} {}\r\n",
        block.len() + body.len()
    );
    socket.write_all(&[start.as_bytes(), block, body, b"\r\n"].concat())?;
    let mut reader = BufReader::new(&socket);
    loop {
        let mut line = String::new();
        if reader.read_line(&mut line)? == 0 || line.starts_with("-ERR") {
            return Err(Error::other(format!(
                "the server rejected `{subject}`: {line}"
            )));
        }
        let mut sizes = line
            .split_whitespace()
            .rev()
            .map(|size| size.parse().map_err(Error::other));
        let mut size = || sizes.next().unwrap_or(Ok(0));
        let (total, skipped): (usize, usize) = match line.split_whitespace().next() {
            Some("MSG") => (size()?, 0),
            Some("HMSG") => (size()?, size()?),
            Some("PING") => {
                (&socket).write_all(b"PONG\r\n")?;
                continue;
            }
            _ => continue,
        };
        let mut message = vec![0; total];
        reader.read_exact(&mut message)?;
        if skipped > 0 && skipped == total {
            return Err(Error::other(format!(
                "`{subject}`: {}",
                String::from_utf8_lossy(&message)
            )));
        }
        return Ok(String::from_utf8_lossy(&message[skipped..]).into_owned());
    }
}
