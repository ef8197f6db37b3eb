//! Builds a service with every store and transport as a new user would, and connects it to each server over TLS.
//!
//! Its dependencies enable both of rustls's crypto providers, so rustls cannot choose one by itself. Each case runs in
//! a process of its own, because a provider that one client installs would hide the fault of another.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use relaybus_servers::mongodb::Mongodb;
use relaybus_servers::nats::{Nats, Version};
use relaybus_servers::rabbitmq::RabbitMq;
use relaybus_servers::{
    Certificates, Folder, Kafka, Started, cluster, free_port, kafka, listens, postgres,
};

use crate::new_user::Project;
use crate::test_command::finished;
use crate::{Outcome, services};

const DEPENDENCIES: &str = r#"[dependencies]
relaybus = { path = "" }
relaybus-stores = { path = "", features = ["postgres", "mongodb"] }
relaybus-transports = { path = "", features = ["kafka-tls", "nats", "rabbitmq-tls"] }
rustls = { version = "0.23", default-features = false, features = ["aws_lc_rs"] }
serde = { version = "1", features = ["derive"] }
sqlx = { version = "0.9", default-features = false, features = ["tls-rustls"] }
tokio = { version = "1", features = ["macros", "rt-multi-thread"] }

"#;
const SQLITE: &str = "shop.db";

/// The built service, and the certificates of its servers.
struct Service {
    executable: PathBuf,
    files: Certificates,
}

/// Builds the service and runs every case.
pub(crate) fn check() -> Outcome {
    services::install_libraries()?;
    let program: &str = include_str!("../fixtures/tls_service.rs");
    let service = Service {
        executable: Project::new(DEPENDENCIES, program)?.build()?,
        files: Certificates::new()?,
    };
    service.on_mongodb_and_nats()?;
    service.on_rabbitmq()?;
    service.on_postgres_and_kafka()?;
    Ok("a service with every store and transport connects over TLS".to_owned())
}

impl Service {
    fn on_mongodb_and_nats(&self) -> Outcome {
        let [authority, certificate, key]: [String; 3] = self.paths();
        let identity: PathBuf = self.files.certificate("server-with-key");
        fs::write(
            &identity,
            [fs::read(&key)?, fs::read(&certificate)?].concat(),
        )?;
        let arguments: [&str; 4] = [
            &format!("--tlsCertificateKeyFile={}", identity.display()),
            &format!("--tlsCAFile={authority}"),
            "--tlsMode=allowTLS",
            "--tlsAllowConnectionsWithoutCertificates",
        ];
        let mongodb: Mongodb = Mongodb::replica_set_with(1, &arguments)?;
        let port: u16 = mongodb.port(0);
        let store = format!("mongodb://127.0.0.1:{port}/shop?tls=true&tlsCAFile={authority}");
        let settings =
            format!("tls {{ cert_file: {certificate:?}, key_file: {key:?}, timeout: 60 }}");
        let nats: Nats = Nats::start(Version::Current, 1, &settings)?;
        let url = |scheme: &str| format!("{scheme}://{}", nats.address(0));
        let own_authority: (&str, &str) = ("CA_FILE", &authority);
        let own_provider: (&str, &str) = ("OWN_PROVIDER", "1");
        self.run(&store, &url("tls"), &[own_authority], "fallback")?;
        self.run(&store, &url("tls"), &[], "none")?;
        // Here only the server asks for TLS.
        self.run(SQLITE, &url("nats"), &[], "none")?;
        self.run(SQLITE, &url("tls"), &[own_provider], "own")?;
        self.run(SQLITE, &url("tls"), &[own_provider, own_authority], "own")
    }

    fn on_rabbitmq(&self) -> Outcome {
        let [authority, certificate, key]: [String; 3] = self.paths();
        let port: u16 = free_port()?;
        let mut broker: RabbitMq = RabbitMq::start(&format!(
            "listeners.ssl.1 = 127.0.0.1:{port}\nssl_options.cacertfile = {authority}\n\
             ssl_options.certfile = {certificate}\nssl_options.keyfile = {key}\nssl_options.verify = verify_none"
        ))?;
        // The broker opens this port after its plain one.
        broker.process().wait_until(|| listens(port))?;
        let url: String = format!("amqps://localhost:{port}");
        self.run(SQLITE, &url, &[], "fallback")?;
        self.run(SQLITE, &url, &[("OWN_PROVIDER", "1")], "own")
    }

    fn on_postgres_and_kafka(&self) -> Outcome {
        let [authority, certificate, key]: [String; 3] = self.paths();
        let broker: Kafka = Kafka::secured(&self.files)?;
        cluster::own(Path::new(&key))?;
        let server: Started = postgres::with_settings(&format!(
            "{}\nssl = on\nssl_cert_file = '{certificate}'\nssl_key_file = '{key}'\n",
            postgres::SETTINGS
        ))?;
        let address: &str = server.address();
        let store: String = format!("{address}?sslmode=verify-full&sslrootcert={authority}");
        let password: (&str, &str) = ("KAFKA_PASSWORD", kafka::PASSWORD);
        self.run(&store, &broker.sasl_brokers(), &[password], "none")
    }

    /// The authority's certificate, and the server's certificate and key.
    fn paths(&self) -> [String; 3] {
        let files: &Certificates = &self.files;
        [
            files.certificate("ca"),
            files.certificate("server"),
            files.key("server"),
        ]
        .map(|path| path.display().to_string())
    }

    /// Runs the service once. `provider` is the last line that it must print.
    fn run(
        &self,
        store: &str,
        broker: &str,
        variables: &[(&str, &str)],
        provider: &str,
    ) -> Outcome {
        println!("connecting to `{store}` and `{broker}`, with {variables:?}");
        let folder: Folder = Folder::new("tls-service")?;
        let mut command: Command = Command::new(&self.executable);
        command.current_dir(folder.path()).args([store, broker]);
        // This makes the servers' authority one of the system's.
        command.env("SSL_CERT_FILE", self.files.certificate("ca"));
        let found: String = finished(command.envs(variables.iter().copied()))?;
        if found != provider {
            return Err(
                format!("the default crypto provider is `{found}`, not `{provider}`").into(),
            );
        }
        Ok(found)
    }
}
