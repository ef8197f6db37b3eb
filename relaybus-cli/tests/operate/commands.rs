//! CLI commands run from a shell: their output, their effects and their exit codes.

use relaybus::admin::words::{is_deceptive, shell_word};
use relaybus::admin::{Action, DeadLetters, DeliveryId, HandlerId, PauseTarget, Plan};
use relaybus::event::{EventId, EventType, OrderingKey};
use relaybus_tests::database::{StoreOptions, TestDatabase};
use serde_json::Value;

use crate::blocker::Blocker;
use crate::incident_drill::{Evening, HOSTILE, SECRET, until};
use crate::subscriptions::subscribe;

/// Whether `line` matches `pattern`, in which `*` matches any text.
fn fits(pattern: &str, line: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == line,
        Some((before, behind)) => line.strip_prefix(before).is_some_and(|rest| {
            (0..=rest.len()).any(|end| rest.get(end..).is_some_and(|rest| fits(behind, rest)))
        }),
    }
}

#[test]
fn command_output_matches_the_recorded_transcript() {
    let evening = Evening::without_subscriptions();
    subscribe(
        &evening,
        "legacy.export",
        &["order.placed.v1", "product.changed.v1"],
    );
    let mut differs = Vec::new();
    for step in include_str!("transcript.txt").split("$ ").skip(1) {
        let (line, expected) = step.split_once('\n').unwrap();
        let printed = evening.sh(0, &format!("{{ {line}; }} 2>&1 || echo \"[exit $?]\""));
        let (expected, lines) = (expected.trim_end().lines(), printed.trim_end().lines());
        if expected.clone().count() != lines.clone().count()
            || !expected.zip(lines).all(|(one, other)| fits(one, other))
        {
            differs.push(format!("$ {line}\n{printed}"));
        }
    }
    assert!(differs.is_empty(), "{}", differs.join("\n"));
}

#[test]
fn commands_that_only_read_work_while_another_transaction_holds_the_write_lock() {
    use sqlx::{ConnectOptions, Executor};
    let evening = Evening::on_sqlite();
    let file =
        sqlx::sqlite::SqliteConnectOptions::new().filename(evening.folder.path().join("orders.db"));
    let mut migration = evening.runtime.block_on(file.connect()).unwrap();
    evening
        .runtime
        .block_on(migration.execute("BEGIN IMMEDIATE"))
        .unwrap();
    let status = evening.sh(1, "relaybus status");
    assert_eq!(
        status.contains("holding the write lock"),
        cfg!(target_os = "linux"),
        "{status}"
    );
    evening.sh(1, "relaybus explain crm.sync#0193d2b5-1c40");
    let commands = [
        "show crm.sync#0193d2b1",
        "keys",
        "workers --ended",
        "list",
        "find 0193d2b5",
        "dead",
        "dead save billing.invoice",
        "subscriptions",
        "recurring",
        "actions",
        "dead requeue billing.invoice --dry-run",
        "purge --dead 0s --dry-run",
        // The lock stops the worker's renewals, and only its lease makes `search.index` a known handler.
        "hand-over search.reindex search.index --dry-run --allow-unknown-handler",
    ];
    for command in commands {
        // Accept exit code 1, which means that the command ran and found a problem in the store.
        evening.sh(0, &format!("relaybus {command} || test $? = 1"));
    }
}

/// Resolves the incident using only the commands that `status` suggests, and the commands that
/// those suggest in turn.
fn drill(evening: &Evening) {
    let offered = |text: String| -> Vec<String> {
        text.lines()
            .map(str::trim)
            .filter(|line| line.starts_with("relaybus "))
            .map(str::to_owned)
            .collect()
    };
    let status = evening.sh(1, "relaybus status");
    let hand_over = status
        .split('`')
        .find(|part| part.starts_with("relaybus hand-over"))
        .unwrap()
        .to_owned();
    let [dead, _handler, explain] = offered(status).try_into().unwrap();
    let [some, rest] = offered(evening.sh(0, &dead)).try_into().unwrap();
    let [run_now, _give_up] = offered(evening.sh(1, &explain)).try_into().unwrap();
    evening.services_are_back();
    for remedy in [some, rest, hand_over, run_now] {
        evening.sh(0, &format!("{remedy} --yes"));
    }
    evening.until_mended();
    assert!(
        evening
            .sh(0, "relaybus status")
            .contains("Nothing needs attention")
    );
    crate::incidents::retries_are_shown_and_mended(evening);
}

/// Kills the CLI in the middle of a requeue, while a worker handles the requeued deliveries. `block` returns a guard
/// that keeps the requeue from finishing.
fn killed_requeue<'a>(evening: &'a Evening, block: impl FnOnce() -> Blocker<'a>) {
    evening.add_dead_letters(1_500);
    evening.services_are_back();
    let blocker = block();
    let mut requeue = evening.command(env!("CARGO_BIN_EXE_relaybus"));
    let mut requeue = requeue
        .args(["dead", "requeue", "billing.invoice", "--yes"])
        .spawn()
        .unwrap();
    let record = || evening.runtime.block_on(evening.bus.admin().action(1));
    while record().is_err() && requeue.try_wait().unwrap().is_none() {}
    requeue.kill().unwrap();
    let status = requeue.wait().unwrap();
    assert_eq!(status.code(), None, "the CLI ended before the kill");
    drop(blocker);
    // The server may still be processing a commit that the CLI sent before it was killed.
    until(|| match (record().unwrap().count, evening.dead()) {
        (count, dead) if count + dead == 1_620 => Ok(()),
        other => Err(format!("recorded and dead: {other:?}")),
    });
    let interrupted = record().unwrap();
    assert!(
        !interrupted.is_finished && (500..1_620).contains(&interrupted.count),
        "{interrupted:?}"
    );
    let printed = evening.sh(0, "relaybus actions continue 1 --yes");
    assert!(printed.contains("1,620 requeued (action 1)"), "{printed}");
    until(|| {
        (evening.calls() >= 1_620)
            .then_some(())
            .ok_or(printed.clone())
    });
    assert_eq!(evening.dead(), 0);
    evening.runtime.block_on(evening.bus.stop()).unwrap();
    assert_eq!(evening.calls(), 1_620);
}

#[test]
fn the_incident_drill_is_resolved_on_sqlite() {
    drill(&Evening::on_sqlite());
    let evening = Evening::on_sqlite();
    killed_requeue(&evening, || Blocker::sqlite(&evening));
}

#[test]
fn requeuing_a_sample_of_dead_letters_exits_with_code_1_if_they_fail_again() {
    let line = "relaybus dead requeue billing.invoice --first 2 --yes";
    assert!(Evening::on_sqlite().sh(1, line).contains("0 done"));
}

/// The remaining dead letters can then be exported and discarded.
#[test]
fn the_cli_can_abandon_an_interrupted_discard_of_dead_letters() {
    let evening = Evening::on_sqlite();
    evening.add_dead_letters(1_000);
    let number = evening.interrupt_a_discard();
    let printed = evening.sh(0, &format!("relaybus actions abandon {number} --yes"));
    assert!(
        printed.contains("500 discarded; the rest was skipped"),
        "{printed}"
    );
    evening.sh(1, &format!("relaybus actions continue {number} --yes"));

    let hint = evening.sh(0, "relaybus dead save billing.invoice --unhidden >saved");
    assert_eq!(evening.sh(0, "wc -l <saved").trim(), "620");
    assert!(hint.starts_with("620 saved"), "{hint}");
    assert_eq!(
        evening.sh(0, "relaybus dead save billing.invoice | true"),
        ""
    );
    evening.add_dead_letters(1);
    until(|| (evening.dead() == 621).then_some(()).ok_or(hint.clone()));
    evening.sh(0, &format!("{} --yes", hint.lines().last().unwrap()));
    assert_eq!(evening.dead(), 1);
}

/// Sets up the simulated incident of `incident_drill.rs` on a database server.
pub(crate) fn evening_in(database: &TestDatabase) -> Evening {
    Evening::on(variables_of(database), async |_| {
        database.open_with(StoreOptions::default()).await
    })
}

fn variables_of(database: &TestDatabase) -> Vec<(&'static str, String)> {
    vec![
        ("DATABASE_URL", database.address().to_owned()),
        ("RELAYBUS_SCHEMA", database.name().to_owned()),
    ]
}

#[test]
fn the_incident_drill_is_resolved_on_postgres() {
    drill(&evening_in(&TestDatabase::postgres()));
    let database = TestDatabase::postgres();
    let evening = evening_in(&database);
    killed_requeue(&evening, || {
        Blocker::postgres(&evening, database.address(), database.name())
    });
}

#[test]
fn the_schema_upgrade_script_stops_at_a_failed_step() {
    let database = TestDatabase::postgres();
    let (schema, variables) = (database.name(), variables_of(&database));
    let evening = Evening::on_sqlite();
    let exports: Vec<String> = variables
        .iter()
        .map(|(name, value)| format!("export {name}={}", shell_word(value)))
        .collect();
    let exports = exports.join("; ");
    let sh = |code: i32, line: &str| {
        evening.sh(code, &format!("unset RELAYBUS_STORE; {exports}; {line}"))
    };
    let sql = |text: &str| {
        let text = text.replace('@', &format!("{schema}.relaybus_"));
        sh(0, &format!("psql -XqAt \"$DATABASE_URL\" -c \"{text}\""))
    };
    let version = || sql("SELECT value FROM @meta WHERE name = 'version'");
    let upgrade = "relaybus setup --print-steps | psql -Xq \"$DATABASE_URL\"";
    sh(0, "relaybus setup");
    sql("UPDATE @meta SET value = 1 WHERE name = 'version'; ALTER TABLE @sessions RENAME TO away");
    sh(3, upgrade);
    assert_eq!(version(), "1\n");
    sql(&format!(
        "ALTER TABLE {schema}.away RENAME TO relaybus_sessions"
    ));
    sh(0, upgrade);
    assert_eq!(version(), "6\n");
}

#[test]
fn the_incident_drill_is_resolved_on_mongodb() {
    drill(&evening_in(&TestDatabase::mongodb()));
    let database = TestDatabase::mongodb();
    let evening = evening_in(&database);
    killed_requeue(&evening, || {
        Blocker::mongodb(&evening, database.address(), database.name())
    });
}

#[test]
fn hostile_data_is_printed_safely_and_redacted_fields_stay_hidden() {
    let (evening, word) = (Evening::on_sqlite(), shell_word(HOSTILE));
    evening.turn_hostile();
    evening.sh(
        0,
        &format!("relaybus pause crm.sync --key={word} --reason={word} --yes"),
    );
    let show = format!("show billing.invoice#{word}");
    let about_one = [
        show.clone(),
        format!("find -- {word}"),
        format!("explain crm.sync#{word}2"),
        format!("give-up crm.sync#{word}1 --dry-run"),
        format!("dead requeue billing.invoice --key={word} --dry-run"),
    ];
    let lists = [
        "status",
        "keys",
        "list",
        "list --all --status dead",
        "dead",
        "dead save billing.invoice",
        "actions",
        "handlers crm.sync",
    ];
    for command in lists
        .into_iter()
        .chain(about_one.iter().map(String::as_str))
    {
        let [text, json] =
            ["", "--json"].map(|form| evening.sh(0, &format!("relaybus {form} {command}; true")));
        for printed in [&text, &json] {
            assert!(
                printed.contains("--x") && !printed.contains(SECRET),
                "{command}: {printed}"
            );
            assert!(
                !printed.contains(|c| is_deceptive(c) && c != '\n'),
                "{command}: {printed:?}"
            );
            assert!(printed.len() < 200_000, "{command}");
        }
        json.lines()
            .filter(|line| !line.contains(" saved from the dead-letter queue"))
            .for_each(|line| drop(serde_json::from_str::<Value>(line).unwrap()));
    }
    let shown: Value =
        serde_json::from_str(&evening.sh(0, &format!("relaybus --json {show}"))).unwrap();
    assert_eq!(shown["event"]["id"], HOSTILE);
    assert!(evening.sh(0, "relaybus dead").contains("[hidden] is wrong"));
    assert!(
        evening
            .sh(0, &format!("relaybus find {SECRET}"))
            .starts_with("No event was found")
    );
    assert!(
        evening
            .sh(0, "relaybus dead save billing.invoice --unhidden")
            .contains(SECRET)
    );
}

#[test]
fn an_admin_action_round_trips_through_its_printed_shell_command() {
    let evening = Evening::on_sqlite();
    let handler = HandlerId::new("it's odd").unwrap();
    subscribe(&evening, handler.as_str(), &["order.placed.v1"]);
    let delivery = || DeliveryId::new(handler.clone(), EventId::new(HOSTILE).unwrap());
    let target = PauseTarget {
        handler: handler.clone(),
        key: OrderingKey::new(HOSTILE).ok(),
    };
    let until = "2020-01-01T00:00:00.000001Z".parse().unwrap();
    let mut selection = DeadLetters::of(handler.clone())
        .error("f000000a".parse().unwrap())
        .until(until);
    (selection.key, selection.since) = (target.key.clone(), Some(until));
    let span = std::time::Duration::from_secs(90);
    for action in [
        Action::requeue(selection).first(3).spread(span),
        Action::Discard {
            selection: DeadLetters::one(&delivery()).until(until),
        },
        Action::RunNow {
            delivery: delivery(),
        },
        Action::give_up(delivery()),
        Action::give_up(delivery()).release(),
        Action::Deliver {
            delivery: delivery(),
        },
        Action::Pause(target.clone()),
        Action::Resume(target),
        Action::HandOver {
            from: handler.clone(),
            to: HandlerId::from_static("a*"),
        },
        Action::Unsubscribe {
            handler: handler.clone(),
            event_type: Some(EventType::new("order.placed.v1").unwrap()),
            discard: true,
        },
        Action::Backfill {
            handler: handler.clone(),
            since: Some(until),
        },
        Action::DeliverAgain {
            delivery: delivery(),
        },
        Action::BackfillAgain {
            handler: handler.clone(),
            since: Some(until),
        },
        Action::EndSession {
            session: "a b".into(),
        },
        Action::Purge {
            completed: Some(span * 960),
            dead: Some(span / 100),
        },
    ] {
        let printed = evening.sh(
            0,
            &format!(
                "{} --dry-run --json --allow-unknown-handler; true",
                action.command()
            ),
        );
        assert_eq!(
            serde_json::from_str::<Plan>(&printed)
                .expect(&printed)
                .action,
            action
        );
    }
    assert!(!evening.folder.path().join("pwned").exists());
    assert_eq!(evening.sh(0, "relaybus actions --json"), "[]\n");
}

#[test]
fn no_password_is_printed() {
    let evening = Evening::on_sqlite();
    let addresses = [
        "postgres://u:@S@h:port/d",
        "postgres:/u:@S@h/d",
        "mysql://u:@S@h",
        "mongodb://u:@S@h:port",
        "Host=h;Password=@S",
    ];
    for address in addresses.map(|address| address.replace("@S", SECRET)) {
        let printed = evening.sh(
            2,
            &format!("export RELAYBUS_STORE='{address}'; relaybus status --help; relaybus status"),
        );
        assert!(
            printed.contains("error: ") && !printed.contains(SECRET),
            "{printed}"
        );
    }
}
