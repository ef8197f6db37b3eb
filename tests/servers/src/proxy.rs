//! A network that fails: a TCP proxy that cuts connections, or keeps their bytes back.

use std::collections::HashMap;
use std::io::{Read, Result, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;

/// A proxy on a port of this machine. It has threads of its own, and ends with the value.
#[derive(Debug)]
pub struct Proxy {
    port: u16,
    shared: Arc<Shared>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Mode {
    #[default]
    Passing,
    Refusing,
    Stalled,
    AnswersStalled,
    Ended,
}

#[derive(Debug, Default)]
struct State {
    mode: Mode,
    accepted: usize,
    /// The client's and the server's side of each connection.
    open: HashMap<usize, Arc<[TcpStream; 2]>>,
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

impl Proxy {
    /// Starts one in front of `server`, a `host:port` on which nothing needs to listen yet.
    ///
    /// # Errors
    /// When there is no port.
    pub fn start(server: &str) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let proxy = Self {
            port: listener.local_addr()?.port(),
            shared: Arc::default(),
        };
        let (shared, server) = (Arc::clone(&proxy.shared), server.to_owned());
        thread::spawn(move || {
            let clients = listener
                .incoming()
                .take_while(|_| shared.state().mode != Mode::Ended);
            for client in clients.flatten() {
                // A server that is away shows as a connection that is closed.
                let _ = shared.join(client, &server);
            }
        });
        Ok(proxy)
    }

    /// The port for clients.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// How many connections clients have made, refused ones included.
    pub fn accepted(&self) -> usize {
        self.shared.state().accepted
    }

    /// Closes the connections that there are. What was kept back is lost.
    pub fn cut(&self) {
        self.shared.close(|_| true);
    }

    /// Closes the connections that there are, and every new one until [`Self::resume`].
    pub fn refuse(&self) {
        self.close_in(Mode::Refusing);
    }

    /// Keeps back what either side sends. Connections stay open.
    pub fn stall(&self) {
        self.set(Mode::Stalled);
    }

    /// Keeps back what the server sends: it does what it is asked, and nobody learns of it.
    pub fn stall_answers(&self) {
        self.set(Mode::AnswersStalled);
    }

    /// Passes everything on again, beginning with what was kept back.
    pub fn resume(&self) {
        self.set(Mode::Passing);
    }

    fn close_in(&self, mode: Mode) {
        self.set(mode);
        self.cut();
    }

    fn set(&self, mode: Mode) {
        self.shared.state().mode = mode;
        self.shared.changed.notify_all();
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.close_in(Mode::Ended);
        // Wakes the thread that accepts.
        let _ = TcpStream::connect(("127.0.0.1", self.port));
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn join(self: &Arc<Self>, client: TcpStream, server: &str) -> Result<()> {
        let mut state = self.state();
        state.accepted += 1;
        if matches!(state.mode, Mode::Refusing | Mode::Ended) {
            return Ok(());
        }
        let (id, sides) = (
            state.accepted,
            Arc::new([client, TcpStream::connect(server)?]),
        );
        sides.iter().try_for_each(|side| side.set_nodelay(true))?;
        for answers in [false, true] {
            let (shared, sides) = (Arc::clone(self), Arc::clone(&sides));
            thread::spawn(move || shared.pass(id, &sides, answers));
        }
        state.open.insert(id, sides);
        Ok(())
    }

    fn pass(&self, id: usize, [client, server]: &[TcpStream; 2], answers: bool) {
        let (mut from, mut to) = if answers {
            (server, client)
        } else {
            (client, server)
        };
        let mut buffer = vec![0; 65_536];
        loop {
            let count = from.read(&mut buffer).unwrap_or(0);
            // The end of a connection is kept back like its bytes.
            drop(self.changed.wait_while(self.state(), |state| {
                let passes =
                    state.mode == Mode::Passing || (state.mode == Mode::AnswersStalled && !answers);
                !passes && state.open.contains_key(&id)
            }));
            if count == 0 || to.write_all(&buffer[..count]).is_err() {
                return self.close(|other| other == id);
            }
        }
    }

    fn close(&self, which: impl Fn(usize) -> bool) {
        for (_, sides) in self.state().open.extract_if(|id, _| which(*id)) {
            for side in sides.iter() {
                // It fails for a side that is closed already.
                let _ = side.shutdown(Shutdown::Both);
            }
        }
        self.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::{Proxy, Read, TcpListener, TcpStream, Write};

    fn next(mut stream: &TcpStream) -> Option<u8> {
        let mut byte = [0];
        stream.read_exact(&mut byte).ok().map(|()| byte[0])
    }

    #[test]
    fn what_was_kept_back_arrives_later_or_is_lost_with_its_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = Proxy::start(&listener.local_addr().unwrap().to_string()).unwrap();
        let connect = || TcpStream::connect(("127.0.0.1", proxy.port())).unwrap();
        let (mut client, mut server) = (connect(), listener.accept().unwrap().0);
        proxy.stall();
        server.write_all(&[1]).unwrap();
        proxy.resume();
        assert_eq!(next(&client), Some(1));

        proxy.stall_answers();
        server.write_all(&[2]).unwrap();
        client.write_all(&[3]).unwrap();
        assert_eq!(next(&server), Some(3));
        proxy.refuse();
        assert_eq!([next(&client), next(&server), next(&connect())], [None; 3]);
        assert_eq!(proxy.accepted(), 2);
    }
}
