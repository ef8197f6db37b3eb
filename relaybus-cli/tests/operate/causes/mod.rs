//! Simulates incidents. For each one, `relaybus status` must report exactly one problem, which names the cause. Running
//! the suggested commands must lose no event.

mod site;
mod worker;

use std::sync::Mutex;

use serde_json::Value;

use crate::incident_drill::until;
use site::{Site, Store};
use worker::{OLD, WORK};

struct Incident {
    name: &'static str,
    /// Set if the incident can happen on only one store.
    only_on: Option<Store>,
    /// Causes the incident, and returns the texts that `relaybus status` must show for it.
    begin: fn(&mut Site) -> Vec<String>,
    end: fn(&mut Site),
}

fn texts<const N: usize>(texts: [&str; N]) -> Vec<String> {
    texts.map(str::to_owned).into()
}

const INCIDENTS: [Incident; 11] = [
    Incident {
        name: "no worker",
        only_on: None,
        begin: |site| {
            site.start(&[OLD]);
            site.stop_workers();
            site.publish(1, None, "");
            site.publish_for_tomorrow(6);
            texts([
                "noWorker No worker is running",
                "2 deliveries are waiting",
                "12 are not due yet",
                "shut down at",
            ])
        },
        end: |site| _ = site.start(&[OLD]),
    },
    Incident {
        name: "a crash loop",
        only_on: None,
        begin: |site| {
            site.start(&["supervised"]);
            site.set("crash");
            let poison: String = site.publish(1, Some("acme"), "crash");
            site.publish(2, Some("acme"), "");
            texts([
                "crashing The workers of shop keep crashing",
                &format!("the delivery {WORK}#{poison},"),
                "--key acme",
            ])
        },
        // While the handler still crashes, the operator dead-letters the poison message, as `relaybus status` suggests.
        end: |site| {
            until(|| {
                site.keep_going();
                site.says("relaybus status", "  relaybus give-up ")?;
                site.says("relaybus status", "relaybus resume").unwrap_err();
                site.follow(site.problems()[0]["command"].as_str().unwrap());
                site.says("relaybus status", "1 dead letter")
            });
            site.clear("crash");
        },
    },
    Incident {
        name: "a frozen worker",
        only_on: None,
        begin: |site| {
            let process: u32 = site.start(&[]);
            site.set("hang");
            site.publish(6, None, "hang");
            site.freeze_workers();
            texts([&format!("rocess {process} ")])
        },
        end: |site| {
            site.clear("hang");
            site.thaw_workers();
        },
    },
    Incident {
        name: "a locked table",
        only_on: Some(Store::Postgres),
        begin: |site| {
            site.start(&[]);
            let process: i32 = site.lock_invoices();
            site.publish(12, None, "invoice");
            texts([&format!(
                "database A transaction in process {process} holds a lock on table invoices"
            )])
        },
        end: Site::release_locks,
    },
    Incident {
        name: "a key that an open transaction holds",
        only_on: Some(Store::Postgres),
        begin: |site| {
            site.start(&[]);
            site.contend_for_a_key();
            texts([
                "database A transaction in process",
                "holds a lock on an ordering key",
            ])
        },
        end: Site::release_locks,
    },
    Incident {
        name: "a key behind a failing delivery",
        only_on: None,
        begin: |site| {
            site.start(&[]);
            site.set("fail");
            site.publish(1, Some("acme"), "fail");
            site.publish(2, Some("acme"), "");
            texts(["heldUp Key acme is blocked", "the tax service is down"])
        },
        end: |site| site.clear("fail"),
    },
    Incident {
        name: "a held write lock",
        only_on: Some(Store::Sqlite),
        begin: |site| {
            site.start(&[]);
            site.publish_for_tomorrow(1);
            site.lock_the_file();
            until(|| site.says("relaybus workers", "gone"));
            texts([
                "database A transaction is holding the write lock",
                &format!("Process {}", std::process::id()),
            ])
        },
        end: Site::release_locks,
    },
    Incident {
        name: "a dependency that is down",
        only_on: None,
        begin: |site| {
            site.start(&[]);
            site.set("fail");
            site.publish(20, None, "fail");
            texts([
                "failing Most attempts of shop.work are failing",
                "the tax service is down",
            ])
        },
        end: |site| site.clear("fail"),
    },
    Incident {
        name: "a broken worker among healthy ones",
        only_on: None,
        begin: |site| {
            site.start(&[]);
            let process: u32 = site.start(&["broken"]);
            site.keep_publishing();
            texts([
                "impaired Worker shop-",
                "cannot run shop.work",
                "the disk is full",
                &format!("process {process} "),
            ])
        },
        end: Site::kill_the_last_worker,
    },
    Incident {
        name: "a parked key",
        only_on: None,
        begin: |site| {
            site.start(&[]);
            site.set("reject");
            site.publish(1, Some("acme"), "reject");
            site.publish(2, Some("acme"), "");
            texts([
                "dead shop.work has 1 dead letter",
                "the account is closed",
                "Key acme is parked",
            ])
        },
        end: |site| site.clear("reject"),
    },
    Incident {
        name: "a removed handler with a backlog",
        only_on: None,
        begin: |site| {
            site.start(&[OLD]);
            site.stop_workers();
            site.start(&[]);
            site.publish(3, None, "");
            texts([
                "noWorker No worker runs shop.old",
                "`relaybus unsubscribe shop.old --discard`",
            ])
        },
        // Restore the handler that was removed by mistake. It must still receive every event.
        end: |site| _ = site.start(&[OLD]),
    },
];

/// This incident takes five minutes. The `relaybus` crate tests the same case in virtual time.
const HUNG: Incident = Incident {
    name: "a hung attempt",
    only_on: None,
    begin: |site| {
        site.start(&[]);
        site.set("hang");
        let hung: String = site.publish(1, Some("acme"), "hang");
        site.publish(2, Some("acme"), "");
        // sleep: an attempt counts as hung after five minutes.
        std::thread::sleep(std::time::Duration::from_secs(305));
        site.says("relaybus keys", &hung).unwrap();
        texts([
            "overdue An attempt of shop.work",
            "2 events are waiting behind it",
        ])
    },
    end: |site| {
        site.says("relaybus status", "1 dead letter").unwrap();
        site.clear("hang");
    },
};

/// Causes the incident, and returns the command that `relaybus status` suggests.
fn begin(incident: &Incident, site: &mut Site) -> String {
    let expected: Vec<String> = (incident.begin)(site);
    until(|| {
        site.keep_going();
        let problems: Vec<Value> = site.problems();
        let field = |name: &str| problems[0][name].as_str().unwrap();
        let text: Option<String> = (problems.len() == 1).then(|| {
            ["kind", "headline", "detail", "command"]
                .map(field)
                .join(" ")
        });
        match text.is_some_and(|text| expected.iter().all(|part| text.contains(part))) {
            true => {
                let command: String = field("command").to_owned();
                site.says("relaybus status", &format!("  {command}\n\nhandled"))
                    .map(|()| command)
            }
            false => Err(format!(
                "expected one problem with {expected:?}: {problems:#?}"
            )),
        }
    })
}

fn drill(incident: &Incident, mut site: Site) {
    let command: String = begin(incident, &mut site);
    site.follow(&command);
    (incident.end)(&mut site);
    site.publish(2, Some("acme"), "");
    site.publish(2, None, "");
    until(|| {
        site.keep_going();
        if site.has_handled_everything().is_ok() {
            return Ok(());
        }
        let problems: Vec<Value> = site.problems();
        for problem in &problems {
            let [command, detail] =
                ["command", "detail"].map(|name| problem[name].as_str().unwrap());
            // For a failing handler, `relaybus status` suggests a `run-now` command to use after the fix.
            let later = detail
                .split('`')
                .find(|part| part.starts_with("relaybus run-now"));
            site.follow(later.unwrap_or(command));
        }
        site.run_retries();
        site.has_handled_everything()
            .map_err(|missing| format!("{missing}: {problems:#?}"))
    });
}

/// Runs the incidents at the same time, each in its own database.
fn drill_all<'a>(incidents: impl IntoIterator<Item = (&'a Incident, Store)>) {
    worker::run_if_requested();
    let thread = std::thread::current();
    let test: &str = thread.name().unwrap();
    let incidents = incidents
        .into_iter()
        .filter(|(incident, store)| incident.only_on.is_none_or(|only| only == *store));
    std::thread::scope(|scope| {
        for (incident, store) in incidents {
            let run = move || drill(incident, Site::new(store, test));
            let thread =
                std::thread::Builder::new().name(format!("{} on {store:?}", incident.name));
            thread.spawn_scoped(scope, run).unwrap();
        }
    });
}

#[test]
fn the_status_command_names_the_cause_of_each_incident_on_sqlite() {
    drill_all(INCIDENTS.iter().map(|incident| (incident, Store::Sqlite)));
}

#[test]
fn the_status_command_names_the_cause_of_each_incident_on_postgres() {
    drill_all(INCIDENTS.iter().map(|incident| (incident, Store::Postgres)));
}

#[test]
fn the_status_command_names_the_cause_of_each_incident_on_mongodb() {
    drill_all(INCIDENTS.iter().map(|incident| (incident, Store::MongoDb)));
}

#[test]
fn a_hung_attempt_is_named_and_stopped_on_every_store() {
    drill_all([Store::Sqlite, Store::Postgres, Store::MongoDb].map(|store| (&HUNG, store)));
}

#[test]
fn a_browser_can_follow_the_links_of_each_problem_on_every_store() {
    worker::run_if_requested();
    let thread = std::thread::current();
    let names: [&str; 2] = ["a crash loop", "a dependency that is down"];
    let incidents = INCIDENTS.iter().filter(|one| names.contains(&one.name));
    let incidents = Vec::from_iter(incidents.chain([&HUNG]));
    assert_eq!(incidents.len(), 3);
    let test: &str = thread.name().unwrap();
    // A hung attempt takes five minutes to count as one, so the incidents run together, but only one browser at a time.
    let browser: Mutex<()> = Mutex::default();
    let browse = |site: Site, text: &str| {
        let _alone = browser.lock();
        site.browse("links", text);
    };
    std::thread::scope(|scope| {
        for store in [Store::Sqlite, Store::Postgres, Store::MongoDb] {
            for incident in &incidents {
                scope.spawn(move || {
                    let mut site = Site::new(store, test);
                    begin(incident, &mut site);
                    browse(site, WORK);
                });
            }
            let site = Site::new(store, test);
            site.set_an_overdue_timer("trial:acme");
            until(|| site.says("relaybus status", "has been due for"));
            browse(site, "trial:acme");
        }
    });
}

#[test]
fn a_browser_erases_timers_and_announcements_on_every_store() {
    for store in [Store::Sqlite, Store::Postgres, Store::MongoDb] {
        let site = Site::new(store, "");
        site.announce_a_death();
        site.set_an_overdue_timer("trial:acme");
        assert!(site.dump().contains("the account is closed"));
        site.browse("erasure", "");
        assert!(!site.dump().contains("the account is closed"));
    }
}
