//! A Kafka broker: Apache's jars, fetched by Maven and run by the machine's Java. Topics are not
//! created on first use.

use std::fs;
use std::io::Result;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::certificates::Certificates;
use crate::machine::{Folder, free_port, listens, run};
use crate::process::Process;
use crate::proxy::Proxy;
use crate::service::{Service, Started};
use crate::{programs, tools};

/// The single Kafka broker that tests share.
pub const SERVICE: Service = Service {
    name: "kafka",
    variable: "RELAYBUS_TEST_KAFKA_BROKERS",
    start: || {
        Kafka::start().map(|mut kafka| {
            let process: Option<u32> = kafka.process().id();
            Started::new(kafka.brokers(), kafka).in_process(process)
        })
    },
};

/// The password of every user of a [secured](Kafka::secured) broker.
pub const PASSWORD: &str = "open-sesame";

const VERSION: &str = "4.4.0";
const AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const PROPERTIES: &str = "server.properties";
const CLUSTER_ID: &str = "cmVsYXlidXMtdGVzdHMtMQ";

/// A running broker, which stops on drop.
#[derive(Debug)]
pub struct Kafka {
    process: Process,
    proxy: Proxy,
    ports: Ports,
    folder: Folder,
}

#[derive(Clone, Copy, Debug)]
struct Ports {
    plain: u16,
    behind_proxy: u16,
    controller: u16,
    sasl: u16,
    mutual: u16,
}

#[derive(Clone, Copy)]
enum Kind<'a> {
    Open,
    Guarded,
    Secured(&'a Certificates),
    Joining { controller: u16, id: u8 },
}

impl Kafka {
    /// Starts a cluster of one broker, whose id is 1.
    ///
    /// # Errors
    /// When it cannot be installed, or does not start.
    pub fn start() -> Result<Self> {
        Self::launch(Kind::Open)
    }

    /// Starts a broker with ACLs enabled. A topic is open to all users until [`Self::acl`] adds a rule for it.
    ///
    /// # Errors
    /// When it cannot be installed, or does not start.
    pub fn guarded() -> Result<Self> {
        Self::launch(Kind::Guarded)
    }

    /// Starts a broker that also listens at [`Self::sasl_brokers`] and [`Self::mutual_brokers`].
    ///
    /// # Errors
    /// When it cannot be installed, or does not start.
    pub fn secured(certificates: &Certificates) -> Result<Self> {
        Self::launch(Kind::Secured(certificates))
    }

    /// Adds a second broker, with id 2, to this cluster.
    ///
    /// # Errors
    /// When it does not start.
    pub fn second(&self) -> Result<Self> {
        self.join(2)
    }

    /// Starts another broker of this cluster, with an unused `id`.
    ///
    /// # Errors
    /// When it does not start.
    pub fn join(&self, id: u8) -> Result<Self> {
        Self::launch(Kind::Joining {
            id,
            controller: self.ports.controller,
        })
    }

    fn launch(kind: Kind<'_>) -> Result<Self> {
        let folder = Folder::new("kafka")?;
        let ports = Ports {
            plain: free_port()?,
            behind_proxy: free_port()?,
            controller: match kind {
                Kind::Joining { controller, .. } => controller,
                Kind::Open | Kind::Guarded | Kind::Secured(_) => free_port()?,
            },
            sasl: free_port()?,
            mutual: free_port()?,
        };
        let proxy = Proxy::start(&address(ports.behind_proxy))?;
        let file = folder.path().join(PROPERTIES);
        fs::write(&file, properties(kind, ports, proxy.port(), folder.path())?)?;

        let mut format = java("kafka.tools.StorageTool")?;
        format.args(["format", "-t", CLUSTER_ID, "-c"]).arg(&file);
        if let Kind::Secured(_) = kind {
            for bits in [256, 512] {
                format
                    .arg("--add-scram")
                    .arg(format!("SCRAM-SHA-{bits}=[name=admin,password={PASSWORD}]"));
            }
        }
        run(&mut format)?;
        let mut broker = java("kafka.Kafka")?;
        broker.arg(file);
        let mut process = Process::start(broker, folder.path())?;
        process.wait_until(|| listens(ports.plain) && listens(ports.behind_proxy))?;
        if let Kind::Secured(_) = kind {
            process.wait_until(|| listens(ports.sasl) && listens(ports.mutual))?;
        }
        Ok(Self {
            process,
            proxy,
            ports,
            folder,
        })
    }

    /// The broker's address for clients without authentication.
    pub fn brokers(&self) -> String {
        address(self.ports.plain)
    }

    /// The broker address that routes all of a client's connections through [`Self::proxy`].
    pub fn proxied_brokers(&self) -> String {
        address(self.proxy.port())
    }

    /// The address for SASL over TLS. `admin` may do everything, by `PLAIN`, SCRAM or an unsigned OAuth token;
    /// `guest` logs in by `PLAIN` and has the rights that [`Self::acl`] gives.
    pub fn sasl_brokers(&self) -> String {
        address(self.ports.sasl)
    }

    /// The broker's address for mutual TLS.
    pub fn mutual_brokers(&self) -> String {
        address(self.ports.mutual)
    }

    /// The proxy that listens at [`Self::proxied_brokers`], for injecting network faults.
    pub fn proxy(&self) -> &Proxy {
        &self.proxy
    }

    /// Delays each request of new connections to [`Self::proxied_brokers`], through the returned proxy.
    ///
    /// # Errors
    /// When no local port is free.
    pub fn add_latency(&self, latency: Duration) -> Result<Proxy> {
        let delaying = Proxy::with_latency(&address(self.ports.behind_proxy), latency)?;
        self.proxy.redirect(&address(delaying.port()));
        Ok(delaying)
    }

    /// The first log segment of a partition, for tests that damage it.
    pub fn segment(&self, topic: &str, partition: i32) -> PathBuf {
        self.folder
            .path()
            .join(format!("data/{topic}-{partition}/{:020}.log", 0))
    }

    /// The broker's process, for tests that kill or freeze it.
    pub fn process(&mut self) -> &mut Process {
        &mut self.process
    }

    /// Kills the broker if it is running, restarts it with its data, and waits until it responds.
    ///
    /// # Errors
    /// When the broker does not start.
    pub fn restart(&mut self) -> Result<()> {
        self.process.restart()?;
        self.process.wait_until(|| listens(self.ports.plain))
    }

    /// Restarts the broker with `setting` appended to its configuration, where it overrides earlier lines.
    ///
    /// # Errors
    /// When the broker does not start.
    pub fn restart_with(&mut self, setting: &str) -> Result<()> {
        let file = self.folder.path().join(PROPERTIES);
        fs::write(&file, format!("{}{setting}\n", fs::read_to_string(&file)?))?;
        self.restart()
    }

    /// Changes the ACLs of the user `guest`, with arguments such as `--add --operation Write --topic orders`.
    ///
    /// # Errors
    /// When Kafka's ACL tool fails. The error contains its output.
    pub fn acl(&self, arguments: &str) -> Result<()> {
        run(java("org.apache.kafka.tools.AclCommand")?
            .args([
                "--bootstrap-server",
                &self.brokers(),
                "--force",
                "--allow-principal",
                "User:guest",
            ])
            .args(arguments.split(' ')))
    }
}

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

fn properties(kind: Kind<'_>, ports: Ports, proxy: u16, folder: &Path) -> Result<String> {
    let mut text = include_str!("server.properties").to_owned();
    let mut direct = format!("PLAIN://{}", address(ports.plain));
    if let Kind::Secured(certificates) = kind {
        direct += &format!(
            ",SASL://{},MUTUAL://{}",
            address(ports.sasl),
            address(ports.mutual)
        );
        text += &security(certificates, folder)?;
    }
    if let Kind::Guarded = kind {
        text += &format!("{AUTHORIZER}\nallow.everyone.if.no.acl.found=true\n");
    }
    let controller = address(ports.controller);
    let (id, roles, own) = match kind {
        Kind::Joining { id, .. } => (id, "broker", String::new()),
        Kind::Open | Kind::Guarded | Kind::Secured(_) => (
            1,
            "broker,controller",
            format!(",CONTROLLER://{controller}"),
        ),
    };
    // Clients connect to a listener's advertised address, so the proxied listener advertises the proxy's port.
    Ok(format!(
        "{text}node.id={id}\nprocess.roles={roles}\ncontroller.quorum.voters=1@{controller}\n\
         listeners={direct},PROXIED://{}{own}\nadvertised.listeners={direct},PROXIED://{}\nlog.dirs={}\n",
        address(ports.behind_proxy),
        address(proxy),
        folder.join("data").display()
    ))
}

fn security(certificates: &Certificates, folder: &Path) -> Result<String> {
    let identity = folder.join("identity.pem");
    let parts = [
        fs::read(certificates.key("server"))?,
        fs::read(certificates.certificate("server"))?,
    ];
    fs::write(&identity, parts.concat())?;
    let login = "sasl.jaas.config=org.apache.kafka.common.security";
    Ok(format!(
        "ssl.keystore.type=PEM\nssl.keystore.location={}\nssl.truststore.type=PEM\nssl.truststore.location={}\n\
         listener.name.mutual.ssl.client.auth=required\n\
         sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER\n\
         listener.name.sasl.oauthbearer.{login}.oauthbearer.OAuthBearerLoginModule required \
         unsecuredLoginStringClaim_sub=\"admin\";\n\
         listener.name.sasl.plain.{login}.plain.PlainLoginModule required \
         user_admin=\"{PASSWORD}\" user_guest=\"{PASSWORD}\";\n\
         listener.name.sasl.scram-sha-256.{login}.scram.ScramLoginModule required;\n\
         listener.name.sasl.scram-sha-512.{login}.scram.ScramLoginModule required;\n\
         {AUTHORIZER}\n\
         super.users=User:ANONYMOUS;User:admin;User:CN=client\n",
        identity.display(),
        certificates.certificate("ca").display()
    ))
}

/// A command that runs this class of Kafka, with settings that make Java start fast.
///
/// # Errors
/// When Java is missing, or Kafka cannot be installed.
pub fn java(class: &str) -> Result<Command> {
    let mut java = Command::new(tools::required("java", "Java 25")?);
    java.args([
        "-Xmx512m",
        "-XX:+UseSerialGC",
        "-XX:TieredStopAtLevel=1",
        "-XX:-UsePerfData",
    ]);
    java.arg("-cp").arg(install()?.join("libs/*")).arg(class);
    Ok(java)
}

/// Installs the headers of libcurl, which the Kafka client needs for OpenID Connect, if they are missing.
///
/// # Errors
///
/// When they are missing and cannot be installed.
pub fn install_curl_headers() -> std::result::Result<(), Box<dyn std::error::Error>> {
    programs::ensure("libcurl4-openssl-dev", "run only `cargo test`", || {
        tools::on_path("curl-config").map(drop)
    })
}

fn install() -> Result<PathBuf> {
    tools::once(&format!("kafka-{VERSION}"), |tool| {
        let (pom, repository) = (tool.join("pom.xml"), tool.join("repository"));
        fs::create_dir(tool)?;
        fs::write(&pom, include_str!("pom.xml"))?;
        run(Command::new(tools::required("mvn", "Maven 3.10")?)
            .args(["--batch-mode", "--quiet", "--strict-checksums", "--file"])
            .arg(pom)
            .arg(format!("-Dkafka.version={VERSION}"))
            .arg(format!("-Dmaven.repo.local={}", repository.display()))
            .arg(format!("-DoutputDirectory={}", tool.join("libs").display()))
            .arg("-DincludeScope=runtime")
            .args(["enforcer:enforce", "dependency:copy-dependencies"]))?;
        fs::remove_dir_all(repository)
    })
}
