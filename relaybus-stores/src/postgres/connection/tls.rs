//! Warns when sqlx silently connects without TLS to a server that offers it.

use relaybus::__private::Escaped;
use relaybus::Result;
use sqlx::postgres::{PgConnectOptions, PgSslMode};
use sqlx::{ConnectOptions, Connection};

use crate::postgres::background::{SERVER_TIMEOUT, timeout};
use crate::postgres::error::{ENABLE_TLS, is_built_without_tls};
use crate::postgres::inner::Inner;

/// Returns a row if the server offers TLS.
const OFFERS_TLS: &str = "SELECT 1 WHERE current_setting('ssl', true) = 'on'";

impl Inner {
    /// Logs a warning if the store's connections are unencrypted although the server offers TLS. It decides from the
    /// client's side, because behind a pooler `pg_stat_ssl` describes the pooler's connection.
    pub(in crate::postgres) async fn check_tls(&self) -> Result<()> {
        let options = self.pool.connect_options();
        let is_socket: bool = options.get_socket().is_some() || options.get_host().starts_with('/');
        let fix: &str = match options.get_ssl_mode() {
            _ if is_socket => return Ok(()),
            PgSslMode::Prefer => ENABLE_TLS,
            PgSslMode::Allow => "replace `sslmode=allow` with `sslmode=require`",
            _ => return Ok(()),
        };
        let rows = self
            .check_connection("ask whether the server offers TLS", OFFERS_TLS)
            .await?;
        if !rows.is_empty() && (fix != ENABLE_TLS || Box::pin(lacks_tls(&options)).await) {
            tracing::warn!(
                "the store's connections, which carry the payloads, are not encrypted although the server offers TLS: {fix}; if that is intended, set `sslmode=disable`",
                fix = Escaped(&fix)
            );
        }
        Ok(())
    }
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
