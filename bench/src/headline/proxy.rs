//! A TCP proxy that counts round trips and can add latency to them.
//!
//! It uses threads, because tokio's timer has a resolution of 1 ms and would double the delay.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use relaybus::BoxError;

use super::Scenario;

/// The time that the latency scenario adds to each round trip.
const ADDED_LATENCY: Duration = Duration::from_millis(1);
const BUFFER_BYTES: usize = 64 * 1024;

/// The way from a contender to its server: direct, or through a proxy if the scenario needs one.
#[derive(Debug)]
pub(crate) struct Link {
    /// The URL that the contender connects to.
    pub(crate) url: String,
    proxy: Option<Proxy>,
}

impl Link {
    /// Opens a link to the server at `url`, which must name one host and its port.
    pub(crate) fn open(url: &str, scenario: Scenario) -> Result<Self, BoxError> {
        let delay: Duration = match scenario {
            Scenario::Local | Scenario::HotKey => {
                return Ok(Self {
                    url: url.to_owned(),
                    proxy: None,
                });
            }
            Scenario::Latency => ADDED_LATENCY,
            Scenario::RoundTrips => Duration::ZERO,
        };
        let server: &str = url
            .split('/')
            .nth(2)
            .and_then(|authority| authority.rsplit('@').next())
            .ok_or("the server's URL has no host")?;
        let proxy: Proxy = Proxy::start(server.to_owned(), delay)?;
        Ok(Self {
            url: url.replacen(server, &proxy.address.to_string(), 1),
            proxy: Some(proxy),
        })
    }

    /// Returns the number of round trips since the previous call, or `None` for a direct link.
    pub(crate) fn take_round_trips(&self) -> Option<u64> {
        let proxy: &Proxy = self.proxy.as_ref()?;
        Some(proxy.round_trips.swap(0, Ordering::Relaxed))
    }
}

#[derive(Debug)]
struct Proxy {
    address: SocketAddr,
    round_trips: Arc<AtomicU64>,
    stopped: Arc<AtomicBool>,
}

impl Proxy {
    fn start(server: String, delay: Duration) -> io::Result<Self> {
        let listener: TcpListener = TcpListener::bind("127.0.0.1:0")?;
        let proxy: Self = Self {
            address: listener.local_addr()?,
            round_trips: Arc::default(),
            stopped: Arc::default(),
        };
        let round_trips: Arc<AtomicU64> = Arc::clone(&proxy.round_trips);
        let stopped: Arc<AtomicBool> = Arc::clone(&proxy.stopped);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                if stopped.load(Ordering::SeqCst) {
                    break;
                }
                if let Err(error) = connect(client, &server, delay, Arc::clone(&round_trips)) {
                    println!("the proxy could not connect to `{server}`: {error}");
                }
            }
        });
        Ok(proxy)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::SeqCst);
        // This connection wakes the thread that waits in `accept`.
        let _ = TcpStream::connect(self.address);
    }
}

/// Starts the threads that forward one connection. They end when either side closes it.
fn connect(
    client: TcpStream,
    address: &str,
    delay: Duration,
    round_trips: Arc<AtomicU64>,
) -> io::Result<()> {
    let server: TcpStream = TcpStream::connect(address)?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut to_client, from_server): (TcpStream, TcpStream) =
        (client.try_clone()?, server.try_clone()?);
    // A round trip begins when the client sends after the server did. Pipelined requests count once.
    let server_sent_last: Arc<AtomicBool> = Arc::new(AtomicBool::new(true));
    let responded: Arc<AtomicBool> = Arc::clone(&server_sent_last);
    thread::spawn(move || {
        read_chunks(from_server, |bytes| {
            responded.store(true, Ordering::SeqCst);
            to_client.write_all(bytes).is_ok()
        });
        let _ = to_client.shutdown(Shutdown::Both);
    });
    // A separate thread waits out the delay, so that the delays of pipelined requests overlap.
    let (queue, requests) = mpsc::channel::<(Instant, Vec<u8>)>();
    thread::spawn(move || send_when_due(&requests, server));
    thread::spawn(move || {
        read_chunks(client, |bytes| {
            if server_sent_last.swap(false, Ordering::SeqCst) {
                round_trips.fetch_add(1, Ordering::Relaxed);
            }
            queue.send((Instant::now() + delay, bytes.to_vec())).is_ok()
        });
    });
    Ok(())
}

/// Passes what arrives to `forward`, until the stream ends or `forward` returns `false`.
fn read_chunks(mut stream: TcpStream, mut forward: impl FnMut(&[u8]) -> bool) {
    let mut buffer: Vec<u8> = vec![0; BUFFER_BYTES];
    while let Ok(length @ 1..) = stream.read(&mut buffer) {
        if !forward(&buffer[..length]) {
            break;
        }
    }
}

fn send_when_due(requests: &Receiver<(Instant, Vec<u8>)>, mut server: TcpStream) {
    for (due, bytes) in requests {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        if server.write_all(&bytes).is_err() {
            break;
        }
    }
    let _ = server.shutdown(Shutdown::Both);
}
