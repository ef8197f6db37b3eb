//! The CLI's default build can connect to managed databases, with TLS and `mongodb+srv` URLs.

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Command, Output};

use relaybus_servers::{Certificates, Folder, cluster, postgres};
use sqlx::{Connection, PgConnection};

fn relaybus(command: &str, store: &str) -> (bool, String) {
    let output: Output = Command::new(env!("CARGO_BIN_EXE_relaybus"))
        .args([command, "--store", store])
        .output()
        .unwrap();
    (
        output.status.success(),
        String::from_utf8_lossy(&output.stderr).into_owned(),
    )
}

#[test]
fn the_cli_connects_to_postgres_over_tls() {
    let (files, folder) = (Certificates::new().unwrap(), Folder::new("tls").unwrap());
    let [certificate, key, rules]: [PathBuf; 3] =
        ["crt", "key", "hba"].map(|name| folder.path().join(name));
    std::fs::copy(files.certificate("server"), &certificate).unwrap();
    std::fs::copy(files.key("server"), &key).unwrap();
    std::fs::write(&rules, "hostssl all all 127.0.0.1/32 trust\n").unwrap();
    std::fs::set_permissions(&key, std::fs::Permissions::from_mode(0o600)).unwrap();
    for path in [folder.path(), &key, &certificate] {
        cluster::own(path).unwrap();
    }
    let [certificate, key, rules] =
        [certificate, key, rules].map(|path| path.display().to_string());
    let settings: String = format!(
        "ssl = on\nssl_cert_file = '{certificate}'\nssl_key_file = '{key}'\nhba_file = '{rules}'\n"
    );
    let server = postgres::with_settings(&settings).unwrap();
    let url = |options: &str| format!("{}?{options}", server.address());

    let verified: String = format!(
        "sslmode=verify-full&sslrootcert={}",
        files.certificate("ca").display()
    );
    assert_eq!(relaybus("setup", &url(&verified)), (true, String::new()));
    assert_eq!(
        relaybus("status", &url("sslmode=require")),
        (true, String::new())
    );
    for (options, words) in [
        ("sslmode=disable", "`sslmode=require`"),
        ("sslmode=verify-full", "`sslrootcert`"),
    ] {
        let (is_ok, error) = relaybus("status", &url(options));
        assert!(!is_ok && error.contains(words), "{error}");
    }
}

#[tokio::test]
async fn the_setup_command_warns_once_when_it_repairs_a_reset_postgres_sequence() {
    let server = postgres::with_settings("fsync = off\n").unwrap();
    assert_eq!(relaybus("setup", server.address()), (true, String::new()));
    let mut connection: PgConnection = PgConnection::connect(server.address()).await.unwrap();
    sqlx::raw_sql("ALTER SEQUENCE relaybus_subscriptions_version RESTART")
        .execute(&mut connection)
        .await
        .unwrap();
    let (is_ok, warning) = relaybus("setup", server.address());
    assert!(
        is_ok && warning.starts_with("warning: advanced a sequence"),
        "{warning}"
    );
    assert_eq!(warning.lines().count(), 1, "{warning}");
    assert_eq!(relaybus("setup", server.address()), (true, String::new()));
}

/// A `mongodb+srv` URL must not have a port, so a driver that supports the scheme rejects this URL without a DNS query.
#[test]
fn mongodb_srv_is_a_known_scheme() {
    let (is_ok, error) = relaybus("status", "mongodb+srv://localhost:1/shop");
    assert!(
        !is_ok && error.contains("not valid") && !error.contains("built without"),
        "{error}"
    );
}
