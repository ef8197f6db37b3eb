//! The group `postgres-headline`: relaybus, three other libraries, a hand-written outbox with and without a
//! lock per key, and three upper limits, all with fsync on.

#[cfg(feature = "clients")]
mod clients;
mod hand_written;
mod library;
mod ordinary;
mod peer;
#[path = "../../../peers/statements.rs"]
pub(super) mod statements;
mod testbed;

use std::time::Instant;

use relaybus::BoxError;
use sqlx::{Connection as _, Executor as _, PgConnection};

use super::report::{Goal, Report};
use super::server::Server;
use crate::figures::{Figure, Outcome, median};
use crate::headline::Scenario::{
    Backlog, HotKey, HotKeyLatency, NoKeys, PerSecond, PgBouncer, RoundTrips, ThousandKeys,
    TwoPublishes, Unanalyzed, Unique, UniqueLatency, Webhooks,
};
use crate::headline::bus::HandlerForm;
use crate::headline::link::Link;
use crate::headline::peer::{GEARS_HIGH_THROUGHPUT, GEARS_LOW_LATENCY, Peer, program};
use crate::headline::settings::Settings;
use crate::headline::{Cell, Contender, Measurement, Phase, Scenario, compare, order};
use hand_written::{KeyLock, Strategy};
use testbed::{DATABASE, Testbed};

/// The number of `SELECT 1` queries whose median is reported as the round-trip time.
const ROUND_TRIP_SAMPLES: usize = 101;
/// The number of events behind each drain that the project's README quotes.
const HEADLINE: usize = 20_000;
/// Publishes each of the quickstart's 91 webhooks ten times.
const WEBHOOKS: (Scenario, usize) = (Webhooks, 910);
const SHORT_BACKLOG: (Scenario, usize) = (Backlog(5_000), 5_000);
const LONG_BACKLOG: (Scenario, usize) = (Backlog(HEADLINE), HEADLINE);
/// Each measurement of the ordinary phase lasts 30 seconds.
const AT_20: (Scenario, usize) = (PerSecond(20), 600);
const AT_200: (Scenario, usize) = (PerSecond(200), 6_000);
const TWO_PUBLISHES: (Scenario, usize) = (TwoPublishes, 600);
const POOLED: (Scenario, usize) = (PgBouncer, 600);

#[derive(Clone, Copy, Debug)]
enum Kind {
    Relaybus(HandlerForm),
    /// relaybus on the application's own sqlx pool.
    SuppliedPool,
    /// relaybus with LZ4 compression of its payloads.
    Lz4,
    /// relaybus with its transactions on another client.
    #[cfg(feature = "clients")]
    Client(clients::Client),
    /// A program from `bench/peers`.
    Peer(Peer),
    /// This many hand-written relays.
    Relays(i32, Strategy),
    /// Hand-written publishers that handle their own events, without a claim or an order.
    Inline,
    /// Hand-written publishers that take a lock per key, as relaybus does.
    LockingPublishers,
    /// relaybus, when the application begins and commits the publishing transaction itself.
    OwnTransaction,
    /// relaybus behind a pooler, with a direct connection for its wake-ups.
    ListenUrl,
    /// riverqueue in the ordinary phase, with its default fetch cooldown.
    Riverqueue,
}

impl Kind {
    /// The program from `bench/peers` that the contender needs.
    fn peer(self) -> Option<&'static str> {
        match self {
            Self::Peer(peer) => Some(peer.name),
            Self::Riverqueue => Some("riverqueue"),
            _ => None,
        }
    }
}

/// In the order of measurement, which puts a contender next to its main baseline.
const CONTENDERS: &[Contender<Kind>] = &[
    Contender {
        name: "limit-single",
        kind: Kind::Relays(10, Strategy::TransactionPerEvent),
        publish: &[],
        handle: &[(Unique, 5_000), (UniqueLatency, 4_000), (RoundTrips, 2_000)],
        combined: &[],
        ordinary: &[],
    },
    Contender {
        name: "relaybus-supplied",
        kind: Kind::SuppliedPool,
        publish: &[],
        handle: &[(Unique, HEADLINE), (RoundTrips, 2_000)],
        combined: &[],
        ordinary: &[],
    },
    Contender {
        name: "riverqueue",
        kind: Kind::Peer(Peer {
            name: "riverqueue",
            command: "headline",
        }),
        publish: &[(Unique, HEADLINE), (UniqueLatency, 2_000), (HotKey, 1_500)],
        handle: &[
            (Unique, HEADLINE),
            SHORT_BACKLOG,
            LONG_BACKLOG,
            (UniqueLatency, 4_000),
            (HotKey, 1_500),
            (RoundTrips, 2_000),
        ],
        combined: &[(Unique, 4_000), (UniqueLatency, 1_500), WEBHOOKS],
        ordinary: &[],
    },
    Contender {
        name: "relaybus",
        kind: Kind::Relaybus(HandlerForm::Single),
        publish: &[
            (Unique, HEADLINE),
            (UniqueLatency, 2_000),
            (HotKey, 1_500),
            (HotKeyLatency, 500),
        ],
        handle: &[
            (Unique, HEADLINE),
            SHORT_BACKLOG,
            LONG_BACKLOG,
            (UniqueLatency, 4_000),
            (NoKeys, 5_000),
            (HotKey, 1_500),
            (RoundTrips, 2_000),
        ],
        combined: &[(Unique, 4_000), (UniqueLatency, 1_500), WEBHOOKS],
        ordinary: &[AT_20, AT_200, POOLED],
    },
    Contender {
        name: "gears-low-latency",
        kind: Kind::Peer(GEARS_LOW_LATENCY),
        publish: &[],
        handle: &[],
        combined: &[(Unique, 4_000)],
        ordinary: &[],
    },
    Contender {
        name: "relaybus-listen-url",
        kind: Kind::ListenUrl,
        publish: &[],
        handle: &[],
        combined: &[],
        ordinary: &[POOLED],
    },
    Contender {
        name: "riverqueue-defaults",
        kind: Kind::Riverqueue,
        publish: &[],
        handle: &[],
        combined: &[],
        ordinary: &[AT_20, AT_200, POOLED],
    },
    Contender {
        name: "relaybus-own-transaction",
        kind: Kind::OwnTransaction,
        publish: &[],
        handle: &[],
        combined: &[],
        ordinary: &[AT_20, TWO_PUBLISHES],
    },
    Contender {
        name: "limit-inline",
        kind: Kind::Inline,
        publish: &[],
        handle: &[],
        combined: &[(Unique, 4_000)],
        ordinary: &[],
    },
    Contender {
        name: "relaybus-lz4",
        kind: Kind::Lz4,
        publish: &[],
        handle: &[],
        combined: &[WEBHOOKS],
        ordinary: &[],
    },
    Contender {
        name: "hand-written-single",
        kind: Kind::Relays(10, Strategy::TransactionPerEvent),
        publish: &[],
        handle: &[],
        combined: &[(Unique, 4_000), (UniqueLatency, 1_500)],
        ordinary: &[],
    },
    Contender {
        name: "hand-written-locked",
        kind: Kind::LockingPublishers,
        publish: &[(HotKey, 1_500), (HotKeyLatency, 500)],
        handle: &[],
        combined: &[],
        ordinary: &[],
    },
    Contender {
        name: "hand-written",
        kind: Kind::Relays(1, Strategy::SharedTransaction),
        publish: &[(Unique, HEADLINE), (UniqueLatency, 2_000)],
        handle: &[
            (Unique, HEADLINE),
            (UniqueLatency, 500),
            (HotKey, 4_000),
            (RoundTrips, 2_000),
        ],
        combined: &[],
        ordinary: &[],
    },
    Contender {
        name: "gears-high-throughput",
        kind: Kind::Peer(GEARS_HIGH_THROUGHPUT),
        publish: &[],
        handle: &[],
        combined: &[(Unique, 4_000)],
        ordinary: &[],
    },
    Contender {
        name: "relaybus-shared",
        kind: Kind::Relaybus(HandlerForm::Shared),
        publish: &[],
        handle: &[
            (Unique, HEADLINE),
            (UniqueLatency, 3_000),
            (HotKey, 4_000),
            (RoundTrips, 5_000),
        ],
        combined: &[(Unique, 4_000)],
        ordinary: &[],
    },
    Contender {
        name: "relaybus-batch",
        kind: Kind::Relaybus(HandlerForm::Batch),
        publish: &[],
        handle: &[
            (Unique, HEADLINE),
            (Unanalyzed, HEADLINE),
            (UniqueLatency, 10_000),
            (ThousandKeys, 30_000),
            (HotKey, 15_000),
            (RoundTrips, 10_000),
        ],
        combined: &[],
        ordinary: &[],
    },
    Contender {
        name: "obix",
        kind: Kind::Peer(Peer {
            name: "obix",
            command: "headline",
        }),
        publish: &[(Unique, HEADLINE)],
        handle: &[
            (Unique, HEADLINE),
            (Unanalyzed, HEADLINE),
            (UniqueLatency, 8_000),
            (ThousandKeys, 30_000),
            (HotKey, 20_000),
            (RoundTrips, 10_000),
        ],
        combined: &[],
        ordinary: &[],
    },
    Contender {
        name: "limit-batch",
        kind: Kind::Relays(10, Strategy::BulkStatement),
        publish: &[],
        handle: &[(ThousandKeys, 60_000)],
        combined: &[],
        ordinary: &[],
    },
    Contender {
        name: "limit-shared",
        kind: Kind::Relays(10, Strategy::SharedTransaction),
        publish: &[],
        handle: &[(Unique, 15_000), (RoundTrips, 5_000)],
        combined: &[],
        ordinary: &[],
    },
];

/// The target for another client, relative to the built-in one.
const CLIENT_TARGET: Goal = Goal::AtLeast(0.7);
/// The targets, by the name of their result.
const TARGETS: &[(&str, Goal)] = &[
    (
        "20-per-second, ordinary: relaybus / riverqueue-defaults, database CPU time",
        Goal::AtMost(0.8),
    ),
    (
        "20-per-second, ordinary: relaybus, claims",
        Goal::AtMost(1.2),
    ),
    (
        "20-per-second, ordinary: relaybus-own-transaction / riverqueue-defaults, database CPU time",
        Goal::AtMost(0.9),
    ),
    (
        "20-per-second, ordinary: relaybus-own-transaction, claims",
        Goal::AtMost(1.2),
    ),
    (
        "pgbouncer, ordinary: relaybus-listen-url / relaybus, database CPU time",
        Goal::AtMost(0.7),
    ),
    (
        "pgbouncer, ordinary: relaybus-listen-url, claims",
        Goal::AtMost(1.2),
    ),
    (
        "unique-keys, combined: relaybus / riverqueue",
        Goal::AtLeast(1.45),
    ),
    (
        "unique-keys, combined: relaybus / gears-low-latency",
        Goal::AtLeast(1.15),
    ),
    (
        "unique-keys, combined: relaybus-shared / gears-high-throughput",
        Goal::AtLeast(1.1),
    ),
    (
        "unique-keys, combined: relaybus / limit-inline",
        Goal::AtLeast(0.85),
    ),
    (
        "unique-keys-unanalyzed, handle: relaybus-batch / obix",
        Goal::AtLeast(0.8),
    ),
    (
        "unique-keys-latency, combined: relaybus, round trips",
        Goal::AtMost(7.5),
    ),
    (
        "unique-keys, publish: relaybus / riverqueue",
        Goal::AtLeast(1.25),
    ),
    (
        "unique-keys, publish: relaybus / hand-written",
        Goal::AtLeast(0.8),
    ),
    (
        "unique-keys, handle: relaybus / riverqueue",
        Goal::AtLeast(2.0),
    ),
    (
        "backlog-20000, handle: relaybus / riverqueue",
        Goal::AtLeast(2.0),
    ),
    (
        "unique-keys, handle: relaybus-supplied / riverqueue",
        Goal::AtLeast(1.2),
    ),
    (
        "unique-keys-latency, handle: relaybus / riverqueue",
        Goal::AtLeast(1.9),
    ),
    (
        "unique-keys-round-trips, handle: relaybus",
        Goal::AtMost(2.4),
    ),
    (
        "1000-keys, handle: relaybus-batch / obix",
        Goal::AtLeast(1.0),
    ),
    (
        "hot-key, publish: relaybus / hand-written-locked",
        Goal::AtLeast(0.85),
    ),
    (
        "hot-key-latency, publish: relaybus / hand-written-locked",
        Goal::AtLeast(0.85),
    ),
    (
        "unique-keys, handle: relaybus-shared / hand-written",
        Goal::AtLeast(1.0),
    ),
    (
        "unique-keys-latency, handle: relaybus-shared / hand-written",
        Goal::AtLeast(1.0),
    ),
    (
        "hot-key, handle: relaybus-shared / hand-written",
        Goal::AtLeast(1.0),
    ),
];

/// Runs the group.
pub(crate) async fn run(server: &mut Server, settings: &Settings) -> Result<Report, BoxError> {
    let mut report: Report = Report::new("headline");
    let mut contenders: Vec<&Contender<Kind>> = Vec::new();
    for contender in CONTENDERS {
        match contender.kind.peer() {
            Some(name) if !program(name).exists() => {
                let name: &str = contender.name;
                report.note(&format!("{name} was not built, so it is left out."));
            }
            _ => contenders.push(contender),
        }
        #[cfg(feature = "clients")]
        if contender.name == "relaybus" {
            contenders.extend(clients::CONTENDERS);
        }
    }
    server.fresh(DATABASE).await?;
    for (name, scenario) in [
        ("SELECT 1, local", Unique),
        ("SELECT 1, latency", UniqueLatency),
    ] {
        let milliseconds: f64 = round_trip_time(server, scenario).await?;
        report.figure(name, milliseconds, "ms", Goal::None);
    }
    server.durable(true).await?;
    let measure = async |kind: Kind, cell: Cell| measure(server, kind, cell).await;
    let outcome: Outcome = compare(&contenders, settings, measure).await;
    server.durable(false).await?;
    let figures: Vec<Figure> = outcome?;
    server.drop(DATABASE).await?;
    for figure in figures {
        let target: Option<&(&str, Goal)> = TARGETS.iter().find(|target| target.0 == figure.name);
        let goal: Goal = match target {
            Some(target) => target.1,
            None if figure.name.ends_with(" / relaybus") => CLIENT_TARGET,
            None => Goal::None,
        };
        report.add(figure, goal);
    }
    Ok(report)
}

/// The median time of `SELECT 1` in milliseconds.
async fn round_trip_time(server: &Server, scenario: Scenario) -> Result<f64, BoxError> {
    let link: Link = Link::open(&server.url(DATABASE), scenario)?;
    let mut connection: PgConnection = PgConnection::connect(&link.url).await?;
    let mut times: Vec<f64> = Vec::new();
    for _ in 0..ROUND_TRIP_SAMPLES {
        let started: Instant = Instant::now();
        connection.execute("SELECT 1").await?;
        times.push(started.elapsed().as_secs_f64() * 1e3);
    }
    connection.close().await?;
    Ok(median(times))
}

async fn measure(server: &Server, kind: Kind, mut cell: Cell) -> Result<Measurement, BoxError> {
    if cell.phase == Phase::Ordinary {
        // PostgreSQL plans a prepared statement anew for its first five executions on each connection. A contender that
        // claims ten times per second on 16 connections therefore needs time to warm up, however many events it gets.
        cell.steady_warm_up = cell.events;
    }
    let mut testbed: Testbed = Testbed::empty(server, cell).await?;
    let mut measured: Measurement = match kind {
        Kind::Relaybus(_) if cell.phase == Phase::Ordinary => {
            ordinary::measure_relaybus(&mut testbed, kind).await?
        }
        Kind::OwnTransaction | Kind::ListenUrl => {
            ordinary::measure_relaybus(&mut testbed, kind).await?
        }
        Kind::Riverqueue => ordinary::measure_riverqueue(&mut testbed).await?,
        Kind::Relaybus(form) => library::measure(&mut testbed, form).await?,
        Kind::Lz4 => library::measure_lz4(&mut testbed).await?,
        Kind::SuppliedPool => library::measure_supplied(&mut testbed).await?,
        #[cfg(feature = "clients")]
        Kind::Client(client) => clients::measure(&mut testbed, client).await?,
        Kind::Peer(peer) => peer::measure(&mut testbed, peer).await?,
        Kind::Relays(relays, strategy) => {
            hand_written::measure(&mut testbed, relays, strategy).await?
        }
        Kind::Inline => hand_written::measure_inline(&mut testbed).await?,
        Kind::LockingPublishers => {
            hand_written::measure_publishers(&mut testbed, KeyLock::Advisory).await?
        }
    };
    let details: Vec<Figure> = testbed.details(measured.round_trips).await?;
    measured.details.extend(details);
    testbed.verify().await?;
    Ok(measured)
}
