//! Loads the store's SQL statements from the files in `sql/`. The `statements` module describes the file format.
//!
//! Every statement uses quoted, schema-qualified table names, so `search_path` has no effect.

use relaybus::store::operate::FAILURES_KEPT;

use crate::statements::{Texts, statements};

/// Opens a transaction on a connection whose settings may be anybody's.
pub(super) const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED";
/// Keys of a transaction that get a lock of the server's table each; see `append/key_locks`.
pub(super) const MAX_KEY_LOCKS: usize = 128;
/// Longest name of a table or an index behind its prefix.
pub(super) const MAX_SUFFIX: usize = "deliveries_dead_listed".len();

/// The names of the tables, qualified and quoted.
#[derive(Clone, Debug)]
pub(super) struct Names {
    pub(super) schema: String,
    pub(super) prefix: String,
}

/// Suffixes of tables by the word the texts use.
const TABLES: [(&str, &str); 12] = [
    ("meta", "meta"),
    ("handlers", "handlers"),
    ("events", "events"),
    ("deliveries", "deliveries"),
    ("completions", "event_completions"),
    ("completed", "completed_deliveries"),
    ("sessions", "sessions"),
    ("numbers", "numbers"),
    ("busy_keys", "busy_keys"),
    ("pauses", "pauses"),
    ("actions", "actions"),
    ("reports", "reports"),
];

/// Suffixes of indexes; an index has no schema of its own.
const INDEXES: [(&str, &str); 11] = [
    ("events_created", "events_created"),
    ("due_unkeyed", "deliveries_due_unkeyed"),
    ("due_keyed", "deliveries_due_keyed"),
    ("keys", "deliveries_keys"),
    ("dead_ended", "deliveries_dead_ended"),
    ("dead_listed", "deliveries_dead_listed"),
    ("dead_kinds", "deliveries_dead_kinds"),
    ("dead_order", "deliveries_dead_order"),
    ("moved", "deliveries_moved"),
    ("failing", "deliveries_failing"),
    ("completed_listed", "completed_listed"),
];

impl Names {
    pub(super) fn table(&self, word: &str) -> String {
        format!("\"{}\".\"{}{}\"", self.schema, self.prefix, word)
    }

    /// The text with the names of this store in it.
    pub(super) fn fill(&self, text: &str) -> String {
        let mut filled = text.replace("{schema}", &format!("\"{}\"", self.schema));
        for (word, suffix) in TABLES {
            filled = filled.replace(&format!("{{{word}}}"), &self.table(suffix));
        }
        for (word, suffix) in INDEXES {
            filled = filled.replace(
                &format!("{{{word}}}"),
                &format!("\"{}{suffix}\"", self.prefix),
            );
        }
        filled.replace(
            "{numbers_literal}",
            &format!("'{}'::regclass", self.table("numbers")),
        )
    }

    /// The channel of wake-ups. A name has at most 63 bytes, and PostgreSQL cuts longer
    /// ones without a word.
    pub(super) fn channel(&self) -> String {
        let name = format!("{}.{}deliveries", self.schema, self.prefix);
        if name.len() <= 63 {
            name
        } else {
            format!(
                "relaybus_{:016x}",
                super::args::key_number(&name).cast_unsigned()
            )
        }
    }

    /// The first number of this store's advisory locks.
    pub(super) fn lock_class(&self) -> i32 {
        super::args::key_slot(super::args::key_number(&format!(
            "relaybus keys {}.{}",
            self.schema, self.prefix
        )))
    }
}

const FILES: [&str; 10] = [
    include_str!("sql/append.sql"),
    include_str!("sql/turn.sql"),
    include_str!("sql/settle.sql"),
    include_str!("sql/parked.sql"),
    include_str!("sql/session.sql"),
    include_str!("sql/admin.sql"),
    include_str!("sql/purge.sql"),
    include_str!("sql/queries.sql"),
    include_str!("sql/step.sql"),
    include_str!("sql/revision.sql"),
];

statements! {
    /// The statements that the store sends. Those that store events go through the application's
    /// clients too.
    Sql {
        append_one;
        append_one_fresh = append_one + fresh;
        append_one_keyed;
        append_one_keyed_fresh = append_one_keyed + fresh;
        append_batch = append_batch + keyed;
        append_batch_fresh = append_batch + fresh;
        append_batch_fresh_keyed = append_batch + fresh + keyed;
        append_batch_fresh_of_many_keys = append_batch + fresh + keyed + many;
        append_batch_of_many_keys = append_batch + keyed + many;
        lock_known;
        add_handlers;
        begin_batch;
        undo_batch;
        end_batch;
        notify;
        turn;
        turn_unkeyed;
        settle_turn;
        loose;
        settle;
        settle_parking = settle + parks + settles;
        complete_alone_unkeyed = complete_alone;
        complete_alone_keyed = complete_alone + keyed;
        complete_unkeyed = complete_in + in_transaction;
        complete_keyed = complete_in + keyed + in_transaction;
        place_unkeyed = place;
        place_keyed = place + keyed;
        locate;
        bury_broken;
        bury_broken_parking = bury_broken + parks;
        bury_gone;
        bury_gone_parking = bury_gone + parks;
        bring_forward;
        newest;
        insert_session;
        free_numbers;
        others;
        sign;
        lock_key;
        lock_silent;
        lock_ended;
        lock_own;
        halt;
        shares;
        take;
        hand_back;
        lock_pairs;
        lock_held = held_rows + lock + skip;
        lock_held_waiting = held_rows + lock;
        count_held = held_rows;
        free_held;
        free_pairs;
        delete_session;
        list;
        list_dead;
        events_listed;
        purge_candidates;
        purge_delete;
        purge_dead;
        purge_keys;
        known_handlers;
        add_handler_names;
        table_there;
        settings;
        clock;
        queues;
        page_unfinished;
        page_failing;
        page_key;
        page_parked;
        page_dead;
        page_dead_in_order;
        chain;
        dead_groups;
        count_dead;
        count_completed;
        deliveries_of;
        events_by_id;
        events_between;
        events_before;
        open_sessions;
        all_pauses;
        records;
        put_reports;
        replace_reports = put_reports + replace;
        read_reports;
        delete_reports;
        open_record;
        lock_record;
        write_record;
        requeue_dead;
        discard_dead;
        name_errors;
        unnamed_errors;
        run_now;
        give_up;
        pause;
        resume;
        lock_session;
        lock_lanes;
        sessions_with;
        lock_handed;
        hand_over;
        record_session;
        raise_minimum_reader;
    }
}

/// The texts of the files, with the names of a store.
pub(super) fn texts(names: &Names, history: bool) -> Texts {
    let parts = if history { vec!["history"] } else { Vec::new() };
    Texts::new(&FILES, parts, |word| match word {
        "most_key_locks" => MAX_KEY_LOCKS.to_string(),
        "failures_kept" => FAILURES_KEPT.to_string(),
        table => names.fill(&format!("{{{table}}}")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_text_is_sent() {
        let names = Names {
            schema: "app".to_owned(),
            prefix: "bus_".to_owned(),
        };
        for history in [false, true] {
            let texts = texts(&names, history);
            let sql = Sql::new(&texts);
            let all = sql.all();
            assert_eq!(texts.unused(all.iter().map(|(_, one)| *one)), [""; 0]);
            for (name, statement) in all {
                assert!(
                    !statement.text().contains('{'),
                    "{name}: {}",
                    statement.text()
                );
            }
        }
    }
}
