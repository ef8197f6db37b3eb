//! Transactional handlers, alone and in batches.

use std::sync::atomic::Ordering::SeqCst;

use relaybus::EventBatch;
use relaybus::store::EventStore;
use relaybus_client_tests::Client;
use relaybus_client_tests::handlers::{Act, Bulk, Shared, Single, Task, Urgent};

use crate::lab::{Lab, task};

const HANDLED: &str = "atomic=1 dead=0 rows=1 events=1";
const DEAD: &str = "atomic=0 dead=1 rows=0 events=1";
const COMMITTED: &str = "atomic=0 dead=1 rows=1 events=1";
/// Counts the rows that were written after a later row of their key. The key is the number modulo 4.
pub(crate) const OUT_OF_ORDER: &str = "SELECT count(*) FROM effects a JOIN effects b \
    ON a.number % 4 = b.number % 4 AND a.number < b.number AND a.position > b.position";

impl<C: Client> Lab<C> {
    /// Waits for the handlers, and returns their number of calls and a summary of the stored data. In the summary,
    /// `atomic` counts the rows that committed together with a delivery's completion.
    pub(crate) async fn take_handled(&self) -> (usize, String) {
        self.drain().await;
        let atomic: String = self
            .ask("SELECT count(*) FROM effects WHERE tx IN (SELECT tx FROM completions)")
            .await;
        let dead: String = self.ask("SELECT count(*) FROM relaybus_deliveries").await;
        let runs: usize = self.script.runs.load(SeqCst);
        (
            runs,
            format!("atomic={atomic} dead={dead} {}", self.take_stored().await),
        )
    }

    async fn handle(&self, act: Act) -> (usize, String) {
        let (key, task): (String, Task) = ("k".to_owned(), task(0, act));
        self.bus
            .publish_detached(Single { key, task })
            .await
            .unwrap();
        self.take_handled().await
    }
}

pub(crate) async fn single_events<C: Client>(lab: &Lab<C>) {
    for (act, runs, expected) in [
        (Act::Succeed, 1, HANDLED),
        (Act::Publish, 1, "atomic=1 dead=0 rows=1 events=2"),
        (Act::Fail, 1, DEAD),
        (Act::Panic, 1, DEAD),
        (Act::SwallowError, 1, DEAD),
        (Act::RollBack, 1, DEAD),
        (Act::CommitAndConflict, 1, COMMITTED),
        (Act::CommitAndPostpone, 1, COMMITTED),
        // The handler has only one attempt, so success shows that these failures do not count toward the limit.
        (Act::Conflict, 2, HANDLED),
        (Act::Deadlock, 2, HANDLED),
        (Act::LoseConnection, 2, HANDLED),
        (Act::LoseCommitResponse, 1, HANDLED),
        (Act::LoseDelivery, 1, "atomic=0 dead=0 rows=0 events=1"),
    ] {
        assert_eq!(
            lab.handle(act).await,
            (runs, expected.to_owned()),
            "{act:?}"
        );
    }

    let hidden: (usize, String) = lab.handle(Act::HiddenConflict).await;
    assert_eq!(
        hidden.1,
        if C::ERRORS_HAVE_SOURCES {
            HANDLED
        } else {
            DEAD
        }
    );

    // sqlx rolls back an abandoned nested transaction. Diesel does not, so the whole transaction must fail.
    let (_, abandoned) = lab.handle(Act::AbandonNested).await;
    assert_eq!(abandoned, if C::UNDOES_ABANDONED { HANDLED } else { DEAD });

    let (key, task): (String, Task) = ("k".to_owned(), task(0, Act::Hang));
    lab.bus
        .publish_detached(Urgent { key, task })
        .await
        .unwrap();
    assert_eq!(lab.take_handled().await.1, DEAD, "timeout");
}

/// Gives each kind of handler a backlog of sixty events on four keys. One event always fails.
pub(crate) async fn backlogs<C: Client>(lab: &Lab<C>) {
    let tasks = || {
        (0..60).map(|number: i64| {
            let act: Act = if number == 17 {
                Act::Fail
            } else {
                Act::Succeed
            };
            (format!("k{}", number % 4), task(number, act))
        })
    };
    let backlogs: [(EventBatch, bool); 3] = [
        (
            tasks().map(|(key, task)| Single { key, task }).collect(),
            false,
        ),
        (
            tasks().map(|(key, task)| Shared { key, task }).collect(),
            true,
        ),
        (
            tasks().map(|(key, task)| Bulk { key, task }).collect(),
            true,
        ),
    ];
    for (events, is_batched) in backlogs {
        lab.bus.publish_all_detached(events).await.unwrap();
        lab.drain().await;
        assert_eq!(lab.ask(OUT_OF_ORDER).await, "0");
        assert_eq!(
            lab.ask("SELECT count(DISTINCT number) FROM effects WHERE number <> 17")
                .await,
            "59"
        );
        let shares_transactions: String = lab
            .ask("SELECT count(DISTINCT tx) < count(*) FROM effects")
            .await;
        assert_eq!(shares_transactions, is_batched.to_string());
        assert_eq!(
            lab.take_handled().await.1,
            "atomic=59 dead=1 rows=59 events=60"
        );
    }
}

/// Drops the SQL completion functions during a handler call. The failed completion must not use up the handler's only
/// attempt.
pub(crate) async fn losing_the_functions<C: Client>(lab: Lab<C>) {
    lab.bus.start().await.unwrap();
    assert_eq!(
        lab.handle(Act::LoseFunctions).await,
        (2, HANDLED.to_owned())
    );
    lab.close().await;
}

/// An older release's schema has no SQL completion function, so the completion and the commit are separate statements.
pub(crate) async fn without_the_function<C: Client>(lab: Lab<C>) {
    lab.bus.start().await.unwrap();
    lab.execute("DROP FUNCTION relaybus_complete").await;
    lab.bus.store().parts().backend.verify().await.unwrap();
    for (act, expected) in [
        (Act::Succeed, HANDLED),
        (Act::SwallowError, DEAD),
        (Act::RollBack, DEAD),
        (Act::LoseDelivery, "atomic=0 dead=0 rows=0 events=1"),
    ] {
        assert_eq!(lab.handle(act).await, (1, expected.to_owned()), "{act:?}");
    }
    lab.close().await;
}
