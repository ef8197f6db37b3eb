-- Statements with which a process detects that another process may have made deliveries due (see
-- `wakeups/foreign_commits.rs`).

-- name: commit_counters
-- Returns the highest event sequence number, and the counter `handed_back`, which increases when deliveries are
-- released. A process compares both with its previous read to decide whether to wake its dispatchers.
SELECT coalesce(max(seq), 0), coalesce((SELECT CAST(value AS INTEGER) FROM {meta} WHERE name = 'handed_back'), 0) FROM {events};

-- name: handed_back
-- Increments the counter `handed_back` if the previous statement changed a row. Other processes watch that counter, and
-- wake their dispatchers when it changes.
INSERT INTO {meta} (name, value) SELECT 'handed_back', 1 WHERE changes() > 0 {>increment_on_conflict};

-- name: increment_on_conflict
ON CONFLICT (name) DO UPDATE SET value = CAST(value AS INTEGER) + 1
