//! Real packet loss between the store and its server. Each test runs itself again in a new network namespace, which has
//! only loopback addresses, and drops packets there with nftables. That needs root.

mod moves;
mod slow;
mod vanished;

use std::process::Command;

use relaybus_servers::pgbouncer::Pooler;
use relaybus_servers::postgres::install_pooler;
use relaybus_stores::PostgresStore;
use relaybus_stores::postgres::PostgresStoreBuilder;
use sqlx::postgres::PgConnectOptions;

use crate::ledger::{Books, pause_seconds};
use crate::outage::Server;

/// The environment variable that holds the parent process's network namespace.
const OUTER: &str = "RELAYBUS_TEST_OUTER_NAMESPACE";
/// A query that waits while the test holds [`Network::close_gate`].
const GATE: &str = "SELECT pg_advisory_xact_lock_shared(1)";
const AT_GATE: &str = "pg_stat_activity WHERE wait_event = 'advisory'";

fn isolated(test: impl AsyncFnOnce(Network)) {
    let namespace = std::fs::read_link("/proc/self/ns/net").unwrap();
    let Some(outer) = std::env::var_os(OUTER) else {
        let mut command = Command::new("unshare");
        command.arg("--net").arg(std::env::current_exe().unwrap());
        command.args([
            "--exact",
            "--nocapture",
            std::thread::current().name().unwrap(),
        ]);
        let output = run(command.env(OUTER, namespace));
        assert!(output.contains("1 passed"), "{output}");
        return print!("{output}");
    };
    assert_ne!(outer, namespace);
    run(Command::new("ip").args([
        "link",
        "set",
        "lo",
        "up",
        "mtu",
        "1500",
        "gso_max_segs",
        "1",
    ]));
    run(Command::new("nft")
        .arg("add table ip test; add chain ip test input { type filter hook input priority 0; }"));
    tokio::runtime::Runtime::new()
        .unwrap()
        .block_on(Box::pin(async {
            let server = Server::start().await;
            let socket = server.options().socket(server.folder().join("server"));
            let (books, options) = (Books::create(socket).await, server.options());
            test(Network {
                books,
                options,
                pooler: None,
                server,
            })
            .await;
        }));
}

fn run(command: &mut Command) -> String {
    let output = command.output().expect("install `nftables` and `iproute2`");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{command:?}: {text}");
    text
}

struct Network {
    books: Books,
    /// The options for connecting to the server, or to its pooler.
    options: PgConnectOptions,
    pooler: Option<Pooler>,
    server: Server,
}

impl Network {
    fn with_pooler(mut self) -> Self {
        let (folder, server) = (
            self.server.folder().join("pooler"),
            ("127.0.0.1", self.options.get_port()),
        );
        let pooler = Pooler::start(&install_pooler().unwrap(), &folder, server, "").unwrap();
        self.options = self.options.port(pooler.port());
        self.pooler = Some(pooler);
        self
    }

    /// How many connections to the pooler were dropped instead of being closed.
    fn dropped_connections(&self) -> usize {
        let log = std::fs::read_to_string(self.server.folder().join("pooler/pgbouncer.log"));
        log.unwrap().matches("client unexpected eof").count()
    }

    fn store(&self) -> PostgresStoreBuilder {
        PostgresStore::with_options(self.options.clone())
    }

    /// Drops the packets from and to `ports` that meet `condition`, and no others.
    fn drop_packets(&self, ports: &str, condition: &str) {
        let rule =
            |end: &str| format!("add rule ip test input tcp {end} {{ {ports} }} {condition} drop");
        run(Command::new("nft").arg(format!(
            "flush chain ip test input; {}; {}",
            rule("sport"),
            rule("dport")
        )));
    }

    fn partition(&self) {
        self.degrade("");
    }

    fn degrade(&self, condition: &str) {
        self.drop_packets(&self.options.get_port().to_string(), condition);
    }

    /// Permanently drops the packets of all existing connections. New connections work.
    fn silence_present(&self) {
        let server = format!(":{:04X}", self.options.get_port());
        let sockets = std::fs::read_to_string("/proc/net/tcp").unwrap();
        let client_port = |line: &str| {
            let columns: Vec<&str> = line.split_whitespace().collect();
            let port = u16::from_str_radix(columns[1].split_once(':')?.1, 16).ok()?;
            columns[2].ends_with(&server).then(|| port.to_string())
        };
        let ports = Vec::from_iter(sockets.lines().filter_map(client_port)).join(",");
        std::fs::write("/proc/sys/net/ipv4/ip_local_reserved_ports", &ports).unwrap();
        self.drop_packets(&ports, "");
    }

    /// Makes the database unreachable for `seconds`, after which only new connections work.
    async fn fail(&self, failure: Failure, seconds: u64) {
        self.partition();
        if failure == Failure::Host {
            self.books.run("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE client_addr IS NOT NULL").await;
        }
        pause_seconds(seconds).await;
        self.silence_present();
    }

    async fn close_gate(&self) -> sqlx::PgTransaction<'static> {
        self.books
            .0
            .begin_with("BEGIN; SELECT pg_advisory_xact_lock(1)")
            .await
            .unwrap()
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Failure {
    /// The database host is replaced, which ends the backends of the old connections.
    Host,
    /// A NAT gateway forgets the old connections, whose backends keep running.
    Gateway,
}
