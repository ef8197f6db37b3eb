//! A proxy in front of PostgreSQL that counts round trips and can lose the response to a commit.

use std::io::Result;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use relaybus_client_tests::handlers::Script;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

pub(crate) struct Proxy {
    pub(crate) address: String,
    /// The number of `Sync` and `Query` messages. The server answers each with `ReadyForQuery`.
    pub(crate) round_trips: AtomicUsize,
    script: Arc<Script>,
}

impl Proxy {
    pub(crate) async fn start(server: String, script: Arc<Script>) -> Arc<Self> {
        let listener: TcpListener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy: Arc<Self> = Arc::new(Self {
            address: listener.local_addr().unwrap().to_string(),
            round_trips: AtomicUsize::new(0),
            script,
        });
        let shared: Arc<Self> = Arc::clone(&proxy);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(Arc::clone(&shared).relay(client, server.clone()));
            }
        });
        proxy
    }

    async fn relay(self: Arc<Self>, mut client: TcpStream, server: String) -> Result<()> {
        let mut server: TcpStream = TcpStream::connect(server).await?;
        client.set_nodelay(true).and(server.set_nodelay(true))?;
        let (mut requests, mut to_client) = client.split();
        let (mut responses, mut to_server) = server.split();
        let is_cut = AtomicBool::new(false);
        let up = async {
            // The startup message has no type byte.
            let mut kind: Option<u8> = None;
            loop {
                let length: u32 = requests.read_u32().await?;
                let mut body: Vec<u8> = vec![0; length as usize - 4];
                requests.read_exact(&mut body).await?;
                if matches!(kind, Some(b'S' | b'Q')) {
                    self.round_trips.fetch_add(1, SeqCst);
                }
                if String::from_utf8_lossy(&body).contains("COMMIT AND CHAIN") {
                    let loses: bool = self.script.loses_commit_response.swap(false, SeqCst);
                    is_cut.store(loses, SeqCst);
                }
                let message: Vec<u8> = [kind.as_slice(), &length.to_be_bytes(), &body].concat();
                to_server.write_all(&message).await?;
                kind = Some(requests.read_u8().await?);
            }
        };
        let down = async {
            let mut buffer: Vec<u8> = vec![0; 16_384];
            loop {
                let read: usize = responses.read(&mut buffer).await?;
                if read == 0 || is_cut.load(SeqCst) {
                    return Ok(());
                }
                to_client.write_all(&buffer[..read]).await?;
            }
        };
        tokio::select! { ended = up => ended, ended = down => ended }
    }
}

/// Returns the address of a listener that closes every connection at once.
pub(crate) async fn hanging_up() -> String {
    let listener: TcpListener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address: String = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    address
}
