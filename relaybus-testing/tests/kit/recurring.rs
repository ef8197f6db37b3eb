//! Recurring events, tested with a fake clock as an application would test them.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "tests in virtual time, whose helpers fail by panicking"
)]

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use relaybus::admin::NeedKind;
use relaybus::bus::{RelayBusBuilder, RetentionOptions};
use relaybus::clock::{Timestamp, VirtualClock};
use relaybus::recurring::{CatchUp, Cron, Recurring, cron};
use relaybus::store::{Intercepted, Interceptor, Part};
use relaybus::{Envelope, Event, Handler, MemoryStore, RelayBus};
use relaybus_testing::fault::{Fault, FaultPlan, FaultyStore, Op};
use relaybus_testing::{FakeClock, Recorder, published};

const MINUTE: Duration = Duration::from_secs(60);

#[derive(Event, Clone, serde::Serialize, serde::Deserialize)]
#[event("report.due.v1")]
struct Due {
    tick: Timestamp,
}

/// A time in 2027, written as `03-28T01:00`.
fn at(time: &str) -> Timestamp {
    format!("2027-{time}:00Z").parse().unwrap()
}

fn schedule(expression: &str) -> Recurring {
    Recurring::new("report", Cron::new(expression, "UTC").unwrap(), |tick| {
        Due { tick }
    })
}

/// The store, clock and handler that a test keeps across restarts of the bus.
struct Service {
    store: MemoryStore,
    clock: FakeClock,
    recorder: Recorder<Due>,
}

impl Service {
    fn new() -> Self {
        Self {
            store: MemoryStore::new(),
            clock: FakeClock::new(at("01-01T02:00")),
            recorder: Recorder::new(),
        }
    }

    fn builder(&self, schedule: Recurring) -> RelayBusBuilder<MemoryStore> {
        RelayBus::builder(self.store.clone())
            .clock(self.clock.clone())
            .handler(Handler::new("report", self.recorder.handler()))
            .recurring(schedule)
    }

    async fn deploy(&self, time: &str, schedule: Recurring) -> RelayBus<MemoryStore> {
        self.clock.set(at(time));
        let bus = self.builder(schedule).build().unwrap();
        bus.drain().await.unwrap();
        bus
    }

    async fn drain(&self, time: &str, bus: &RelayBus<MemoryStore>) {
        self.clock.set(at(time));
        bus.drain().await.unwrap();
    }

    fn ticks(&self) -> Vec<Timestamp> {
        self.recorder
            .handled()
            .iter()
            .map(|event| event.payload.tick)
            .collect()
    }
}

#[test]
fn the_next_cron_tick_is_correct_around_daylight_saving_changes() {
    for (expression, ticks) in [
        ("30 2 * * *", ["03-27T01:30", "03-28T01:00", "03-29T00:30"]),
        (
            "0 2,14 * * *",
            ["03-27T13:00", "03-28T01:00", "03-28T12:00"],
        ),
        ("30 2 * * *", ["10-30T00:30", "10-31T00:30", "11-01T01:30"]),
        ("0 * * * *", ["10-31T00:00", "10-31T01:00", "10-31T02:00"]),
        (
            "*/20 * * * *",
            ["10-31T00:40", "10-31T01:00", "10-31T01:20"],
        ),
        (
            "*/60 * * * *",
            ["10-31T00:00", "10-31T01:00", "10-31T02:00"],
        ),
        ("0 0/1 * * *", ["10-31T00:00", "10-31T01:00", "10-31T02:00"]),
        ("@daily", ["03-26T23:00", "03-27T23:00", "03-28T22:00"]),
    ] {
        let cron: Cron = Cron::new(expression, "Europe/Berlin").unwrap();
        for pair in ticks.map(at).windows(2) {
            let minutes = (0..)
                .map(|count| pair[0].after(count * MINUTE))
                .take_while(|time| *time < pair[1]);
            for time in minutes.chain([pair[1].before(Duration::from_micros(1))]) {
                assert_eq!(
                    cron.next_after(time),
                    Some(pair[1]),
                    "`{expression}` after {time}"
                );
            }
        }
        assert_eq!(cron.next_after(Timestamp::MAX), None);
    }
}

#[test]
fn bad_schedules_are_configuration_errors() {
    for expression in [
        "",
        "* * * *",
        "0 0 0 1 1 * 2030",
        "60 * * * *",
        "*/0 * * * *",
        "*/90 * * * *",
        "0/90 * * * *",
        "60/15 * * * *",
        "0 0 0/1 * *",
        "*/61 * * * * *",
        "0 1,0-23/36 * * *",
        "0 0 */45 * *",
        "é * * éL é#ß",
        "@reboot",
        "0 0 30 2 *",
    ] {
        assert_eq!(
            Cron::new(expression, "UTC").unwrap_err().code(),
            "RELAYBUS_CONFIGURATION"
        );
    }
    for zone in ["", "Berlin", "../UTC", "Etc/Unknown"] {
        assert!(
            Cron::new("@daily", zone)
                .unwrap_err()
                .to_string()
                .contains("not a time zone")
        );
    }
    let never = Recurring::new("a b", cron!("0 0 30 2 *", "UTC"), |tick| Due { tick });
    let error: String = Service::new()
        .builder(never.clone())
        .recurring(never)
        .build()
        .unwrap_err()
        .to_string();
    for part in ["never occurs", "not a schedule name", "two schedules"] {
        assert!(error.contains(part), "{error}");
    }
}

#[tokio::test]
async fn buses_that_share_a_schedule_name_publish_one_event_per_tick() {
    #[derive(Event, serde::Serialize, serde::Deserialize)]
    #[event("report.due.v2", key = region)]
    struct Keyed {
        region: u32,
    }
    let keyed =
        |name: &str| Recurring::new(name, cron!("* * * * *", "UTC"), |_| Keyed { region: 7 });
    let service = Service::new();
    let buses = [
        service.builder(schedule("* * * * *")).source("a"),
        service.builder(schedule("* * * * *")).source("b"),
        service
            .builder(keyed("report"))
            .recurring(keyed("other"))
            .source("c"),
    ]
    .map(|builder| builder.build().unwrap());
    for time in ["01-01T02:00", "01-01T02:01"] {
        for bus in &buses {
            service.drain(time, bus).await;
        }
    }
    assert_eq!(service.ticks(), [at("01-01T02:01")]);
    let event: Envelope<Due> = service.recorder.handled().remove(0);
    assert_eq!(event.id.as_str(), "recurring:report:2027-01-01T02:01:00Z");
    assert_eq!(event.key.unwrap().as_str(), "recurring:report");
    assert_eq!(event.occurred_at, event.payload.tick);
    let others: Vec<Envelope<Keyed>> = published(&buses[0]).await;
    assert_eq!(
        (others.len(), others[0].key.as_ref().unwrap().as_str()),
        (1, "7")
    );
}

#[tokio::test]
async fn the_catch_up_policy_decides_which_missed_ticks_are_published() {
    for (catch_up, restart, newest, count) in [
        (CatchUp::Latest, "01-01T05:30", "01-01T05:00", 1),
        (CatchUp::All, "01-01T05:30", "01-01T05:00", 3),
        (CatchUp::All, "12-01T05:30", "12-01T05:00", 1_000),
        (CatchUp::Skip, "01-01T05:01", "01-01T05:00", 1),
        (CatchUp::Skip, "01-01T05:02", "01-01T05:00", 0),
    ] {
        let service = Service::new();
        for time in ["01-01T02:00", restart] {
            service
                .deploy(time, schedule("@hourly").catch_up(catch_up))
                .await;
        }
        let expected: Vec<Timestamp> = (0..count)
            .rev()
            .map(|hours: u32| at(newest).before(hours * 60 * MINUTE))
            .collect();
        assert_eq!(service.ticks(), expected, "{catch_up:?}");
    }
}

#[tokio::test]
async fn a_changed_schedule_skips_ticks_from_the_period_when_the_old_schedule_was_active() {
    let (old, new): (&str, &str) = ("0 3 * * *", "0 4 * * *");
    let (three, four): (Timestamp, Timestamp) = (at("01-01T03:00"), at("01-01T04:00"));
    for (running, expected) in [
        (vec![old], vec![three]),
        (vec![], vec![four]),
        (vec![old, new], vec![three, four]),
    ] {
        let service = Service::new();
        service.deploy("01-01T02:00", schedule(old)).await;
        let buses: Vec<RelayBus<MemoryStore>> = running
            .iter()
            .map(|it| service.builder(schedule(it)).build().unwrap())
            .collect();
        for minutes in 1..=180 {
            service.clock.set(at("01-01T02:00").after(minutes * MINUTE));
            for bus in &buses {
                bus.drain().await.unwrap();
            }
        }
        service.deploy("01-01T05:00", schedule(new)).await;
        assert_eq!(service.ticks(), expected);
    }
}

#[tokio::test]
async fn a_tick_missed_during_an_outage_is_published_only_once() {
    let (service, monthly) = (Service::new(), schedule("@monthly").catch_up(CatchUp::All));
    let frozen = service.deploy("01-31T00:00", monthly.clone()).await;
    service.deploy("02-02T00:00", monthly.clone()).await;
    service.clock.set(at("02-27T00:00"));
    let added = Handler::new("added", service.recorder.handler());
    let bus = service
        .builder(monthly.clone())
        .handler(added)
        .build()
        .unwrap();
    service.drain("02-27T00:00", &bus).await;
    assert_eq!(bus.purge_expired().await.unwrap().events, 1);
    service.drain("02-27T00:00", &frozen).await;
    service.deploy("02-28T00:00", monthly).await;
    assert_eq!(service.ticks(), [at("02-01T00:00")]);
    assert_eq!(
        bus.admin().recurring().await.unwrap()[0].last_tick,
        Some(at("02-01T00:00"))
    );

    bus.stop().await.unwrap();
    service.clock.set(at("03-31T00:00"));
    bus.drain().await.unwrap_err();
    assert_eq!(frozen.admin().recurring().await.unwrap(), []);
}

#[tokio::test]
async fn ticks_continue_after_the_clock_has_jumped_ahead_and_back() {
    for restarts in [false, true] {
        let service = Service::new();
        let mut bus = service.deploy("01-01T02:00", schedule("0 3 * * *")).await;
        service.drain("12-31T23:00", &bus).await;
        if restarts {
            bus = service.deploy("01-01T02:10", schedule("0 3 * * *")).await;
        }
        service.drain("01-01T04:00", &bus).await;
        assert_eq!(service.ticks(), ["12-31T03:00", "01-01T03:00"].map(at));
    }
}

#[tokio::test]
async fn ticks_published_early_after_a_clock_jump_are_not_repeated() {
    let service: Service = Service::new();
    let daily: Recurring = schedule("0 3 * * *").catch_up(CatchUp::All);
    let bus: RelayBus<MemoryStore> = service.deploy("01-01T02:00", daily).await;
    for time in ["01-02T23:00", "01-01T04:00", "01-02T04:00", "01-03T04:00"] {
        service.drain(time, &bus).await;
    }
    let expected: [&str; 3] = ["01-01T03:00", "01-02T03:00", "01-03T03:00"];
    assert_eq!(service.ticks(), expected.map(at));
}

#[tokio::test]
async fn setting_the_clock_back_after_an_outage_does_not_republish_a_purged_tick() {
    let service: Service = Service::new();
    let builder: RelayBusBuilder<MemoryStore> = service.builder(schedule("0 3 * * *"));
    let retention: RetentionOptions = RetentionOptions::default().completed("10m");
    let bus: RelayBus<MemoryStore> = builder.retention(retention).build().unwrap();
    service.drain("01-01T02:00", &bus).await;
    for minutes in 0..60 {
        service.clock.set(at("01-01T02:30").after(minutes * MINUTE));
        bus.drain().await.unwrap();
    }
    assert_eq!(bus.purge_expired().await.unwrap().events, 1);
    service.drain("01-01T03:20", &bus).await;
    assert_eq!(service.ticks(), [at("01-01T03:00")]);
}

#[tokio::test(start_paused = true)]
async fn the_health_check_reports_a_failed_tick_until_a_retry_publishes_the_tick() {
    static IS_BROKEN: AtomicBool = AtomicBool::new(true);
    let hourly = Recurring::new("report", cron!("@hourly", "UTC"), |tick| {
        assert!(!IS_BROKEN.load(SeqCst), "no template");
        Due { tick }
    });
    let plan = FaultPlan::new().on(Op::AppendAlone, 1, Fault::Fail).on(
        Op::AppendAlone,
        2,
        Fault::LoseAnswer,
    );
    let bus = RelayBus::builder(FaultyStore::new(MemoryStore::new(), plan))
        .clock(VirtualClock::starting_at(at("01-01T02:59")))
        .reports(false)
        .recurring(hourly)
        .build()
        .unwrap();
    bus.start().await.unwrap();
    assert_eq!(
        bus.admin().recurring().await.unwrap()[0].next_tick,
        Some(at("01-01T03:00"))
    );
    // sleep: virtual time.
    tokio::time::sleep(MINUTE + MINUTE / 10).await;
    let problems: String = bus.health().await.problems.concat();
    assert!(
        problems.contains("`report`") && problems.contains("no template"),
        "{problems}"
    );
    bus.drain().await.unwrap_err();

    IS_BROKEN.store(false, SeqCst);
    // sleep: virtual time.
    tokio::time::sleep(10 * MINUTE).await;
    assert!(bus.health().await.problems.is_empty());
    assert_eq!(published::<Due>(&bus).await.len(), 1);
    assert!(bus.admin().recurring().await.unwrap()[0].checked_at >= at("01-01T03:09"));
}

/// Starts a worker at 02:59, and injects `fault` into its first 100 publishes.
async fn worker_with(fault: Fault, schedule: Recurring) -> RelayBus<FaultyStore<MemoryStore>> {
    let plan = (1..=100).fold(FaultPlan::new(), |plan, call| {
        plan.on(Op::AppendAlone, call, fault)
    });
    let bus = RelayBus::builder(FaultyStore::new(MemoryStore::new(), plan))
        .clock(VirtualClock::starting_at(at("01-01T02:59")))
        .handler(Handler::new("report", Recorder::<Due>::new().handler()))
        .recurring(schedule)
        .build()
        .unwrap();
    bus.start().await.unwrap();
    bus
}

#[tokio::test(start_paused = true)]
async fn a_schedule_is_reported_as_a_problem_while_publishing_hangs_or_fails() {
    for fault in [Fault::Delay(5 * MINUTE), Fault::Fail] {
        let bus = worker_with(fault, schedule("@hourly")).await;
        // sleep: virtual time, until 80 s after the tick.
        tokio::time::sleep(Duration::from_secs(140)).await;
        let problems = bus.admin().needs().await.unwrap();
        assert_eq!(problems.len(), 1, "{fault:?}: {problems:?}");
        assert_eq!(problems[0].kind, NeedKind::Impaired);
        assert!(problems[0].detail.contains("recurring event `report`"));

        // sleep: virtual time.
        tokio::time::sleep(10 * MINUTE).await;
        let problems = bus.admin().needs().await.unwrap();
        assert!(problems.is_empty(), "{fault:?}: {problems:?}");
        assert_eq!(published::<Due>(&bus).await.len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn slow_progress_through_missed_ticks_is_not_reported_as_a_problem() {
    let frequent = schedule("*/10 * * * * *").catch_up(CatchUp::All);
    let bus = worker_with(Fault::Delay(MINUTE / 2), frequent).await;
    for _ in 0..30 {
        // sleep: virtual time.
        tokio::time::sleep(MINUTE / 6).await;
        assert_eq!(bus.health().await.problems.concat(), "");
    }
    assert!(published::<Due>(&bus).await.len() > 5);
}

#[test]
fn case_and_surrounding_whitespace_do_not_change_a_schedule() {
    let cron: Cron = Cron::new(" 0  9 * * *\n", " europe/berlin\r\n").unwrap();
    assert_eq!(cron.next_after(at("01-01T00:00")), Some(at("01-01T08:00")));
}

#[test]
fn cron_expressions_with_step_values_give_the_expected_ticks() {
    let mondays = ["01-04T09:00", "01-11T09:00"];
    for (cron, ticks) in [
        (cron!("0 9 */1 * MON", "UTC"), mondays),
        (cron!("0 0 9 1/1 * MON", "UTC"), mondays),
        (cron!("0 9 15 * */1", "UTC"), ["01-15T09:00", "02-15T09:00"]),
        (cron!("0 9 */10 * *", "UTC"), ["01-01T09:00", "01-11T09:00"]),
        (cron!("0/15 * * * *", "UTC"), ["01-01T00:15", "01-01T00:30"]),
        (cron!("5/15 * * * *", "UTC"), ["01-01T00:05", "01-01T00:20"]),
        (cron!("59/1 * * * *", "UTC"), ["01-01T00:59", "01-01T01:59"]),
    ] {
        let found = ["01-01T00:00", ticks[0]].map(|time| cron.next_after(at(time)).unwrap());
        assert_eq!(found, ticks.map(at), "{cron:?}");
    }
}

#[tokio::test]
async fn a_new_schedule_does_not_inherit_missed_ticks_from_an_expired_schedule_of_the_same_name() {
    let monthly = "0 3 1 * *";
    for (old, last_check, missed) in [
        ("@daily", "01-10T12:00", 0),
        ("@daily", "05-25T12:00", 1),
        (monthly, "01-10T12:00", 1),
    ] {
        let service = Service::new();
        service.deploy(last_check, schedule(old)).await;
        let bus = service.deploy("06-20T12:00", schedule(monthly)).await;
        assert_eq!(service.ticks().len(), missed, "`{old}` until {last_check}");
        service.drain("07-01T03:00", &bus).await;
        assert_eq!(service.ticks()[missed..], [at("07-01T03:00")]);
    }
}

#[tokio::test]
async fn all_schedules_are_loaded_in_one_store_read_after_a_restart_or_outage() {
    /// Counts admin calls. The bus makes one for each read or write of schedules.
    struct Counting(AtomicUsize);
    impl Interceptor for Counting {
        async fn call<'a, T: Send + 'a>(
            &'a self,
            part: Part,
            _: &'static str,
            work: impl Future<Output = relaybus::Result<T>> + Send + 'a,
        ) -> relaybus::Result<T> {
            self.0.fetch_add((part == Part::State).into(), SeqCst);
            work.await
        }
    }
    let service = Service::new();
    let build = || {
        let store = Intercepted::new(service.store.clone(), Counting(AtomicUsize::new(0)));
        let builder = RelayBus::builder(store).clock(service.clock.clone());
        (0..50)
            .map(|tenant| {
                Recurring::new(format!("t{tenant}"), cron!("@daily", "UTC"), |tick| Due {
                    tick,
                })
            })
            .fold(builder, RelayBusBuilder::recurring)
            .build()
            .unwrap()
    };
    build().drain().await.unwrap();
    let bus = build();
    for time in ["01-01T03:00", "01-01T04:00"] {
        service.clock.set(at(time));
        bus.store().0.store(0, SeqCst);
        bus.drain().await.unwrap();
        let operations = bus.store().0.load(SeqCst);
        assert!((51..55).contains(&operations), "{operations} for 50 writes");
    }
}
