//! Tests the crash test's own checks: they must detect each violation that is planted in the records of a correct run.

use super::Features;
use super::combined::{LIMITED, batched};
use super::evidence::{Dead, Evidence, Transaction};
use super::journal::{Line, Start, What};
use super::plan::{Kind, Plan};
use super::publisher::Answer;
use super::verdict::judge;

/// The records of a test run with one publisher and no injected faults.
fn well() -> Evidence {
    let mut evidence = Evidence {
        integrity: "ok".to_owned(),
        features: Features::draw(0, 100),
        ..Evidence::default()
    };
    for number in 0..80 {
        let plan = Plan::of(5, 0, number);
        let answer = match plan.kind {
            Kind::Rollback | Kind::Dropped => Answer::RolledBack,
            _ if number == 79 => Answer::Doubt,
            _ => Answer::Committed,
        };
        for event in plan.kept() {
            let (name, key) = (event.name.clone(), event.key.clone());
            if plan.has_rows() {
                evidence.rows.push((name.clone(), key.clone()));
            }
            if plan.kind == Kind::Poison {
                evidence
                    .stored
                    .push(("crash.poison.v1".to_owned(), name.clone()));
                poison(&mut evidence, &name, key.as_deref());
                continue;
            }
            evidence
                .stored
                .push(("crash.moved.v1".to_owned(), name.clone()));
            evidence
                .stored
                .push(("crash.booked.v1".to_owned(), name.clone()));
            let tallied = batched(evidence.features)
                .into_iter()
                .map(|handler| format!("{handler}/{name}"));
            evidence.tallied.extend(tallied);
            evidence.effects.push((name.clone(), key.clone()));
            for handler in [
                "ledger", "audit", "note", "flaky", "refuse", "replay", LIMITED,
            ] {
                run(
                    &mut evidence,
                    1,
                    handler,
                    &name,
                    key.as_deref(),
                    event.refused && handler == "refuse",
                );
            }
        }
        evidence.transactions.push(Transaction {
            label: format!("0.{number}"),
            plan,
            answer,
        });
    }
    evidence
}

fn note(evidence: &mut Evidence, process: u32, what: What) {
    let micros = evidence.journal.len() as u64 * 1000;
    evidence.journal.push(Line {
        micros,
        process,
        what,
    });
}

fn start(handler: &str, name: &str, key: Option<&str>, claims: i64, attempt: u32) -> What {
    let (event, key) = (id(handler, name), key.map(str::to_owned));
    What::Start(Start {
        handler: handler.to_owned(),
        event,
        name: name.to_owned(),
        key,
        claims,
        attempt,
    })
}

fn id(handler: &str, name: &str) -> String {
    if handler == "audit" {
        format!("booked-{name}")
    } else {
        format!("event-{name}")
    }
}

fn run(
    evidence: &mut Evidence,
    process: u32,
    handler: &str,
    name: &str,
    key: Option<&str>,
    refused: bool,
) {
    let event = id(handler, name);
    evidence.names.insert(event.clone(), name.to_owned());
    note(evidence, process, start(handler, name, key, 0, 1));
    let handler = handler.to_owned();
    if refused {
        let code = "RELAYBUS_NON_RETRYABLE".to_owned();
        evidence
            .dead
            .insert((handler.clone(), event.clone()), Dead { attempts: 1, code });
        note(
            evidence,
            process,
            What::Failed {
                handler,
                event,
                code: "NonRetryableError".to_owned(),
            },
        );
    } else {
        note(evidence, process, What::Ok { handler, event });
    }
}

fn poison(evidence: &mut Evidence, name: &str, key: Option<&str>) {
    if !name.ends_with(".0") {
        return run(evidence, 1, "poison", name, key, false);
    }
    evidence.names.insert(id("poison", name), name.to_owned());
    for (claims, process) in (0..4).zip([50, 51, 52, 53]) {
        note(
            evidence,
            process,
            start("poison", name, key, i64::from(claims), claims + 1),
        );
        note(evidence, process, What::Abort);
    }
    let code = "RELAYBUS_ATTEMPTS_EXHAUSTED".to_owned();
    evidence.dead.insert(
        ("poison".to_owned(), id("poison", name)),
        Dead { attempts: 4, code },
    );
}

/// The journal index of the handler's `nth` call for a key that many events share.
fn start_at(evidence: &Evidence, handler: &str, nth: usize) -> usize {
    let hot = |start: &Start| start.key.as_deref() == Some("hot-1");
    let (number, _, _) = evidence
        .starts(handler)
        .filter(|(_, _, start)| hot(start))
        .nth(nth)
        .unwrap();
    number
}

/// Inserts a second start of the same delivery directly after journal line `at`.
fn again(evidence: &mut Evidence, at: usize, process: u32, claims: i64, attempt: u32) {
    let mut line = evidence.journal[at].clone();
    let What::Start(start) = &mut line.what else {
        panic!("not a start")
    };
    (start.claims, start.attempt, line.process) = (claims, attempt, process);
    evidence.journal.insert(at + 1, line);
}

fn harm(evidence: &mut Evidence, at: usize) {
    let line = Line {
        micros: evidence.journal[at].micros,
        process: evidence.journal[at].process,
        what: What::Kill,
    };
    evidence.journal.insert(at + 1, line);
}

fn expect(what: &str, plant: impl FnOnce(&mut Evidence)) {
    let mut evidence = well();
    plant(&mut evidence);
    let (faults, _) = judge(&evidence);
    assert!(
        faults.iter().any(|fault| fault.contains(what)),
        "expected `{what}`, found {faults:#?}"
    );
}

/// The index of the first matching transaction, and the name of its first event.
fn of_kind(evidence: &Evidence, wanted: fn(&Transaction) -> bool) -> (usize, String) {
    let found = evidence.transactions.iter().position(wanted).unwrap();
    (
        found,
        evidence.transactions[found].plan.events[0].name.clone(),
    )
}

#[test]
fn the_checker_finds_no_violation_in_a_correct_execution() {
    let (faults, figures) = judge(&well());
    assert!(faults.is_empty(), "{faults:#?}");
    assert!(
        figures.to_string().contains("80 transactions (1 in doubt)"),
        "{figures}"
    );
}

#[test]
fn a_duplicate_after_an_injected_fault_is_accepted() {
    let mut evidence = well();
    let at = start_at(&evidence, "note", 3);
    again(&mut evidence, at, 2, 1, 2);
    harm(&mut evidence, at);
    let (faults, figures) = judge(&evidence);
    assert!(faults.is_empty(), "{faults:#?}");
    // Expect four repeats: the one inserted above, and three retries of the poison message.
    assert!(
        figures.to_string().contains("4 repeated after harm"),
        "{figures}"
    );
}

#[test]
fn lost_and_unexpected_events_are_detected() {
    expect("of its", |e| drop(e.stored.remove(0)));
    expect("is stored 1 times, planned: false", |e| {
        let (_, name) = of_kind(e, |t| t.plan.kind == Kind::Rollback);
        e.stored.push(("crash.moved.v1".to_owned(), name));
    });
    expect("is stored 1 times, planned: false", |e| {
        let (at, _) = of_kind(
            e,
            |t| matches!(&t.plan.kind, Kind::Savepoint(range) if !range.is_empty()),
        );
        let Kind::Savepoint(range) = e.transactions[at].plan.kind.clone() else {
            panic!("not a savepoint")
        };
        e.stored.push((
            "crash.moved.v1".to_owned(),
            e.transactions[at].plan.events[range.start].name.clone(),
        ));
    });
    expect("is stored 2 times", |e| e.stored.push(e.stored[0].clone()));
    expect("differ", |e| drop(e.rows.remove(0)));
    expect("Doubt", |e| {
        let (at, name) = of_kind(e, |t| {
            t.answer == Answer::Committed && t.plan.kept().count() > 1
        });
        e.transactions[at].answer = Answer::Doubt;
        e.stored.retain(|(_, stored)| *stored != name);
    });
    expect("never committed", |e| {
        let (_, name) = of_kind(e, |t| t.plan.kind == Kind::Dropped);
        run(e, 1, "note", &name, None, false);
    });
}

#[test]
fn missing_or_duplicated_handler_writes_and_deliveries_are_detected() {
    expect("0 effects and 1", |e| drop(e.effects.remove(0)));
    expect("2 effects and 1", |e| e.effects.push(e.effects[0].clone()));
    expect("expected by -1", |e| drop(e.tallied.remove(0)));
    expect("expected by 1", |e| e.tallied.push(e.tallied[0].clone()));
    expect("which was never committed", |e| {
        e.effects.push(("9.9.9".to_owned(), None))
    });
    expect("1 effects and 0", |e| {
        let at = e
            .stored
            .iter()
            .position(|(kind, _)| kind == "crash.booked.v1")
            .unwrap();
        e.stored.remove(at);
    });
    expect("handler `replay` never succeeded", |e| {
        let at = start_at(e, "replay", 2);
        e.journal.remove(at + 1);
    });
    expect("nothing happened to process 1", |e| {
        again(e, start_at(e, "flaky", 2), 2, 1, 2)
    });
}

#[test]
fn events_handled_out_of_key_order_are_detected() {
    for handler in ["ledger", "audit", "note", "replay", LIMITED] {
        expect("of the key starts after", |e| {
            let (first, second) = (start_at(e, handler, 4), start_at(e, handler, 5));
            e.journal.swap(first, second);
        });
    }
    // With strict order, an earlier event must never run again after a later one, even after a kill.
    expect("of the key starts after", |e| {
        let (early, late) = (start_at(e, "note", 2), start_at(e, "note", 4));
        let What::Start(before) = e.journal[early].what.clone() else {
            panic!("not a start")
        };
        let line = Line {
            what: start("note", &before.name, Some("hot-1"), 1, 2),
            ..e.journal[late].clone()
        };
        e.journal.insert(late + 1, line);
        harm(e, early);
    });
}

#[test]
fn a_retry_with_a_wrong_claim_count_or_attempt_count_is_detected() {
    let twice = |claims, attempt| {
        move |e: &mut Evidence| {
            let at = start_at(e, "note", 2);
            again(e, at, 2, claims, attempt);
            harm(e, at);
        }
    };
    expect("ran twice under claim 0", twice(0, 1));
    expect("0 attempts counted for 1 claims", twice(1, 1));
    expect("attempt 3 after 1 claims", twice(1, 3));
}

#[test]
fn a_handler_that_runs_twice_under_one_claim_is_accepted_only_after_a_deadlock() {
    let rerun = |code: &'static str| {
        move |e: &mut Evidence| {
            let at = start_at(e, "ledger", 2);
            let first = e.journal[at].clone();
            let What::Start(start) = &first.what else {
                return;
            };
            let what = What::Failed {
                handler: start.handler.clone(),
                event: start.event.clone(),
                code: code.to_owned(),
            };
            let failed = Line {
                what,
                ..first.clone()
            };
            e.journal.splice(at..at, [first, failed]);
        }
    };
    expect("ran twice under claim 0", rerun("Error"));
    let mut evidence = well();
    rerun(super::journal::DEADLOCK)(&mut evidence);
    assert_eq!(judge(&evidence).0, [""; 0]);
}

#[test]
fn a_failed_transactional_call_goes_uncounted_only_right_after_a_freeze() {
    for (lease_millis, is_reported) in [(2_000, false), (100, true)] {
        let mut evidence = well();
        evidence.lease = std::time::Duration::from_millis(lease_millis);
        let at = start_at(&evidence, "ledger", 2);
        again(&mut evidence, at, 2, 1, 1);
        let first = evidence.journal[at].clone();
        let line = |what| Line { what, ..first };
        let failure = line(What::Failed {
            handler: "ledger".to_owned(),
            event: first.event().unwrap().to_owned(),
            code: "Error".to_owned(),
        });
        evidence.journal[at].micros += 500_000;
        evidence.journal.insert(at + 1, failure);
        let freeze = [What::Stop, What::Continue].map(line);
        evidence.journal.splice(at..at, freeze);
        let faults = judge(&evidence).0.concat();
        assert_eq!(faults.contains("0 attempts counted"), is_reported);
        assert_eq!(faults.is_empty(), !is_reported, "{faults}");
    }
}

#[test]
fn slow_takeovers_are_detected() {
    for wanted in ["longer than", "taken over only after"] {
        expect(wanted, |e| {
            for nth in (2..8).rev() {
                let at = start_at(e, "note", nth);
                again(e, at, 2, 1, 2);
                harm(e, at);
                for line in &mut e.journal[at + 2..] {
                    line.micros += 100_000_000;
                }
            }
            e.longest_takeover = Some(std::time::Duration::from_secs(6));
        });
    }
}

#[test]
fn a_late_or_unmeasured_removal_of_dead_sessions_is_detected() {
    for (seconds, wanted) in [
        (7, "after its last renewal"),
        (0, "no session was observed"),
    ] {
        expect(wanted, |e| {
            e.longest_takeover = Some(std::time::Duration::from_secs(6));
            e.longest_dead_session = Some(std::time::Duration::from_secs(seconds));
        });
    }
}

#[test]
fn a_late_restart_is_accepted_only_behind_older_events_or_after_a_backoff() {
    // Just before the restart of the key's fourth event, the new owner starts its `other`th event.
    for (other, attempt, is_reported) in [(5, 1, true), (1, 1, false), (5, 2, false)] {
        let mut evidence = well();
        evidence.longest_takeover = Some(std::time::Duration::from_secs(6));
        let at = start_at(&evidence, "note", 3);
        let mut before = evidence.journal[start_at(&evidence, LIMITED, other)].clone();
        (before.process, before.micros) = (2, evidence.journal[at].micros);
        again(&mut evidence, at, 2, i64::from(attempt), attempt + 1);
        evidence.journal.insert(at + 1, before);
        harm(&mut evidence, at);
        for line in &mut evidence.journal[at + 2..] {
            line.micros += 100_000_000;
        }
        again(&mut evidence, at, 1, i64::from(attempt) - 1, attempt);
        evidence.journal.remove(at);
        let faults = judge(&evidence).0.concat();
        assert_eq!(
            faults.contains("taken over only after"),
            is_reported,
            "{faults}"
        );
    }
}

#[test]
fn missing_and_unexpected_dead_letters_are_detected() {
    let key_of =
        |e: &Evidence, handler: &str| e.dead.keys().find(|(of, _)| of == handler).unwrap().clone();
    expect("not in the dead letters of `refuse`", |e| {
        let key = key_of(e, "refuse");
        e.dead.remove(&key);
    });
    expect("a dead letter of `note`", |e| {
        let (_, event) = key_of(e, "refuse");
        e.dead.insert(
            ("note".to_owned(), event),
            Dead {
                attempts: 1,
                code: "RELAYBUS_NON_RETRYABLE".to_owned(),
            },
        );
    });
    expect("a dead letter of `poison`", |e| {
        let key = key_of(e, "poison");
        e.dead.get_mut(&key).unwrap().attempts = 2;
    });
    expect("a dead letter of `refuse`", |e| {
        let key = key_of(e, "refuse");
        e.dead.get_mut(&key).unwrap().attempts = 2;
    });
    expect("more often than its attempts", |e| {
        let (number, _, _) = e.starts("poison").next().unwrap();
        again(e, number, 54, 4, 5);
    });
    expect("rows are left", |e| {
        e.left.push(("relaybus_ready".to_owned(), 1))
    });
    expect("damaged", |e| {
        e.integrity = "row 1 missing from index".to_owned()
    });
}

#[test]
fn a_poison_message_is_allowed_an_extra_attempt_only_if_it_could_not_run_alone() {
    for (waited_micros, is_reported) in [(100_000, true), (2_000_000, false)] {
        let mut evidence = well();
        evidence.lease = std::time::Duration::from_secs(2);
        let (last, ..) = evidence.starts("poison").nth(3).unwrap();
        again(&mut evidence, last, 54, 4, 4);
        harm(&mut evidence, last);
        let mut isolation = evidence.journal[last].clone();
        isolation.what = What::Isolates;
        evidence.journal[last].micros += waited_micros;
        evidence.journal.insert(last, isolation);
        let faults = judge(&evidence).0.concat();
        assert_eq!(faults.contains("more often than its attempts"), is_reported);
        assert_eq!(faults.contains("0 attempts counted"), is_reported);
        assert_eq!(faults.is_empty(), !is_reported, "{faults}");
    }
}

#[test]
fn a_newer_wait_for_isolation_hides_a_timeout_only_in_a_process_with_one_dispatcher() {
    for (process, is_reported) in [(55, true), (56, false)] {
        let mut evidence = well();
        evidence.lease = std::time::Duration::from_secs(2);
        let (last, ..) = evidence.starts("poison").nth(3).unwrap();
        evidence.journal[last].process = process;
        again(&mut evidence, last, 54, 4, 4);
        harm(&mut evidence, last);
        let mut older = evidence.journal[last].clone();
        older.what = What::Isolates;
        evidence.journal[last].micros += 2_000_000;
        let newer = Line {
            micros: evidence.journal[last].micros,
            ..older.clone()
        };
        evidence.journal.splice(last..last, [older, newer]);
        let faults = judge(&evidence).0.concat();
        assert_eq!(faults.is_empty(), !is_reported, "{faults}");
    }
}

#[test]
fn violations_in_optional_features_are_detected() {
    let dead_letter = |code: &'static str, attempts: u32| {
        move |e: &mut Evidence| {
            let event: String = id(LIMITED, &e.effects[0].0);
            let code: String = code.to_owned();
            e.dead
                .insert((LIMITED.to_owned(), event), Dead { attempts, code });
        }
    };
    expect(
        "explain only 0",
        dead_letter("RELAYBUS_ATTEMPTS_EXHAUSTED", 3),
    );
    expect(
        "a dead letter of `limited`",
        dead_letter("RELAYBUS_ATTEMPTS_EXHAUSTED", 2),
    );
    expect(
        "a dead letter of `limited`",
        dead_letter("RELAYBUS_PAYLOAD_ERASED", 2),
    );
    expect("stored as plaintext", |e| {
        e.plaintext.push("event-0.0.0".to_owned())
    });
    expect("handler `limited` never succeeded", |e| {
        let at: usize = start_at(e, LIMITED, 2);
        e.journal.remove(at + 1);
    });
}
