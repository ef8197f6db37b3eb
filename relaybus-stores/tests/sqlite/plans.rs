//! Checks every statement's query plan: the cost of claiming or finishing a delivery must not grow with the backlog.

use relaybus::store::EventStore;
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};
use sqlx::{AssertSqlSafe, ConnectOptions, Row};

use crate::kit::Fixture;

/// The statements that may scan a whole table, each with the reason. None is on the hot path.
const WALKS: [(&str, &str); 14] = [
    (
        "orphans",
        "a takeover reads what the dead session held, outside the lock",
    ),
    (
        "rows_of_session",
        "as `orphans`, at shutdown and after a lost answer",
    ),
    (
        "locate_moved",
        "a lease that missed and whose delivery was rescheduled by another",
    ),
    (
        "purge_candidates",
        "walks the events from the last purge's end, a limited number",
    ),
    (
        "count_completed",
        "an exact count of the completion history",
    ),
    ("look_around", "the newest event, by its end"),
    (
        "late",
        "the first sweep of a session, outside the lock, and after the clock went back",
    ),
    ("bring_forward", "after the clock went back"),
    (
        "list",
        "an operator's page in event order over what is ordered by handler; also the lists below",
    ),
    (
        "list_pending",
        "as `list`; the lists of dead and completed deliveries walk nowhere",
    ),
    ("list_processing", "as `list`"),
    ("list_of_handler", "as `list`, of one handler's"),
    ("list_pending_of_handler", "as `list_of_handler`"),
    ("list_processing_of_handler", "as `list_of_handler`"),
];

/// The statements that scan one handler's deliveries from the start, but stop at a limit. `admin_query_costs.rs` checks
/// their cost.
const CUT_SHORT: [&str; 4] = [
    "queues",
    "count_heads",
    "hand_over_heads",
    "hand_over_followers",
];

async fn plan(connection: &mut SqliteConnection, statement: &str) -> Vec<String> {
    let rows = sqlx::query(AssertSqlSafe(format!("EXPLAIN QUERY PLAN {statement}")))
        .fetch_all(connection)
        .await;
    let rows = rows.unwrap_or_else(|error| panic!("{error}: {statement}"));
    rows.iter().map(|row| row.get::<String, _>(3)).collect()
}

/// Splits SQL into its statements, and omits those without a query plan.
fn statements(text: &str) -> Vec<String> {
    let parts = text.split(';').map(|part| part.trim().to_owned());
    parts
        .filter(|part| {
            !matches!(part.as_str(), "" | "BEGIN IMMEDIATE" | "COMMIT")
                && !part.ends_with("relaybus_transaction")
        })
        .collect()
}

async fn connect(fixture: &Fixture) -> SqliteConnection {
    SqliteConnectOptions::new()
        .filename(fixture.store.path())
        .connect()
        .await
        .unwrap()
}

#[tokio::test]
async fn only_the_listed_statements_scan_a_whole_table() {
    let fixture = Fixture::new().await;
    let mut connection = connect(&fixture).await;
    let (mut checked, mut walked) = (0, Vec::new());
    for (name, text) in fixture.store.texts(crate::variants::all(false)) {
        for statement in statements(&text) {
            for step in plan(&mut connection, &statement).await {
                checked += 1;
                let step = step.to_lowercase();
                let big = ["events", "ready", "waiting", "dead", "completed_deliveries"];
                let scans = big.iter().any(|table| {
                    step.contains(&format!("scan relaybus_{table}"))
                        || ["e", "d", "r", "w", "x"]
                            .iter()
                            .any(|alias| step == format!("scan {alias}"))
                        || step.starts_with("scan e ")
                });
                let whole = step.contains("search")
                    && step.ends_with("(handler=?)")
                    && !step.contains("dead")
                    && !CUT_SHORT.contains(&name.as_str());
                if scans || whole || step.contains("automatic") {
                    walked.push(name.clone());
                    assert!(
                        WALKS.iter().any(|(known, _)| *known == name),
                        "`{name}` walks over a table: `{step}` in\n{statement}"
                    );
                }
            }
        }
    }
    assert!(checked > 80, "only {checked} steps were read");
    for (name, _) in WALKS
        .iter()
        .filter(|(name, _)| *name != "look_around" && *name != "purge_candidates")
    {
        assert!(
            walked.iter().any(|walk| walk == name),
            "`{name}` is excused and needs no excuse"
        );
    }
    fixture.store.parts().backend.close().await.unwrap();
}

#[tokio::test]
async fn claims_do_not_sort_the_due_deliveries() {
    let fixture = Fixture::new().await;
    let mut connection = connect(&fixture).await;
    let (mut claims, mut ranges) = (0, 0);
    for (name, text) in fixture
        .store
        .texts(crate::variants::all(false))
        .into_iter()
        .filter(|(name, _)| name.starts_with("claim"))
    {
        claims += 1;
        for statement in statements(&text) {
            let steps = plan(&mut connection, &statement).await.join("\n");
            if steps.contains("due_at<?") && name != "claim_limited" {
                assert!(steps.contains("MERGE (UNION ALL)"), "`{name}`:\n{steps}");
                assert!(!steps.contains("TEMP B-TREE"), "`{name}` sorts:\n{steps}");
            }
            if steps.contains("due_at<?") {
                ranges += 1;
                assert!(
                    steps.contains("USING PRIMARY KEY (handler=? AND due_at<?)"),
                    "`{name}`:\n{steps}"
                );
            }
        }
    }
    assert_eq!(
        (claims, ranges),
        (4, 8),
        "what is handed out and what is marked"
    );
    fixture.store.parts().backend.close().await.unwrap();
}

/// SQLite prepares a statement again at each execution if its `LIMIT` is a bare parameter, or if it filters by one.
#[tokio::test]
async fn no_statement_uses_a_bare_parameter_as_its_limit_or_filter() {
    let fixture = Fixture::new().await;
    let mut limits = 0;
    for (name, text) in fixture.store.texts(crate::variants::all(false)) {
        assert!(
            !text.contains("= $") && !text.contains("= ?"),
            "`{name}` compares with a bare bind:\n{text}"
        );
        let binds = |limit: &&str| limit.starts_with(['$', '?']);
        for limit in text.split("LIMIT ").skip(1).filter(binds) {
            limits += 1;
            let rest = limit[1..].trim_start_matches(|digit: char| digit.is_ascii_digit());
            assert!(
                rest.starts_with(" + 0"),
                "`{name}` limits by a bare bind:\n{text}"
            );
        }
    }
    assert!(limits > 5, "only {limits} limits were read");
    fixture.store.parts().backend.close().await.unwrap();
}
