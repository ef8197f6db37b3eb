//! Other queues on the same server, each in a database of its own, interleaved with relaybus.
//!
//! A peer is a program of `bench/peers` that `cargo xtask bench` has built. It says `ready` when
//! its jobs are there, begins with a line, and answers with its rate. What could not be built is
//! named and left out.

use std::path::{Path, PathBuf};
use std::process::Command;

use relaybus::{BoxError, DispatcherOptions};
use serde::Deserialize;

use super::cost::{Cost, rate};
use super::drains::Drain;
use super::keys::slots;
use super::report::{Goal, Plot, Report};
use super::server::Server;
use crate::figures::{alternating, median};
use crate::processes::Started;
use crate::results::Run;

/// The variable with the folder of the built peers.
pub(super) const VARIABLE: &str = "RELAYBUS_BENCH_PEERS";
const DATABASE: &str = "bench_peers";
/// Sessions and slots of relaybus, tuned: one more session than there are cores, each with nearly all
/// that it can hold.
const SESSIONS: usize = 3;
const SLOTS: usize = 2_400;
/// The jobs for `graphile_worker` with default settings, which takes one job per core and second.
const SLOW: usize = 20;

/// One comparison.
struct Match {
    name: &'static str,
    works: bool,
    tuned: bool,
    durable: bool,
    jobs: usize,
    goal: f64,
}

const MATCHES: [Match; 3] = [
    Match {
        name: "drain, defaults",
        works: false,
        tuned: false,
        durable: false,
        jobs: 6_000,
        goal: 4.0,
    },
    Match {
        name: "drain, tuned, fsync and page images",
        works: false,
        tuned: true,
        durable: true,
        jobs: 60_000,
        goal: 2.0,
    },
    Match {
        name: "insert and work, tuned, fsync and page images",
        works: true,
        tuned: true,
        durable: true,
        jobs: 20_000,
        goal: 2.0,
    },
];

/// A queue that is compared with.
struct Peer {
    name: &'static str,
    program: PathBuf,
    arguments: Vec<PathBuf>,
    /// Jobs of a comparison of defaults at most, where it takes only a few a second.
    most: usize,
}

/// What a peer answers.
#[derive(Debug, Deserialize)]
struct Answer {
    jobs: usize,
    seconds: f64,
    cpu_seconds: f64,
}

/// The peers that were built.
fn peers(report: &mut Report) -> Vec<Peer> {
    let folder = std::env::var(VARIABLE)
        .map(PathBuf::from)
        .unwrap_or_default();
    let script = folder.join("graphile-worker/main.mjs");
    let packages = folder.join("graphile-worker/node_modules/graphile-worker");
    let native =
        |name: &'static str, file: &str| (name, folder.join(file), folder.join(file), Vec::new());
    let all = [
        native("riverqueue (Rust)", "riverqueue"),
        native("River (Go)", "river"),
        (
            "graphile-worker (Node)",
            packages,
            Path::new("node").to_owned(),
            vec![script],
        ),
        native("graphile_worker (Rust)", "graphile-worker-rs"),
        native("apalis (Rust)", "apalis"),
    ];
    let mut built = Vec::new();
    for (name, proof, program, arguments) in all {
        if proof.exists() {
            let most = if name == "graphile_worker (Rust)" {
                SLOW
            } else {
                usize::MAX
            };
            built.push(Peer {
                name,
                program,
                arguments,
                most,
            });
        } else {
            report.note(&format!("{name} could not be built, so it is left out."));
        }
    }
    built
}

/// Every comparison.
///
/// What is known is kept after each: all of them take a while.
pub(crate) async fn run(
    server: &mut Server,
    this_run: &Run,
    rounds: usize,
    percent: usize,
) -> Result<Report, BoxError> {
    let mut report = Report::new("peers");
    report.note(&format!(
        "The tuned settings of relaybus are `concurrency({SLOTS}).completion_batch({SLOTS}).sessions({SESSIONS})`."
    ));
    let peers = peers(&mut report);
    for game in MATCHES {
        let game = Match {
            jobs: (game.jobs * percent / 100).max(100),
            ..game
        };
        play(server, &game, rounds, &peers, &mut report).await?;
        if percent == 100 {
            report.keep(this_run)?;
        }
    }
    server.durable(false).await?;
    server.drop(DATABASE).await?;
    Ok(report)
}

async fn play(
    server: &mut Server,
    game: &Match,
    rounds: usize,
    peers: &[Peer],
    report: &mut Report,
) -> Result<(), BoxError> {
    server.durable(game.durable).await?;
    let mut ours = Vec::new();
    let mut theirs = vec![Vec::<Cost>::new(); peers.len()];
    for round in 0..rounds {
        let mut sides = Vec::from_iter(peers.iter().zip(&mut theirs).map(Some));
        // relaybus runs in the middle, between the two peers that are fastest when tuned.
        sides.insert(peers.len().div_ceil(2), None);
        for side in alternating(round, sides) {
            let Some((peer, costs)) = side else {
                ours.push(relaybus(game).measure(server, DATABASE).await?);
                continue;
            };
            // Leaving a failed peer out could raise the ratio to the fastest one.
            let cost = peer.play(server, game).await;
            costs.push(cost.map_err(|error| format!("{} failed: {error}", peer.name))?);
        }
    }
    add_results(report, game, "relaybus", &ours);
    let median_rate = |costs: &[Cost]| median(costs.iter().copied().map(rate).collect());
    let mut bars = vec![("relaybus".to_owned(), median_rate(&ours))];
    for (peer, costs) in peers.iter().zip(&theirs) {
        add_results(report, game, peer.name, costs);
        bars.push((peer.name.to_owned(), median_rate(costs)));
    }
    let fastest_in = |round: usize| {
        let costs = theirs.iter().map(|costs| costs[round]);
        costs.max_by(|one, other| rate(*one).total_cmp(&rate(*other)))
    };
    let fastest = Vec::from_iter((0..rounds).filter_map(fastest_in));
    if !fastest.is_empty() {
        report.ratios(
            &format!("{}: relaybus / fastest", game.name),
            &fastest,
            &ours,
            Goal::AtLeast(game.goal),
        );
    }
    // The benchmark page has a chart of this comparison only.
    if game.durable && !game.works {
        let title: String = format!("Jobs a second: {}", game.name);
        report.plot = Some(Plot::new("peers-drain-durable", &title, bars));
    }
    Ok(())
}

fn add_results(report: &mut Report, game: &Match, queue: &str, rounds: &[Cost]) {
    let name: String = format!("{}: {queue}", game.name);
    report.throughput(&name, rounds);
    report.micros(&format!("{name}, processor a job"), rounds, Cost::processor);
    report.micros(&format!("{name}, of the server"), rounds, |cost| {
        cost.server
    });
}

/// The workload for relaybus, with tuned or default settings.
fn relaybus(game: &Match) -> Drain {
    let options = if game.tuned {
        slots(SLOTS).sessions(SESSIONS)
    } else {
        DispatcherOptions::default()
    };
    let drain = Drain::new(game.jobs, options);
    if game.works {
        drain.at_once(1_000)
    } else {
        drain
    }
}

impl Peer {
    async fn play(&self, server: &mut Server, game: &Match) -> Result<Cost, BoxError> {
        server.fresh(DATABASE).await?;
        let mut command = Command::new(&self.program);
        command.args(&self.arguments).arg(server.url(DATABASE));
        command
            .arg(if game.works { "work" } else { "drain" })
            .arg(if game.tuned { "tuned" } else { "default" });
        command.arg(
            if game.tuned {
                game.jobs
            } else {
                game.jobs.min(self.most)
            }
            .to_string(),
        );
        let mut started = Started::of(command)?;
        server.settle(DATABASE).await?;
        let meter = server.meter();
        started.go()?;
        let answer: Answer = started.answer()?;
        let server = meter.stop().server;
        let cost = Cost {
            wall: answer.seconds * 1e6,
            client: answer.cpu_seconds * 1e6,
            server,
        };
        Ok(cost.each(answer.jobs))
    }
}
