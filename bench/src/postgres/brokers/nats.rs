//! NATS JetStream: a stream on disk, and acknowledged requests as the bare client.

use std::process::Stdio;
use std::sync::Arc;

use async_nats::{Client, HeaderMap};
use futures_util::{StreamExt, TryStreamExt, stream};
use relaybus::codec::{Binding, CloudEvents, Codec};
use relaybus::transport::Transport;
use relaybus::{BoxError, Envelope};
use relaybus_stores::PostgresStore;
use relaybus_transports::nats::NatsTransport;
use serde_json::{Value, json};

use super::counted::Counted;
use super::rabbitmq::RabbitMq;
use super::{Broker, DATABASE, IN_FLIGHT, address, envelopes, fresh_store, receive, receiver};
use crate::effort::{Effort, Watch, speedups};
use crate::figures::{Figure, alternating};
use crate::postgres::report::{Goal, Report};
use crate::postgres::server::Server;
use crate::processes::PROCESS;

/// The role of the process whose memory is measured.
pub(crate) const RECEIVER: &str = "pg-nats-receiver";
const BACKLOG_VARIABLE: &str = "RELAYBUS_BENCH_BACKLOG";
const URL_VARIABLE: &str = "RELAYBUS_BENCH_NATS_URL";
/// The name of the stream, its subject and the group.
const NAME: &str = "bench";
const BACKLOG: usize = 10_000;

pub(crate) struct Nats(Client);

impl Nats {
    pub(crate) async fn connect() -> Result<Self, BoxError> {
        Ok(Self(async_nats::connect(address(URL_VARIABLE)?).await?))
    }

    async fn send(&self, event: &Envelope, headers: HeaderMap) -> Result<(), BoxError> {
        let body = event.payload.as_str().to_owned().into();
        succeeded(&self.0.request_with_headers(NAME, headers, body).await?)
    }

    async fn fill(&mut self, count: usize) -> Result<Vec<Envelope>, BoxError> {
        let events = envelopes(count, Some(1_000));
        self.empty().await?;
        self.bare(&events).await?;
        Ok(events)
    }

    /// Receives the same backlog from NATS and from RabbitMQ.
    async fn beside_rabbitmq(
        &mut self,
        server: &mut Server,
        rounds: usize,
        count: usize,
    ) -> Result<[Figure; 2], BoxError> {
        let mut rabbit = RabbitMq::connect().await?;
        let queue = rabbit.empty().await?;
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for round in 0..rounds {
            let events = self.fill(count).await?;
            rabbit.bare(&events).await?;
            let sides = [
                (self.transport()?, NAME, &mut ours),
                (rabbit.with_default_options()?, &queue, &mut theirs),
            ];
            for (transport, from, efforts) in alternating(round, sides) {
                efforts.push(receive(server, Some(transport), from, &events).await?);
            }
        }
        rabbit.clean().await?;
        Ok(speedups("receiving: NATS / RabbitMQ", &ours, &theirs))
    }

    /// The number of inbox commits with which three members receive a backlog.
    async fn commits(&mut self, server: &mut Server, count: usize) -> Result<f64, BoxError> {
        self.fill(count).await?;
        let (counted, from) = (Counted::new(None, count), [NAME.to_owned()]);
        let bus = receiver(fresh_store(server).await?, &counted, NAME).await?;
        let members = [transport()?, transport()?, transport()?];
        let joining = members
            .iter()
            .map(|member| member.subscribe(&from, counted.inbox()));
        futures_util::future::try_join_all(joining).await?;
        counted.wait().await?;
        for member in members {
            member.close().await?;
        }
        bus.stop().await?;
        Ok(counted.batches() as f64)
    }

    /// The peak memory of a new process that receives a backlog, in MiB.
    async fn memory(&mut self, server: &mut Server, count: usize) -> Result<f64, BoxError> {
        self.fill(count).await?;
        fresh_store(server).await?;
        let mut command = tokio::process::Command::new(std::env::current_exe()?);
        command.args([PROCESS, RECEIVER, &server.url(DATABASE)]);
        command
            .env(BACKLOG_VARIABLE, count.to_string())
            .stderr(Stdio::inherit());
        let output = command
            .stdout(Stdio::piped())
            .spawn()?
            .wait_with_output()
            .await?;
        let kibibytes: f64 = String::from_utf8(output.stdout)?.trim().parse()?;
        Ok(kibibytes / 1024.0)
    }
}

/// Receives the backlog into the database at `url`, and prints this process's peak memory in KiB.
pub(crate) async fn receive_backlog(url: &str) -> Result<(), BoxError> {
    let counted = Counted::new(Some(transport()?), address(BACKLOG_VARIABLE)?.parse()?);
    let bus = receiver(PostgresStore::builder(url).build()?, &counted, NAME).await?;
    counted.wait().await?;
    let status = std::fs::read_to_string("/proc/self/status")?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    println!("{}", peak.unwrap_or_default().trim_end_matches("kB"));
    bus.stop().await?;
    Ok(())
}

fn transport() -> Result<Arc<dyn Transport>, BoxError> {
    let options = NatsTransport::builder(address(URL_VARIABLE)?);
    Ok(Arc::new(options.group(NAME).build()?))
}

fn headers_of(event: &Envelope) -> Result<HeaderMap, BoxError> {
    let mut headers = HeaderMap::new();
    headers.insert(
        "Nats-Msg-Id",
        format!("{NAME}:{}:{}", event.source, event.id),
    );
    for (name, value) in CloudEvents::Binary.encode(event, Binding::Nats)?.headers {
        headers.insert(&*name, std::str::from_utf8(&value)?);
    }
    Ok(headers)
}

fn succeeded(response: &async_nats::Message) -> Result<(), BoxError> {
    match &serde_json::from_slice::<Value>(&response.payload)?["error"] {
        Value::Null => Ok(()),
        error => Err(format!("the server answers {error}").into()),
    }
}

impl Broker for Nats {
    const NAME: &'static str = "nats";
    const EVENTS: usize = 20_000;
    const SENDING: Goal = Goal::AtLeast(0.9);
    const RECEIVING: Goal = Goal::AtLeast(0.7);

    /// A purge would not make the stream forget the message ids.
    async fn empty(&mut self) -> Result<String, BoxError> {
        self.clean().await?;
        for (name, subject) in [(NAME, NAME), ("bench-dead", "relaybus.dead.bench")] {
            let config = json!({ "name": name, "subjects": [subject] }).to_string();
            succeeded(
                &self
                    .0
                    .request(format!("$JS.API.STREAM.CREATE.{name}"), config.into())
                    .await?,
            )?;
        }
        Ok(NAME.to_owned())
    }

    fn transport(&self) -> Result<Arc<dyn Transport>, BoxError> {
        transport()
    }

    async fn bare(&self, events: &[Envelope]) -> Result<Effort, BoxError> {
        let headers = events
            .iter()
            .map(headers_of)
            .collect::<Result<Vec<_>, _>>()?;
        let watch = Watch::machine();
        let sends = events
            .iter()
            .zip(headers)
            .map(|(event, headers)| self.send(event, headers));
        stream::iter(sends)
            .buffer_unordered(IN_FLIGHT)
            .try_collect::<()>()
            .await?;
        Ok(watch.stop().each(events.len()))
    }

    async fn measure_more(
        &mut self,
        server: &mut Server,
        rounds: usize,
        percent: usize,
        report: &mut Report,
    ) -> Result<(), BoxError> {
        let count = BACKLOG * percent / 100;
        let [wall, cpu] = self.beside_rabbitmq(server, rounds, count).await?;
        report.add(wall, Goal::AtLeast(1.0));
        report.add(cpu, Goal::None);
        let (mut commits, mut small, mut large) = (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..rounds {
            commits.push(self.commits(server, count).await?);
            small.push(self.memory(server, count).await?);
            large.push(self.memory(server, 10 * count).await?);
        }
        report.add(
            Figure::median(
                "a backlog: inbox commits of three members",
                commits,
                "commits",
            ),
            Goal::AtMost(200.0),
        );
        report.add(
            Figure::median("a backlog: peak memory", small.clone(), "MiB"),
            Goal::None,
        );
        report.add(
            Figure::ratio("peak memory: ten backlogs / one", large, small),
            Goal::AtMost(1.1),
        );
        Ok(())
    }

    async fn clean(&self) -> Result<(), BoxError> {
        for name in [NAME, "bench-dead"] {
            self.0
                .request(format!("$JS.API.STREAM.DELETE.{name}"), "".into())
                .await?;
        }
        Ok(())
    }
}
