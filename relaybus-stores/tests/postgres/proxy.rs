//! A proxy between a store and the server. It counts requests, and can lose or stall requests and lose responses.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use sqlx::postgres::PgConnectOptions;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

/// Counts of the traffic that clients have sent so far.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// Messages that ran statements.
    pub executed: u64,
    /// Statements that were run. One simple query can hold several.
    pub statements: u64,
    /// Statements that were parsed.
    pub parsed: u64,
    /// Round trips to the server.
    pub answered: u64,
    /// Commits after which the store checked whether the database has become read-only. Each check adds three
    /// statements.
    pub freeze_checks: u64,
    /// Notifications that the store sent after its commits.
    pub notifications: u64,
    pub session_settings: u64,
}

impl Counts {
    pub fn since(&self, before: &Self) -> Self {
        Self {
            executed: self.executed - before.executed,
            statements: self.statements - before.statements,
            parsed: self.parsed - before.parsed,
            answered: self.answered - before.answered,
            freeze_checks: self.freeze_checks - before.freeze_checks,
            notifications: self.notifications - before.notifications,
            session_settings: self.session_settings - before.session_settings,
        }
    }
}

#[derive(Debug, Default)]
struct Shared {
    executed: AtomicU64,
    /// The extra statements in multi-statement queries: a query with three statements adds two.
    further: AtomicU64,
    parsed: AtomicU64,
    answered: AtomicU64,
    freeze_checks: AtomicU64,
    notifications: AtomicU64,
    session_settings: AtomicU64,
    /// Counts down to the request whose response and connection are lost. 0 disables the fault.
    lose_at: AtomicU64,
    /// Counts down to the request that is lost, with its connection, before it reaches the server. 0 disables the
    /// fault.
    cut_at: AtomicU64,
    /// Counts down to the request that is stalled while its connection stays open. 0 disables the fault.
    hold_at: AtomicU64,
    /// Releases a stalled request.
    go_on: Notify,
    /// A word to misspell in the next message that contains it.
    misspelled: std::sync::Mutex<Option<&'static str>>,
}

/// A running proxy, which stops with the test's runtime.
#[derive(Clone)]
pub struct Proxy {
    port: u16,
    server: PgConnectOptions,
    shared: Arc<Shared>,
}

impl Proxy {
    pub async fn start(server: PgConnectOptions) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let shared = Arc::new(Shared::default());
        let (address, counted) = (
            (server.get_host().to_owned(), server.get_port()),
            Arc::clone(&shared),
        );
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let server = TcpStream::connect((address.0.as_str(), address.1))
                    .await
                    .unwrap();
                for stream in [&client, &server] {
                    stream.set_nodelay(true).unwrap();
                }
                let (from_client, to_client) = client.into_split();
                let (from_server, to_server) = server.into_split();
                let deaf = Arc::new(AtomicBool::new(false));
                tokio::spawn(answers(from_server, to_client, Arc::clone(&deaf)));
                tokio::spawn(requests(from_client, to_server, Arc::clone(&counted), deaf));
            }
        });
        Self {
            port,
            server,
            shared,
        }
    }

    pub fn options(&self) -> PgConnectOptions {
        self.server
            .clone()
            .host("127.0.0.1")
            .port(self.port)
            .ssl_mode(sqlx::postgres::PgSslMode::Disable)
    }

    pub fn counts(&self) -> Counts {
        let read = |counter: &AtomicU64| counter.load(Ordering::SeqCst);
        Counts {
            executed: read(&self.shared.executed),
            statements: read(&self.shared.executed) + read(&self.shared.further),
            parsed: read(&self.shared.parsed),
            answered: read(&self.shared.answered),
            freeze_checks: read(&self.shared.freeze_checks),
            notifications: read(&self.shared.notifications),
            session_settings: read(&self.shared.session_settings),
        }
    }

    /// Lets the server run the `n`-th request from now, but loses the response.
    pub fn lose_answer(&self, n: u64) {
        self.shared.lose_at.store(n, Ordering::SeqCst);
    }

    /// Loses the `n`-th request from now before it reaches the server.
    pub fn lose_question(&self, n: u64) {
        self.shared.cut_at.store(n, Ordering::SeqCst);
    }

    /// Stalls the `n`-th request from now and keeps its connection open, as if the client were frozen.
    pub fn hold_question(&self, n: u64) {
        self.shared.hold_at.store(n, Ordering::SeqCst);
    }

    /// Changes the first letter of `word` in the next message that contains it, so that this statement fails.
    pub fn misspell(&self, word: &'static str) {
        *self.shared.misspelled.lock().unwrap() = Some(word);
    }

    /// Releases a stalled request.
    pub fn go_on(&self) {
        self.shared.go_on.notify_one();
    }

    /// Whether the request to stall has arrived.
    pub fn holds(&self) -> bool {
        self.shared.hold_at.load(Ordering::SeqCst) == 0
    }

    /// Whether the requested loss has happened.
    pub fn has_lost(&self) -> bool {
        self.shared.lose_at.load(Ordering::SeqCst) == 0
            && self.shared.cut_at.load(Ordering::SeqCst) == 0
    }
}

async fn answers(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, deaf: Arc<AtomicBool>) {
    let mut buffer = vec![0; 65_536];
    while let Ok(count @ 1..) = from.read(&mut buffer).await {
        if deaf.load(Ordering::SeqCst) || to.write_all(&buffer[..count]).await.is_err() {
            return;
        }
    }
}

/// Forwards whole messages, each with a type byte, a length and a body. The startup message has no type byte.
async fn requests(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    shared: Arc<Shared>,
    deaf: Arc<AtomicBool>,
) {
    let (mut first, mut question) = (true, Vec::new());
    loop {
        let mut message = Vec::new();
        if !first {
            let Ok(kind) = from.read_u8().await else {
                return;
            };
            message.push(kind);
        }
        let Ok(length) = from.read_u32().await else {
            return;
        };
        message.extend(length.to_be_bytes());
        let mut body = vec![0; length as usize - 4];
        if from.read_exact(&mut body).await.is_err() {
            return;
        }
        shared.misspelled.lock().unwrap().take_if(|word| {
            let found = body
                .windows(word.len())
                .position(|at| at == word.as_bytes());
            found.inspect(|at| body[*at] = b'x').is_some()
        });
        message.extend(body);
        if !first {
            match message[0] {
                b'E' => drop(shared.executed.fetch_add(1, Ordering::SeqCst)),
                b'P' => drop(shared.parsed.fetch_add(1, Ordering::SeqCst)),
                b'S' => drop(shared.answered.fetch_add(1, Ordering::SeqCst)),
                b'Q' => {
                    let text = String::from_utf8_lossy(&message[5..message.len() - 1]);
                    if text.contains("COMMIT; BEGIN; SET default_transaction_read_only") {
                        shared.freeze_checks.fetch_add(1, Ordering::SeqCst);
                    }
                    for (counter, word) in [
                        (&shared.notifications, "pg_notify("),
                        (&shared.session_settings, "SET SESSION "),
                    ] {
                        counter.fetch_add(text.matches(word).count() as u64, Ordering::SeqCst);
                    }
                    let further = text.trim_end_matches([';', ' ']).matches(';').count();
                    shared.further.fetch_add(further as u64, Ordering::SeqCst);
                    shared.executed.fetch_add(1, Ordering::SeqCst);
                    shared.answered.fetch_add(1, Ordering::SeqCst);
                }
                _ => {}
            }
            if matches!(message[0], b'S' | b'Q') {
                let count_down = |counter: &AtomicU64| {
                    counter.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| {
                        left.checked_sub(1)
                    }) == Ok(1)
                };
                if count_down(&shared.cut_at) {
                    return;
                }
                if count_down(&shared.hold_at) {
                    shared.go_on.notified().await;
                }
                if count_down(&shared.lose_at) {
                    deaf.store(true, Ordering::SeqCst);
                }
            }
        }
        // Forward the messages of one request in one write, as a client sends them.
        let is_part = !first && matches!(message[0], b'P' | b'B' | b'D' | b'E' | b'C');
        first = false;
        question.extend(message);
        if !is_part && to.write_all(&std::mem::take(&mut question)).await.is_err() {
            return;
        }
    }
}
