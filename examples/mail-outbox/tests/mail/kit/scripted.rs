//! A small SMTP server for the behaviour that Mailpit cannot produce.

use std::io::{BufRead, BufReader, Result, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, Weak};
use std::thread;

/// How the server treats a mail.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reply {
    Accept,
    /// Rejects the recipient with a rate limit.
    RateLimit,
    /// Closes the connection before the message.
    DisconnectEarly,
    /// Reads the message and rejects it with this line.
    Reject(&'static str),
    /// Takes the message, and replies only after the test has set another behaviour.
    Hang,
    /// Takes the message and closes the connection without a reply.
    Disconnect,
}

#[derive(Default)]
struct State {
    /// The behaviour for each prefix of a recipient's address. The most recently added match applies.
    rules: Vec<(&'static str, Reply)>,
    /// The names of the recipients of the messages that the server has taken.
    taken: Vec<String>,
    rate_limited: usize,
    greeting: String,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

pub(crate) struct Scripted {
    port: u16,
    shared: Arc<Shared>,
}

impl Scripted {
    pub(crate) fn start(reply: Reply) -> Self {
        let listener: TcpListener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Self {
            port: listener.local_addr().unwrap().port(),
            shared: Arc::default(),
        };
        server.reply(reply);
        let shared: Weak<Shared> = Arc::downgrade(&server.shared);
        thread::spawn(move || {
            while let (Ok((stream, _)), Some(shared)) = (listener.accept(), shared.upgrade()) {
                thread::spawn(move || shared.serve(&stream));
            }
        });
        server
    }

    pub(crate) fn url(&self) -> String {
        format!("smtp://127.0.0.1:{}", self.port)
    }

    pub(crate) fn reply(&self, reply: Reply) {
        self.reply_to("", reply);
    }

    pub(crate) fn reply_to(&self, prefix: &'static str, reply: Reply) {
        self.shared.state().rules.push((prefix, reply));
        self.shared.changed.notify_all();
    }

    pub(crate) fn taken(&self) -> Vec<String> {
        self.shared.state().taken.clone()
    }

    pub(crate) fn rate_limited(&self) -> usize {
        self.shared.state().rate_limited
    }

    /// The name in the latest `EHLO`.
    pub(crate) fn greeting(&self) -> String {
        self.shared.state().greeting.clone()
    }

    pub(crate) async fn wait_for(&self, messages: usize) {
        super::eventually("the server has the messages", async || {
            self.taken().len() >= messages
        })
        .await;
    }
}

impl Drop for Scripted {
    fn drop(&mut self) {
        self.reply(Reply::Disconnect);
    }
}

impl State {
    fn reply_to(&self, name: &str) -> Reply {
        let mut rules = self.rules.iter().rev();
        rules
            .find(|(prefix, _)| name.starts_with(prefix))
            .unwrap()
            .1
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    fn serve(&self, mut stream: &TcpStream) -> Result<()> {
        let mut lines = BufReader::new(stream).lines();
        let mut name = String::new();
        stream.write_all(b"220 scripted\r\n")?;
        while let Some(line) = lines.next().transpose()? {
            let reply: Option<&str> = if let Some(address) = line.strip_prefix("RCPT TO:<") {
                name = address.split('@').next().unwrap().to_owned();
                self.on_recipient(&name)
            } else if line == "DATA" {
                stream.write_all(b"354 go ahead\r\n")?;
                let is_complete: bool =
                    lines.by_ref().map_while(Result::ok).any(|line| line == ".");
                is_complete.then(|| self.on_message(&name)).flatten()
            } else {
                if let Some(host) = line.strip_prefix("EHLO ") {
                    host.clone_into(&mut self.state().greeting);
                }
                Some("250 ok")
            };
            let Some(reply) = reply else { break };
            stream.write_all(format!("{reply}\r\n").as_bytes())?;
        }
        Ok(())
    }

    fn on_recipient(&self, name: &str) -> Option<&'static str> {
        let mut state = self.state();
        match state.reply_to(name) {
            Reply::RateLimit => {
                state.rate_limited += 1;
                Some("451 4.7.1 Rate limit exceeded")
            }
            Reply::DisconnectEarly => None,
            _ => Some("250 ok"),
        }
    }

    fn on_message(&self, name: &str) -> Option<&'static str> {
        let mut state = self.state();
        if let Reply::Reject(line) = state.reply_to(name) {
            return Some(line);
        }
        state.taken.push(name.to_owned());
        let hangs = |state: &mut State| state.reply_to(name) == Reply::Hang;
        let state = self.changed.wait_while(state, hangs).unwrap();
        (state.reply_to(name) != Reply::Disconnect).then_some("250 2.0.0 Ok: queued as S1")
    }
}
