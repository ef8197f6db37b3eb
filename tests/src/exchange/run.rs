//! One run of the exchange test. Each fault begins while events are in transit, and publishing continues during it.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use relaybus::RelayBus;
use relaybus::store::{DeliveryQuery, DeliveryStatus, EventStore};
use relaybus_servers::{Folder, Process, Service, postgres, variable};
use relaybus_stores::SqliteStore;

use super::broker::{Broker, Result};
use super::faults::ROUND;
use super::payments::Payments;
use super::plan::{LEDGER, PAYMENTS, booked, is_too_large, paid, publish};
use super::service::{NOTES, REPEATED, Site};
use super::verdict::faults;

const DEFAULT_EVENTS: i64 = 500;
const EVENTS_A_ROUND: i64 = 25_000;
/// The test fails after this long without progress.
pub(super) const WAIT_TIMEOUT: Duration = Duration::from_secs(150);
const MEMBERS: [&str; 4] = [LEDGER, PAYMENTS, LEDGER, PAYMENTS];

/// Runs the exchange with `program` as the processes of the services, and returns a summary.
///
/// # Errors
/// When a guarantee is violated, or the run cannot finish.
///
/// # Cancel safety
/// Dropping the future ends all processes.
pub async fn run<B: Broker>(program: &Path) -> Result<String> {
    run_on::<B>(program, postgres::SERVICE).await
}

/// Like [`run`], with `payments` on a new server of PostgreSQL or MongoDB.
///
/// # Errors
/// As [`run`].
///
/// # Cancel safety
/// As [`run`].
pub async fn run_on<B: Broker>(program: &Path, database: Service) -> Result<String> {
    let events =
        variable("RELAYBUS_EXCHANGE_EVENTS").map_or(Ok(DEFAULT_EVENTS), |count| count.parse())?;
    let (folder, database) = (Folder::new("exchange")?, (database.start)()?);
    let broker = B::start().await?;
    let site = Site {
        broker: broker.address(),
        database: database.address().to_owned(),
        folder: folder.path().to_owned(),
    };
    let mut run = Run::start(program, site, broker).await?;
    let harms = ROUND.repeat((events / EVENTS_A_ROUND).max(1).try_into()?);
    // For each fault, two portions of events are published in each direction.
    let portion = events / (4 * i64::try_from(harms.len())?) + 10;
    let began = Instant::now();
    for harm in harms {
        let before = run.published;
        run.publish(portion).await?;
        run.until_noted(LEDGER, before + 2).await?;
        run.put_junk().await?;
        println!("{} {:.0?}: {harm:?}", B::NAME, began.elapsed());
        run.suffer(harm, portion).await?;
        run.until_all_are_noted().await?;
    }
    run.judge().await
}

pub(super) struct Run<B> {
    pub(super) members: Vec<(&'static str, Process)>,
    pub(super) broker: B,
    pub(super) site: Site,
    /// These two buses are never started. The test uses them to publish and to query.
    payments: Payments,
    ledger: RelayBus<SqliteStore>,
    published: i64,
    /// The service and body of each undecodable message that was sent. `dead_lettered` has those that the broker
    /// dead-lettered.
    junk: BTreeSet<(&'static str, String)>,
    dead_lettered: BTreeSet<(&'static str, String)>,
}

impl<B: Broker> Run<B> {
    async fn start(program: &Path, site: Site, broker: B) -> Result<Self> {
        let (payments, ledger) = (Payments::open::<B>(&site).await?, site.ledger::<B>().await?);
        payments.setup().await?;
        ledger.store().setup().await?;
        let table = "CREATE TABLE noted (place INTEGER PRIMARY KEY, number INTEGER, trace TEXT)";
        ledger
            .transaction(async |tx| -> Result<_> {
                Ok(sqlx::query(table).execute(&mut **tx).await?)
            })
            .await?;
        let mut members = Vec::new();
        for (number, service) in MEMBERS.into_iter().enumerate() {
            let folder = site.folder.join(number.to_string());
            members.push((
                service,
                Process::start(site.command::<B>(program, service), &folder)?,
            ));
        }
        Ok(Self {
            members,
            broker,
            site,
            payments,
            ledger,
            published: 0,
            junk: BTreeSet::new(),
            dead_lettered: BTreeSet::new(),
        })
    }

    pub(super) async fn publish(&mut self, count: i64) -> Result {
        let numbers = self.published..self.published + count;
        let (payments, ledger) = (self.payments.any(), self.ledger.any());
        tokio::try_join!(
            publish(&payments, numbers.clone(), paid),
            publish(&ledger, numbers, booked)
        )?;
        self.published += count;
        Ok(())
    }

    async fn put_junk(&mut self) -> Result {
        let service = MEMBERS[self.junk.len() % 2];
        let body = format!("junk {}", self.junk.len());
        self.broker.put_junk(service, &body).await?;
        self.junk.insert((service, body));
        Ok(())
    }

    /// Waits until no event or undecodable message is in transit.
    pub(super) async fn until_settled(&mut self) -> Result {
        self.until_all_are_noted().await?;
        let began = Instant::now();
        while began.elapsed() < WAIT_TIMEOUT {
            for service in [LEDGER, PAYMENTS] {
                let bodies = self.broker.dead_letters(service).await?;
                self.dead_lettered
                    .extend(bodies.into_iter().map(|body| (service, body)));
            }
            if self.unfinished().await? == 0 && self.dead_lettered.is_superset(&self.junk) {
                return Ok(());
            }
            delay(Duration::from_millis(200)).await;
        }
        Err(self
            .failure("deliveries or junk stay on their way")
            .await?
            .into())
    }

    async fn until_all_are_noted(&self) -> Result {
        self.until_noted(LEDGER, self.published).await?;
        self.until_noted(PAYMENTS, self.published).await
    }

    /// Waits until the service has recorded `events` events, minus those that are too large for the broker.
    async fn until_noted(&self, service: &str, events: i64) -> Result {
        const COUNT: &str = "SELECT count(*) FROM noted";
        let wanted = i64::try_from((0..events).filter(|number| !is_too_large(*number)).count())?;
        let (mut last, mut changed) = (0, Instant::now());
        while changed.elapsed() < WAIT_TIMEOUT {
            let noted: i64 = if service == PAYMENTS {
                self.payments.count().await?
            } else {
                sqlx::query_scalar(COUNT)
                    .fetch_one(&mut *self.ledger.store().reader().await?)
                    .await?
            };
            if noted >= wanted {
                return Ok(());
            } else if noted > last {
                (last, changed) = (noted, Instant::now());
            }
            delay(Duration::from_millis(
                (wanted - noted).clamp(20, 500).unsigned_abs(),
            ))
            .await;
        }
        Err(self
            .failure(&format!("{service} stays at {last} of {wanted}"))
            .await?
            .into())
    }

    async fn judge(&mut self) -> Result<String> {
        // Publish more events to flush the broker: once these arrive, any earlier duplicates have arrived too.
        self.publish(200).await?;
        self.until_settled().await?;
        let outputs = self.members.iter().map(|(_, member)| member.output());
        let repeated: usize = outputs.map(|output| output.matches(REPEATED).count()).sum();
        let all_run = self
            .members
            .iter_mut()
            .all(|(_, member)| member.is_running());
        if repeated == 0 || !all_run || !self.faults().await?.is_empty() {
            let what = format!("{repeated} messages were repeated; all members run: {all_run}");
            return Err(self.failure(&what).await?.into());
        }
        let dead = 2 * i64::try_from(dead_letters(&self.payments.any()).await?.len())?;
        Ok(format!(
            "{}: {} events crossed, {repeated} repetitions were dropped, {dead} too large and {} of junk are dead letters; lost 0, handled twice 0, out of order 0",
            B::NAME,
            2 * self.published - dead,
            self.dead_lettered.len(),
        ))
    }

    async fn unfinished(&self) -> Result<u64> {
        let both = [
            self.payments.any().statistics().await?,
            self.ledger.statistics().await?,
        ];
        Ok(both.iter().map(|one| one.pending + one.processing).sum())
    }

    async fn faults(&self) -> Result<Vec<String>> {
        let of_payments = self.payments.notes().await?;
        let of_ledger = sqlx::query_as(NOTES)
            .fetch_all(&mut *self.ledger.store().reader().await?)
            .await?;
        let too_large = (0..self.published).filter(|number| is_too_large(*number));
        let planned: BTreeSet<_> = too_large.map(|number| number.to_string()).collect();
        let mut all = Vec::new();
        for (service, bus, notes) in [
            (LEDGER, self.ledger.any(), of_ledger),
            (PAYMENTS, self.payments.any(), of_payments),
        ] {
            let mut found = faults(&notes, self.published);
            found.truncate(10);
            let dead = dead_letters(&bus).await?;
            if dead != planned {
                found.push(format!(
                    "dead letters differ from the plan in {:?}",
                    &dead ^ &planned
                ));
            }
            all.extend(found.iter().map(|fault| format!("{service}: {fault}")));
        }
        let unplanned = self.dead_lettered.symmetric_difference(&self.junk);
        all.extend(unplanned.map(|one| format!("the broker's dead letters differ in {one:?}")));
        Ok(all)
    }

    pub(super) async fn failure(&self, what: &str) -> Result<String> {
        let kept = tempfile::Builder::new()
            .prefix("relaybus-exchange-logs-")
            .tempdir()?
            .keep();
        for (number, (service, member)) in self.members.iter().enumerate() {
            let output = member.output();
            std::fs::write(kept.join(format!("{number}-{service}")), &output)?;
            let lines = Vec::from_iter(output.lines().filter(|line| *line != REPEATED));
            println!(
                "--- {service}\n{}",
                lines[lines.len().saturating_sub(15)..].join("\n")
            );
        }
        let waiting = DeliveryQuery::all()
            .status(DeliveryStatus::Pending)
            .limit(2);
        for bus in [self.payments.any(), self.ledger.any()] {
            println!(
                "{:?} {:?}",
                bus.statistics().await?,
                bus.list_deliveries(&waiting).await?.deliveries
            );
        }
        let (kept, faults) = (kept.display(), self.faults().await?.join("; "));
        Ok(format!("{what} (logs kept in `{kept}`): {faults}"))
    }
}

/// The event ids of the bus's dead letters.
async fn dead_letters(bus: &RelayBus) -> Result<BTreeSet<String>> {
    let (mut query, mut ids) = (
        DeliveryQuery::all().status(DeliveryStatus::Dead),
        BTreeSet::new(),
    );
    loop {
        let page = bus.list_deliveries(&query).await?;
        ids.extend(
            page.deliveries
                .iter()
                .map(|dead| dead.id.event_id().to_string()),
        );
        match page.next {
            Some(next) => query = query.after(next),
            None => return Ok(ids),
        }
    }
}

pub(super) async fn delay(duration: Duration) {
    // sleep: the other processes fail and recover in real time.
    tokio::time::sleep(duration).await;
}
