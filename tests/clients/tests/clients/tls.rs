//! The store rejects a connection without TLS to a remote server that offers it. sqlx is built with TLS in the full suite, and
//! without it in the package `tests/clients/previous`.

use relaybus::store::EventStore;
use relaybus_servers::{Certificates, Started, cluster, postgres};
use relaybus_stores::PostgresStore;

/// Not a loopback address, but Linux connects it to this machine, where the test's server listens.
const REMOTE: &str = "0.0.0.0";

async fn start(server: &Started, host: &str, mode: &str) -> Result<(), String> {
    let url = format!("{}?sslmode={mode}", server.address());
    let options: sqlx_0_9::postgres::PgConnectOptions = url.parse().unwrap();
    let store = PostgresStore::with_options(options.host(host))
        .build()
        .unwrap();
    let (set_up, verified) = (store.setup().await, store.parts().backend.verify().await);
    assert_eq!(set_up.is_ok(), verified.is_ok());
    set_up.map_err(|error| error.to_string())
}

#[tokio::test]
async fn an_unencrypted_connection_to_a_remote_server_with_tls_is_rejected() {
    let files: Certificates = Certificates::new().unwrap();
    cluster::own(&files.key("server")).unwrap();
    let settings: String = format!(
        "{}\nssl = on\nssl_cert_file = '{}'\nssl_key_file = '{}'\n",
        postgres::SETTINGS,
        files.certificate("server").display(),
        files.key("server").display()
    );
    let server: Started = postgres::with_settings(&settings).unwrap();
    start(&server, REMOTE, "disable").await.unwrap();
    for local in ["127.0.0.1", "localhost"] {
        start(&server, local, "allow").await.unwrap();
        start(&server, local, "prefer").await.unwrap();
    }
    let error = start(&server, REMOTE, "allow").await.unwrap_err();
    assert!(error.contains("are not encrypted"), "{error}");
    let by_default = start(&server, REMOTE, "prefer").await;
    match start(&server, REMOTE, "require").await {
        Ok(()) => by_default.unwrap(),
        Err(error) => {
            assert!(error.contains("sqlx-tls = {"), "{error}");
            assert!(by_default.unwrap_err().contains("are not encrypted"));
        }
    }
}
