//! The store warns if it connects without TLS to a server that offers it. sqlx is built with TLS in the full suite, and
//! without it in the package `tests/clients/previous`.

use relaybus::store::EventStore;
use relaybus_servers::{Certificates, Started, cluster, postgres};
use relaybus_stores::PostgresStore;

use crate::log::Warnings;

/// Returns the number of warnings from `setup` and `verify`.
async fn warnings(server: &Started, mode: &str) -> relaybus::Result<usize> {
    let warnings: Warnings = Warnings::collect();
    let url: String = format!("{}?sslmode={mode}", server.address());
    let store: PostgresStore = PostgresStore::with_options(url.parse().unwrap()).build()?;
    store.setup().await?;
    store.verify().await?;
    Ok(warnings.count("are not encrypted"))
}

#[tokio::test]
async fn an_unencrypted_connection_to_a_server_with_tls_is_reported() {
    let files: Certificates = Certificates::new().unwrap();
    cluster::own(&files.key("server")).unwrap();
    let settings: String = format!(
        "{}\nssl = on\nssl_cert_file = '{}'\nssl_key_file = '{}'\n",
        postgres::SETTINGS,
        files.certificate("server").display(),
        files.key("server").display()
    );
    let server: Started = postgres::with_settings(&settings).unwrap();
    assert_eq!(warnings(&server, "disable").await.unwrap(), 0);
    assert_eq!(warnings(&server, "allow").await.unwrap(), 2);
    let by_default: usize = warnings(&server, "prefer").await.unwrap();
    match warnings(&server, "require").await {
        Ok(count) => assert_eq!((count, by_default), (0, 0)),
        Err(error) => {
            assert!(error.to_string().contains("sqlx-tls = {"), "{error}");
            assert_eq!(by_default, 2);
        }
    }
}
