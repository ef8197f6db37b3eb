//! Rejects a connection without TLS to a remote server that offers it.

use std::net::IpAddr;

use relaybus::{Error, Result};
use sqlx::postgres::{PgConnectOptions, PgSslMode};
use sqlx::{ConnectOptions, Connection};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::Connections;
use crate::postgres::background::{SERVER_TIMEOUT, timeout};
use crate::postgres::error::{ENABLE_TLS, is_built_without_tls};

/// Returns a row if the server offers TLS.
const OFFERS_TLS: &str = "SELECT 1 WHERE current_setting('ssl', true) = 'on'";
/// The protocol's `SSLRequest` message.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

impl Connections {
    /// Fails if the store's connections are unencrypted although the server offers TLS. It decides from the
    /// client's side, because behind a pooler `pg_stat_ssl` describes the pooler's connection.
    pub(in crate::postgres) async fn check_tls(&self) -> Result<()> {
        let options = self.pool.connect_options();
        let fix: &str = match options.get_ssl_mode() {
            _ if is_local(&options) => return Ok(()),
            PgSslMode::Prefer => ENABLE_TLS,
            PgSslMode::Allow => "replace `sslmode=allow` with `sslmode=require`",
            _ => return Ok(()),
        };
        let rows = self
            .check_connection("ask whether the server offers TLS", OFFERS_TLS)
            .await?;
        if !rows.is_empty()
            && (fix != ENABLE_TLS || Box::pin(lacks_tls(&options)).await)
            && Box::pin(accepts_tls(&options)).await
        {
            return Err(Error::configuration(format!(
                "the store's connections, which carry the payloads, are not encrypted although the server offers TLS: {fix}; if that is intended, set `sslmode=disable`"
            )));
        }
        Ok(())
    }
}

fn is_local(options: &PgConnectOptions) -> bool {
    let host = options.get_host();
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    options.get_socket().is_some()
        || host.starts_with('/')
        || host.eq_ignore_ascii_case("localhost")
        || address.is_ok_and(|address| address.to_canonical().is_loopback())
}

/// Whether the store's own peer offers TLS. A pooler or a proxy may not, although the server behind it does.
async fn accepts_tls(options: &PgConnectOptions) -> bool {
    let asked = timeout(SERVER_TIMEOUT, async {
        let host = options.get_host().trim_matches(['[', ']']);
        let mut stream = TcpStream::connect((host, options.get_port())).await?;
        stream.write_all(&SSL_REQUEST).await?;
        stream.read_u8().await
    });
    matches!(asked.await, Some(Ok(b'S')))
}

/// Whether sqlx was built without TLS. Its stable interface reveals that only when a connection requires TLS, so this
/// tries to open such a connection.
async fn lacks_tls(options: &PgConnectOptions) -> bool {
    let options = options.clone().ssl_mode(PgSslMode::Require);
    let tried = timeout(SERVER_TIMEOUT, async {
        options.connect().await?.close().await
    });
    matches!(tried.await, Some(Err(error)) if is_built_without_tls(&error))
}
