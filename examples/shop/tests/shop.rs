//! Runs the shop as a real process, kills it during requests, restarts it and shuts it down gracefully.
//!
//! The test uses the PostgreSQL server in `RELAYBUS_TEST_POSTGRES_URL`, or the one that `cargo xtask services up`
//! started.
#![cfg(unix)]
#![allow(
    clippy::disallowed_methods,
    reason = "the test is about real processes and real time"
)]
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a test fails by panicking"
)]

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use reqwest::{Client, Method, StatusCode};
use serde_json::{Value, json};
use sqlx::{AssertSqlSafe, Connection, PgConnection};
use tokio::task::JoinSet;
use uuid::Uuid;

const ANN: &str = "ann@example.com";

#[tokio::test]
async fn every_email_and_parcel_is_sent_once_despite_a_crash() {
    let database = Database::create().await;
    let mut partners = Command::new(env!("CARGO_BIN_EXE_partners"));
    let partners = Process::start("partners", partners.arg("127.0.0.1:0")).await;
    let mut command = Command::new(env!("CARGO_BIN_EXE_shop"));
    command.env("DATABASE_URL", &database.url);
    command.env("ADDRESS", "127.0.0.1:0");
    command.env("REMIND_AFTER", "5s");
    command.env("MAIL_URL", format!("{}/mails", partners.url));
    command.env("WAREHOUSE_URL", format!("{}/parcels", partners.url));
    let shop = Process::start("shop", &mut command).await;
    assert_eq!(shop.request(Method::GET, "/live").await, StatusCode::OK);
    assert_eq!(shop.request(Method::GET, "/ready").await, StatusCode::OK);

    let [paid, cancelled, unpaid, bad_address] = [1, 2, 3, 4].map(Uuid::from_u128);
    pay_and_cancel(&shop, paid, cancelled).await;
    assert_eq!(shop.place(unpaid, ANN).await, StatusCode::CREATED);
    let concurrent: Vec<Uuid> = (10..40).map(Uuid::from_u128).collect();
    let mut shop =
        kill_during_requests_and_restart(shop, &mut command, &database, &concurrent).await;
    let status = shop.place(bad_address, "no address").await;
    assert_eq!(status, StatusCode::CREATED);

    let mut expected = vec![paid.to_string()];
    expected.extend([paid, cancelled].map(|id| format!("Thank you for your order {id}.")));
    for id in concurrent.iter().chain([&unpaid]) {
        expected.push(format!("Thank you for your order {id}."));
        expected.push(format!("Your order {id} is awaiting payment."));
    }
    expected.sort();
    wait_until("each email and parcel is sent once", async || {
        (sent(&partners).await == expected).then_some(())
    })
    .await;
    let account = reqwest::get(format!("{}/customers/{ANN}", shop.url)).await;
    let account: Value = account.unwrap().json().await.unwrap();
    assert_eq!(account, json!({ "owed": 3100, "spent": 100 }));
    let metrics = reqwest::get(format!("{}/metrics", shop.url)).await;
    let metrics: String = metrics.unwrap().text().await.unwrap();
    let mut series = metrics.lines().filter(|line| line.starts_with("relaybus_"));
    assert!(series.any(|line| line.contains(r#"service_name="shop""#)));

    // The reminder for the bad address is due after all the others.
    let dead = |shop: &Process| shop.log().matches("delivery dead").count();
    wait_until("both emails to the bad address fail", async || {
        (dead(&shop) >= 2).then_some(())
    })
    .await;
    shop.stop().await;
    assert_eq!(dead(&shop), 2, "emails to the bad address: {}", shop.log());
    database.drop().await;
}

/// Checks that a paid order cannot be cancelled, and that cancelling an order twice succeeds.
async fn pay_and_cancel(shop: &Process, paid: Uuid, cancelled: Uuid) {
    let change = async |id: Uuid, what: &str| {
        let path = format!("/orders/{id}/{what}");
        shop.request(Method::POST, &path).await
    };
    assert_eq!(shop.place(paid, ANN).await, StatusCode::CREATED);
    assert_eq!(change(paid, "pay").await, StatusCode::OK);
    assert_eq!(change(paid, "cancel").await, StatusCode::CONFLICT);
    assert_eq!(shop.place(cancelled, ANN).await, StatusCode::CREATED);
    assert_eq!(change(cancelled, "cancel").await, StatusCode::OK);
    assert_eq!(change(cancelled, "cancel").await, StatusCode::OK);
}

/// Kills the shop while requests are in flight, restarts it, and retries the requests.
#[relaybus::allow_external_call(reason = "the open transaction is meant to block a request")]
async fn kill_during_requests_and_restart(
    mut shop: Process,
    command: &mut Command,
    database: &Database,
    orders: &[Uuid],
) -> Process {
    // An uncommitted order with the same id blocks one request inside its transaction.
    let mut connection = PgConnection::connect(&database.url).await.unwrap();
    let mut rival = connection.begin().await.unwrap();
    let insert = sqlx::query("INSERT INTO orders (id, email, total) VALUES ($1, '', 1)");
    insert.bind(orders[0]).execute(&mut *rival).await.unwrap();
    let requests = orders.iter().map(|&id| {
        let url = shop.url.clone();
        async move { place(&url, id, ANN).await }
    });
    let mut requests: JoinSet<_> = requests.collect();
    requests.join_next().await.unwrap().unwrap().unwrap();
    let is_blocked = "SELECT true FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))";
    wait_until("a request is blocked", async || -> Option<bool> {
        let query = sqlx::query_scalar(is_blocked);
        query.fetch_optional(&mut *rival).await.unwrap()
    })
    .await;
    shop.child.kill().unwrap();
    assert!(requests.join_all().await.iter().any(Result::is_err));
    rival.rollback().await.unwrap();
    drop(shop);
    let shop = Process::start("shop", command).await;
    for &id in orders {
        assert!(shop.place(id, ANN).await.is_success());
    }
    shop
}

/// Returns the texts of the sent emails and the ids of the shipped orders, sorted.
async fn sent(partners: &Process) -> Vec<String> {
    let sent: BTreeMap<String, Value> = reqwest::get(&partners.url)
        .await
        .unwrap()
        .json()
        .await
        .unwrap();
    let summary = |sent: &Value| {
        sent["text"]
            .as_str()
            .or(sent["order_id"].as_str())
            .unwrap()
            .to_owned()
    };
    let mut sent: Vec<String> = sent.values().map(summary).collect();
    sent.sort();
    sent
}

async fn place(shop: &str, id: Uuid, email: &str) -> reqwest::Result<StatusCode> {
    let order = json!({ "email": email, "total": 100 });
    Ok(Client::new()
        .put(format!("{shop}/orders/{id}"))
        .json(&order)
        .send()
        .await?
        .status())
}

/// A running `shop` or `partners` process, and the URL that it listens on.
struct Process {
    child: Child,
    log: PathBuf,
    url: String,
}

impl Process {
    async fn start(name: &str, command: &mut Command) -> Self {
        let log = Path::new(env!("CARGO_TARGET_TMPDIR"))
            .join(format!("{name}-{}.log", std::process::id()));
        let child = command
            .env_remove("RUST_LOG")
            .stdout(File::create(&log).unwrap())
            .spawn()
            .unwrap();
        let mut process = Self {
            child,
            log,
            url: String::new(),
        };
        process.url = wait_until("the process listens", async || {
            let log = process.log();
            let (url, _) = log.split_once("listening on ")?.1.split_once('\n')?;
            Some(url.to_owned())
        })
        .await;
        process
    }

    fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    async fn place(&self, id: Uuid, email: &str) -> StatusCode {
        place(&self.url, id, email).await.unwrap()
    }

    /// Sends SIGTERM, and checks that the process shuts down gracefully.
    async fn stop(&mut self) {
        let mut kill = Command::new("kill");
        let signalled = kill.args(["-TERM", &self.child.id().to_string()]).status();
        assert!(signalled.unwrap().success());
        let ended = wait_until("the process exits", async || self.child.try_wait().unwrap()).await;
        let log = self.log();
        assert!(ended.success() && log.contains("stopped"), "{ended}: {log}");
    }

    async fn request(&self, method: Method, path: &str) -> StatusCode {
        Client::new()
            .request(method, format!("{}{path}", self.url))
            .send()
            .await
            .unwrap()
            .status()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = fs::remove_file(&self.log);
    }
}

/// A temporary database. It is kept for debugging if the test fails.
struct Database {
    server: String,
    name: String,
    url: String,
}

impl Database {
    async fn create() -> Self {
        let server = server_url()
            .expect("set RELAYBUS_TEST_POSTGRES_URL, or run `cargo xtask services up postgres`");
        let name = format!("shop_{}", std::process::id());
        let url = format!("{}/{name}", server.rsplit_once('/').unwrap().0);
        let database = Self { server, name, url };
        database
            .run(format!("CREATE DATABASE {}", database.name))
            .await;
        database
    }

    async fn drop(self) {
        self.run(format!("DROP DATABASE {} WITH (FORCE)", self.name))
            .await;
    }

    async fn run(&self, statement: String) {
        let mut server = PgConnection::connect(&self.server).await.unwrap();
        sqlx::query(AssertSqlSafe(statement))
            .execute(&mut server)
            .await
            .unwrap();
        server.close().await.unwrap();
    }
}

/// Calls `poll` until it returns a value.
async fn wait_until<T>(what: &str, mut poll: impl AsyncFnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(value) = poll().await {
            return value;
        }
        assert!(
            began.elapsed() < Duration::from_secs(120),
            "timed out after two minutes of waiting until {what}"
        );
        // sleep: the test can observe the other processes only by polling.
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn server_url() -> Option<String> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    variable("RELAYBUS_TEST_POSTGRES_URL").or_else(|| {
        // `cargo xtask services up` writes the server's address to this file. Remove this fallback if you copy the
        // example.
        let user = variable("USER").or_else(|| variable("LOGNAME"));
        let folder = format!("relaybus-services-{}", user.as_deref().unwrap_or("tests"));
        std::fs::read_to_string(std::env::temp_dir().join(folder).join("postgres.address")).ok()
    })
}
