//! The group `postgres-headline`: relaybus, two other libraries, a hand-written outbox and three upper
//! limits, all with fsync on.

#[cfg(feature = "clients")]
mod clients;
mod hand_written;
mod library;
mod peer;
#[path = "../../../peers/statements.rs"]
mod statements;
mod testbed;

use std::time::Instant;

use relaybus::BoxError;
use sqlx::{Connection as _, Executor as _, PgConnection};

use super::report::{Goal, Report};
use super::server::Server;
use crate::figures::{Figure, Outcome};
use crate::headline::Scenario::{HotKey, Latency, Local, RoundTrips};
use crate::headline::bus::HandlerForm;
use crate::headline::link::Link;
use crate::headline::settings::Settings;
use crate::headline::{Cell, Contender, Measurement, Scenario, compare, median, order};
use hand_written::Strategy;
use testbed::{DATABASE, Testbed};

/// The number of `SELECT 1` queries whose median is reported as the round-trip time.
const ROUND_TRIP_SAMPLES: usize = 101;

#[derive(Clone, Copy, Debug)]
enum Kind {
    Relaybus(HandlerForm),
    /// relaybus with its transactions on another client.
    #[cfg(feature = "clients")]
    Client(clients::Client),
    /// The program of this name, built from `bench/peers`.
    Peer(&'static str),
    /// This many hand-written relays.
    Relays(i32, Strategy),
}

const CONTENDERS: &[Contender<Kind>] = &[
    Contender {
        name: "relaybus",
        kind: Kind::Relaybus(HandlerForm::Single),
        publish: &[(Local, 2_500), (HotKey, 700)],
        handle: &[
            (Local, 4_000),
            (Latency, 1_500),
            (HotKey, 600),
            (RoundTrips, 2_000),
        ],
    },
    Contender {
        name: "relaybus-shared",
        kind: Kind::Relaybus(HandlerForm::Shared),
        publish: &[],
        handle: &[
            (Local, 15_000),
            (Latency, 5_000),
            (HotKey, 5_000),
            (RoundTrips, 5_000),
        ],
    },
    Contender {
        name: "relaybus-batch",
        kind: Kind::Relaybus(HandlerForm::Batch),
        publish: &[],
        handle: &[
            (Local, 30_000),
            (Latency, 15_000),
            (HotKey, 15_000),
            (RoundTrips, 10_000),
        ],
    },
    Contender {
        name: "riverqueue",
        kind: Kind::Peer("riverqueue"),
        publish: &[(Local, 2_000), (HotKey, 2_000)],
        handle: &[
            (Local, 2_000),
            (Latency, 800),
            (HotKey, 500),
            (RoundTrips, 1_000),
        ],
    },
    Contender {
        name: "obix",
        kind: Kind::Peer("obix"),
        publish: &[(Local, 2_500), (HotKey, 2_500)],
        handle: &[
            (Local, 20_000),
            (Latency, 8_000),
            (HotKey, 20_000),
            (RoundTrips, 10_000),
        ],
    },
    Contender {
        name: "hand-written",
        kind: Kind::Relays(1, Strategy::SharedTransaction),
        publish: &[(Local, 4_000), (HotKey, 4_000)],
        handle: &[
            (Local, 5_000),
            (Latency, 600),
            (HotKey, 5_000),
            (RoundTrips, 2_000),
        ],
    },
    Contender {
        name: "limit-single",
        kind: Kind::Relays(10, Strategy::TransactionPerEvent),
        publish: &[],
        handle: &[(Local, 6_000), (Latency, 2_000), (RoundTrips, 2_000)],
    },
    Contender {
        name: "limit-shared",
        kind: Kind::Relays(10, Strategy::SharedTransaction),
        publish: &[],
        handle: &[(Local, 20_000), (Latency, 5_000), (RoundTrips, 5_000)],
    },
    Contender {
        name: "limit-batch",
        kind: Kind::Relays(10, Strategy::BulkStatement),
        publish: &[],
        handle: &[(Local, 60_000), (Latency, 40_000), (RoundTrips, 20_000)],
    },
];

/// The target for another client, relative to the built-in one.
const CLIENT_TARGET: Goal = Goal::AtLeast(0.7);
/// The targets, by the name of their result.
const TARGETS: &[(&str, Goal)] = &[
    ("local, publish: relaybus / riverqueue", Goal::AtLeast(1.3)),
    ("local, handle: relaybus / riverqueue", Goal::AtLeast(2.0)),
    ("latency, handle: relaybus / riverqueue", Goal::AtLeast(2.0)),
    ("round-trips, handle: relaybus", Goal::AtMost(3.0)),
    (
        "local, handle: relaybus-shared / riverqueue",
        Goal::AtLeast(7.0),
    ),
    (
        "local, handle: relaybus-shared / hand-written",
        Goal::AtLeast(1.0),
    ),
    (
        "latency, handle: relaybus-shared / hand-written",
        Goal::AtLeast(1.0),
    ),
    (
        "hot-key, handle: relaybus-shared / hand-written",
        Goal::AtLeast(1.0),
    ),
    (
        "local, handle: relaybus-batch / riverqueue",
        Goal::AtLeast(20.0),
    ),
];

/// Runs the group.
pub(crate) async fn run(server: &mut Server, settings: &Settings) -> Result<Report, BoxError> {
    let mut report: Report = Report::new("headline");
    let mut contenders: Vec<&Contender<Kind>> = Vec::new();
    for contender in CONTENDERS {
        match contender.kind {
            Kind::Peer(name) if !peer::program(name).exists() => {
                report.note(&format!("{name} was not built, so it is left out."));
            }
            _ => contenders.push(contender),
        }
    }
    #[cfg(feature = "clients")]
    contenders.extend(clients::CONTENDERS);
    server.fresh(DATABASE).await?;
    for (name, scenario) in [("SELECT 1, local", Local), ("SELECT 1, latency", Latency)] {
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

async fn measure(server: &Server, kind: Kind, cell: Cell) -> Result<Measurement, BoxError> {
    let mut testbed: Testbed = Testbed::empty(server.url(DATABASE), cell).await?;
    let measured: Measurement = match kind {
        Kind::Relaybus(form) => library::measure(&mut testbed, form).await?,
        #[cfg(feature = "clients")]
        Kind::Client(client) => clients::measure(&mut testbed, client).await?,
        Kind::Peer(name) => peer::measure(&mut testbed, name).await?,
        Kind::Relays(relays, strategy) => {
            hand_written::measure(&mut testbed, relays, strategy).await?
        }
    };
    testbed.verify().await?;
    Ok(measured)
}
