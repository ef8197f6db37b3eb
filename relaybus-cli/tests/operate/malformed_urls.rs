//! A malformed store URL reveals its password neither through the library nor through the CLI.

use std::error::Error;
use std::fs::{self, File};
use std::process::Command;

use relaybus::store::EventStore;
use relaybus_servers::malformed_urls::{self, SECRET};
use relaybus_servers::{Folder, free_port, postgres};
use relaybus_stores::{MongoStore, PostgresStore, SqliteStore};
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::util::SubscriberInitExt;

fn urls() -> Vec<String> {
    let server = postgres::SERVICE.shared().unwrap();
    let (login, address) = server.split('/').nth(2).unwrap().rsplit_once('@').unwrap();
    let unused = format!("127.0.0.1:{}", free_port().unwrap());
    [
        ("postgres", address),
        ("mongodb", &unused),
        ("sqlite", &unused),
    ]
    .map(|(scheme, address)| malformed_urls::all(scheme, login, address))
    .concat()
}

/// Returns the store's `Debug` output, and its first error with all causes.
async fn output_of(store: relaybus::Result<impl EventStore + std::fmt::Debug>) -> String {
    let mut output = format!("{store:?}");
    let error = async { store?.setup().await }.await.unwrap_err();
    for cause in std::iter::successors(Some(&error as &dyn Error), |&error| error.source()) {
        output += &format!("\n{cause} {cause:?}");
    }
    output
}

#[tokio::test]
async fn no_store_reveals_the_password() {
    let folder = Folder::new("log").unwrap();
    let log = folder.path().join("log");
    let _guard = tracing_subscriber::fmt()
        .with_max_level(LevelFilter::TRACE)
        .with_writer(File::create(&log).unwrap())
        .set_default();
    let mut leaks = Vec::new();
    for url in urls() {
        let outputs = [
            format!("{:?}", PostgresStore::builder(&url)),
            output_of(PostgresStore::builder(&url).build()).await,
            output_of(MongoStore::connect(&url).await).await,
        ];
        leaks.extend(outputs);
        // Test SQLite only with URLs that contain `@`. It treats the others as ordinary file paths.
        if url.contains('@') {
            leaks.push(output_of(SqliteStore::open(&url).await).await);
            leaks.push(output_of(async { SqliteStore::from_url(&url)?.build().await }.await).await);
        }
    }
    let log = fs::read_to_string(log).unwrap();
    assert!(log.contains("sslpassword"), "sqlx's warning is captured");
    leaks.extend(log.lines().map(str::to_owned));
    leaks.retain(|output| output.contains(SECRET));
    assert_eq!(leaks, [""; 0]);
}

#[test]
fn the_cli_does_not_redact_the_example_url_in_an_error() {
    for scheme in ["postgres", "mongodb"] {
        let url = format!("{scheme}://user:{SECRET}@127.0.0.1:x/app");
        let output = Command::new(env!("CARGO_BIN_EXE_relaybus"))
            .args(["status", "--store", &url])
            .output()
            .unwrap();
        let printed = String::from_utf8(output.stderr).unwrap();
        assert!(printed.contains("://user:password@host"), "{printed}");
        assert!(!printed.contains(SECRET), "{printed}");
    }
}

#[test]
fn the_cli_does_not_reveal_the_password() {
    let mut leaks = Vec::new();
    for url in urls()
        .iter()
        .filter(|url| url.contains('@') || !url.starts_with("sqlite"))
    {
        for arguments in [&["status"][..], &["status", "--store", url]] {
            let mut cli = Command::new(env!("CARGO_BIN_EXE_relaybus"));
            let output = cli
                .env("RELAYBUS_STORE", url)
                .args(arguments)
                .output()
                .unwrap();
            let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            assert!(printed.contains("error: "), "{printed}");
            leaks.extend(printed.contains(SECRET).then_some(printed));
        }
    }
    assert_eq!(leaks, [""; 0]);
}
