//! Compares the light claim statement with the full one on random table states. Unless the light one declines or
//! reports a key that it left, both claim the same deliveries.

use std::collections::{BTreeSet, HashMap};

use fastrand::Rng;
use relaybus::store::EventStore;
use sqlx::postgres::{PgConnection, PgRow};
use sqlx::{AssertSqlSafe, Row};

use crate::kit::{Schema, connect};

const TEMPLATES: &str = include_str!("../../src/postgres/sql/turn.sql");
const SEEDS: u64 = 1_000;

/// Each fault replaces a part of the light statement.
const FAULTS: [(&str, &str); 8] = [
    ("p.parked AND", "false AND"),
    ("WHEN array_positions", "WHEN false AND array_positions"),
    ("u.lane) = 0", "u.lane) = 2"),
    ("o.id <> u.id", "o.sequence < u.sequence"),
    ("o.id <> u.id", "o.sequence > u.sequence"),
    ("sum(size)", "0 * sum(size)"),
    ("count(key)", "0"),
    ("d.key = k.key", "false"),
];

#[tokio::test]
async fn a_light_claim_matches_the_full_claim_unless_a_fault_is_planted() {
    let schema = Schema::new();
    let (mut connection, light) = prepare(&schema).await;
    let keyed_claims = compare(&mut connection, &light).await.unwrap();
    assert!(keyed_claims > SEEDS / 10, "{keyed_claims}");
    for (right, wrong) in FAULTS {
        let result = compare(&mut connection, &light.replace(right, wrong)).await;
        assert!(result.is_err(), "`{wrong}` in place of `{right}`");
    }
}

#[tokio::test]
async fn a_light_claim_records_no_more_keys_than_a_handler_has_slots() {
    let schema = Schema::new();
    let (mut connection, light) = prepare(&schema).await;
    run(&mut connection, format!("PREPARE turn_light AS {light}")).await;
    // The handlers have 2 and 4 slots. A claim that declines records nothing.
    for (keys, expected) in [([2, 4], 6), ([0, 3], 3), ([3, 0], 0), ([1, 5], 0)] {
        let mut state = State::default();
        state.lists.insert("slots", vec![2, 4]);
        for (handler, count) in [(1, keys[0]), (2, keys[1])] {
            for key in 0..count {
                let id = state.rows.len() + 1;
                state.rows.push(format!(
                    "({id}, {handler}, {key}, 1, 0, to_timestamp(10), false, false, 0, NULL, 'e')"
                ));
            }
        }
        let read = "SELECT coalesce(cardinality(in_flight), 0) FROM relaybus_sessions; ROLLBACK";
        let rows = run(
            &mut connection,
            state.claim("turn_light").replace("ROLLBACK", read),
        )
        .await;
        let recorded: i32 = rows.last().unwrap().get(0);
        assert_eq!(recorded, expected, "{keys:?}");
    }
}

/// Creates the tables and a session. Returns a connection that has prepared `turn`, and the light statement.
async fn prepare(schema: &Schema) -> (PgConnection, String) {
    let store = schema.builder().build().unwrap();
    store.setup().await.unwrap();
    let texts: HashMap<String, String> = store.texts().into_iter().collect();
    let mut connection = connect().await;
    let setup = format!(
        "SET search_path = {}; SET plan_cache_mode = force_generic_plan; SET enable_seqscan = off; SET jit = off; PREPARE turn AS {};
         INSERT INTO relaybus_sessions (owner, no, epoch, lease_expires_at, handlers) VALUES ('me', 1, 1, now(), '{{1,2}}');
         INSERT INTO relaybus_events (id, created_at, handlers, type, source, payload) VALUES ('e', now(), '{{1,2}}', 't', 's', '1')",
        schema.name, texts["turn"]
    );
    run(&mut connection, setup).await;
    store.parts().backend.close().await.unwrap();
    (connection, texts["turn_light_keyed"].clone())
}

/// Returns how many light claims took a key, or the first difference.
async fn compare(connection: &mut PgConnection, light: &str) -> Result<u64, String> {
    run(connection, format!("PREPARE turn_light AS {light}")).await;
    let mut result = Ok(0);
    for seed in 0..SEEDS {
        let state = State::draw(&mut Rng::with_seed(seed));
        let light = run(connection, state.claim("turn_light")).await;
        let Some(due_keys) = light[0].get::<Option<Vec<Option<bool>>>, _>("due_keys") else {
            assert_eq!(light.len(), 1, "seed {seed} declines, but claims");
            continue;
        };
        let key_of = |row: &PgRow| Some((row.get("handler"), row.get::<Option<i64>, _>("key")?));
        let taken: Vec<(i16, i64)> = light[1..].iter().filter_map(key_of).collect();
        let reports = std::iter::zip(&state.freed, due_keys)
            .any(|(key, is_due)| is_due == Some(true) && !taken.contains(key));
        let full = run(connection, state.claim("turn")).await;
        let [light, full] = [light, full]
            .map(|rows| BTreeSet::<i64>::from_iter(rows[1..].iter().map(|row| row.get("id"))));
        // After a report, the store discards the light claim. The reported key may displace others within tight limits.
        let is_right = if reports {
            state.is_tight || light.is_subset(&full)
        } else {
            light == full
        };
        // A claim whose scan was cut short must decline, because it says that it has left nothing.
        if !is_right || state.is_scan_cut {
            result = Err(format!(
                "seed {seed}: {light:?} instead of {full:?} for {}",
                state.claim("turn")
            ));
            break;
        }
        result = result.map(|count| count + u64::from(!taken.is_empty()));
    }
    run(connection, "DEALLOCATE turn_light".to_owned()).await;
    result
}

async fn run(connection: &mut PgConnection, sql: String) -> Vec<PgRow> {
    sqlx::raw_sql(AssertSqlSafe(sql))
        .fetch_all(connection)
        .await
        .unwrap()
}

/// Deliveries of two handlers, and what their session knows. The cursors are at second 5, and the time is second 20.
#[derive(Default)]
struct State {
    rows: Vec<String>,
    lists: HashMap<&'static str, Vec<i64>>,
    freed: Vec<(i16, i64)>,
    is_tight: bool,
    due_keyed: usize,
    is_scan_cut: bool,
}

impl State {
    fn draw(rng: &mut Rng) -> Self {
        let mut state = Self {
            is_tight: rng.u8(..3) == 0,
            ..Self::default()
        };
        for key in 0..rng.i64(1..4) {
            for handler in 1..=rng.i16(1..=2) {
                let key = (rng.u8(..4) > 0).then_some(key);
                state.add_key(rng, handler, key);
            }
        }
        state.is_scan_cut = state.is_tight && state.due_keyed >= 3;
        state
    }

    fn add_key(&mut self, rng: &mut Rng, handler: i16, key: Option<i64>) {
        // The session owns lane 0.
        let (count, lane) = (
            rng.choice([1, 1, 2, 3]).unwrap(),
            u8::from(rng.u8(..6) == 0),
        );
        let role = rng
            .choice([
                "running", "done_ids", "paused", "freed", "idle", "idle", "idle",
            ])
            .filter(|_| lane == 0);
        // A delivery before the held one was requeued. If no delivery has this sequence number, its handler has completed it.
        let held = rng.i64(1..=count + i64::from(role == Some("running")));
        for sequence in 1..=count {
            let id = self.rows.len() as i64 + 1;
            let list =
                role.filter(|role| sequence == held && ["running", "done_ids"].contains(role));
            let second = if list.is_some() {
                10
            } else {
                rng.choice([1, 10, 11, 12, 13, 30]).unwrap()
            };
            let dead = list.is_none() && rng.u8(..5) == 0;
            self.due_keyed += usize::from(key.is_some() && !dead && (5..20).contains(&second));
            for list in list.into_iter().flat_map(|list| [list, "own"]) {
                self.lists.entry(list).or_default().push(id);
            }
            let order = key.map_or("NULL, NULL".to_owned(), |key| format!("{key}, {sequence}"));
            let (parked, claims, size) = (
                rng.bool(),
                rng.u8(..2),
                rng.choice(["NULL", "9000"]).unwrap(),
            );
            self.rows.push(format!("({id}, {handler}, {order}, {lane}, to_timestamp({second}), {dead}, {parked}, {claims}, {size}, 'e')"));
        }
        let Some(key) = key else { return };
        let lists: &[&str] = match role {
            Some("running" | "paused") => &["busy_handlers", "busy_keys"],
            Some("done_ids" | "freed") => {
                self.freed.push((handler, key));
                &["on_handlers", "on_keys", "on_after"]
            }
            _ => &[],
        };
        let after = if role == Some("done_ids") && held == 1 {
            held
        } else {
            -1
        };
        for (list, value) in lists.iter().zip([handler.into(), key, after]) {
            self.lists.entry(list).or_default().push(value);
        }
    }

    /// Inserts the deliveries, executes a prepared statement, and rolls both back.
    fn claim(&self, statement: &str) -> String {
        let (_, template) = TEMPLATES
            .split_once(&format!("-- name: {statement}\n"))
            .unwrap();
        let header = template.lines().take_while(|line| line.starts_with("--"));
        let names = header
            .filter_map(|line| line.strip_prefix("-- binds:"))
            .flat_map(str::split_whitespace);
        let values = Vec::from_iter(
            names
                .filter(|name| *name != "key_marks")
                .map(|name| self.value(name)),
        );
        format!(
            "BEGIN; INSERT INTO relaybus_deliveries (id, handler, key, sequence, lane, available_at, dead, parked, claims, size, event_id) VALUES {};
             EXECUTE {statement}({}); ROLLBACK",
            self.rows.join(", "),
            values.join(", ")
        )
    }

    fn value(&self, name: &str) -> String {
        let text = match name {
            "limit" | "keyed_limit" if self.is_tight => "3",
            "bytes" if self.is_tight => "8000",
            "limit" | "keyed_limit" | "bytes" | "run_length" | "run_budget" | "turn" => "1000000",
            "owner" => "'me'",
            "now" => "to_timestamp(20)",
            "expiry" | "row_at" => "NULL",
            "always" => "false",
            "handlers" => "'{1,2}'",
            "masks" => r"ARRAY['\x01', '\x01']::bytea[]",
            "slots" | "unkeyed_rows" | "keyed_rows" if !self.lists.contains_key(name) => {
                "'{99,99}'"
            }
            "unkeyed_at" | "keyed_at" => "ARRAY[to_timestamp(5), to_timestamp(5)]",
            "unkeyed_id" | "keyed_id" => "'{0,0}'",
            list => {
                return self
                    .lists
                    .get(list)
                    .map_or("'{}'".to_owned(), |values| format!("ARRAY{values:?}"));
            }
        };
        text.to_owned()
    }
}
