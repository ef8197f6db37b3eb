//! Checks that the protocols keep their invariants, and that leaving out a rule violates one.
//!
//! `RELAYBUS_MODEL=all` searches every configuration (minutes), any other value those whose names contain it. With
//! `--nocapture` the tests print what they searched, and the shortest trace to each violation.

use relaybus_lease_model::{
    Config, Mutant, Report, STUCK, catches, every, failover, few, made_up_for, mongodb, search,
};

/// The maximum number of states to visit in one configuration.
const MOST: usize = 12_000_000;
/// Configurations with more than [`MOST`] states. Only the states nearest to the start are checked.
const TOO_LARGE: [&str; 2] = ["{a}{a}, cplr", "{a}{a}, pplh"];

fn wanted() -> Vec<Config> {
    match std::env::var("RELAYBUS_MODEL") {
        Err(_) => few(),
        Ok(all) if all == "all" => every(),
        Ok(part) => every()
            .into_iter()
            .filter(|config| config.name.contains(&part))
            .collect(),
    }
}

fn print(report: &Report) {
    let part = if report.complete { "" } else { "  (a part)" };
    println!(
        "{:55} {:>10} states {:>9.1?}{part}",
        report.name, report.states, report.time
    );
    if let Some(fault) = &report.fault {
        println!(
            "  broken in {} steps: {}\n{}",
            fault.steps, fault.rule, fault.trace
        );
    }
}

#[test]
fn the_postgres_lease_protocol_keeps_its_invariants() {
    let (mut broken, mut incomplete) = (Vec::new(), Vec::new());
    for config in wanted() {
        assert!(config.fits(), "`{}` is larger than the model", config.name);
        let report = search(&config, MOST);
        print(&report);
        if !report.complete && !TOO_LARGE.contains(&report.name.as_str()) {
            incomplete.push(report.name);
        }
        broken.extend(
            report
                .fault
                .map(|fault| (config.name, fault.rule, fault.trace)),
        );
    }
    assert!(
        broken.is_empty(),
        "{} configurations are broken: {broken:#?}",
        broken.len()
    );
    assert!(
        incomplete.is_empty(),
        "these configurations have more than {MOST} states: {incomplete:#?}"
    );
}

#[test]
fn omitting_a_postgres_protocol_rule_violates_an_invariant() {
    let mut missed = Vec::new();
    for catch in catches() {
        println!("without {:?}", catch.mutants);
        let report = search(&catch.config, MOST);
        print(&report);
        if report.fault.is_none() {
            missed.push((catch.mutants, report.name));
        }
    }
    assert!(
        missed.is_empty(),
        "the model does not see that these rules are left out: {missed:?}"
    );
}

#[test]
fn omitting_one_redundant_protocol_rule_violates_no_invariant() {
    let pairs: Vec<Vec<Mutant>> = catches()
        .into_iter()
        .map(|catch| catch.mutants)
        .filter(|all| all.len() > 1)
        .collect();
    let all = std::env::var_os("RELAYBUS_MODEL").is_some();
    for catch in made_up_for() {
        println!("without {:?}", catch.mutants);
        let report = search(&catch.config, if all { MOST } else { 150_000 });
        print(&report);
        assert!(
            report.fault.is_none() && (report.complete || !all),
            "`{:?}` is needed alone",
            catch.mutants
        );
        assert!(
            pairs.iter().any(|pair| pair.contains(&catch.mutants[0])),
            "`{:?}` is in no pair",
            catch.mutants
        );
    }
}

#[test]
fn the_mongodb_lease_protocol_keeps_its_invariants() {
    let all = std::env::var("RELAYBUS_MODEL").is_ok_and(|part| part == "all" || part == "mongodb");
    for config in if all {
        mongodb::every()
    } else {
        mongodb::few()
    } {
        let report = config.search(MOST);
        print(&report);
        assert!(report.fault.is_none() && report.complete, "{config:?}");
    }
}

/// Also checks that restoring the rule removes the violation.
#[test]
fn omitting_a_mongodb_protocol_rule_violates_an_invariant() {
    for catch in mongodb::catches() {
        println!("without {:?}", catch.rules);
        let report = catch.config.search(MOST);
        print(&report);
        assert_eq!(report.fault.map(|fault| fault.rule), Some(catch.promise));
        for &rule in catch.rules {
            let report = catch.config.with(rule).search(MOST);
            print(&report);
            assert!(report.fault.is_none() && report.complete, "with {rule:?}");
        }
    }
}

#[test]
fn every_protocol_rule_is_needed_to_survive_a_failover_that_loses_commits() {
    use failover::{IN_ORDER, KEEPS_SESSION, OWN_ROW, Rule};
    for (rule, transactional, pooled, run, promise) in [
        (Rule::CheckOnConnect, false, false, 1, OWN_ROW),
        (Rule::CheckOnBegin, false, true, 2, OWN_ROW),
        (Rule::CheckOnCompletion, true, false, 2, IN_ORDER),
        (Rule::SurviveRestart, false, false, 3, KEEPS_SESSION),
        (Rule::ReleaseOldSession, true, true, 3, STUCK),
    ] {
        for without in [None, Some(rule)] {
            let config = failover::Config {
                transactional,
                pooled,
                run,
                without,
            };
            let report = config.search(MOST);
            print(&report);
            assert!(report.complete);
            assert_eq!(
                report.fault.map(|fault| fault.rule),
                without.map(|_| promise)
            );
        }
    }
}
