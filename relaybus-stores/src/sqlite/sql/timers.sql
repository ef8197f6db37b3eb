-- The table and statements for timers. Only `timers(true)` creates the table.

-- name: timers_schema
-- A cancelled timer has no `body`. `put_timer` must return whether it replaced a pending timer, but `RETURNING` cannot
-- read the old row, so the statement stores that fact in `replaced`. `body` can be large and comes last, so that the
-- other columns never lie in an overflow page.

CREATE TABLE IF NOT EXISTS {timers} (
  name TEXT NOT NULL PRIMARY KEY, due_at INTEGER NOT NULL, first_set_at INTEGER NOT NULL, replaced INTEGER NOT NULL, body TEXT) STRICT;
CREATE INDEX IF NOT EXISTS {timers_due} ON {timers} (due_at, name);

-- name: put_timer
-- Sets or replaces a timer. A replacement is due no later than `first_set_at + max_wait`, unless `max_wait` is null.
-- Returns whether a pending timer was replaced, and whether that deadline has passed. If the sum overflows, SQLite
-- makes it a real number above every integer, so the comparison with `due_at` fails and the sum is never stored.
-- With the part `alone`, an overdue timer stays as it is, and no row is returned.
{#begin}BEGIN IMMEDIATE;
{/begin}INSERT INTO {timers} (name, due_at, first_set_at, replaced, body) VALUES (:name, :due_at, :now, 0, :body)
ON CONFLICT (name) DO UPDATE SET replaced = body IS NOT NULL, body = excluded.body,
  first_set_at = CASE WHEN body IS NULL THEN :now ELSE first_set_at END,
  due_at = CASE WHEN body IS NOT NULL AND first_set_at + :max_wait < :due_at THEN first_set_at + :max_wait ELSE :due_at END{#alone}
WHERE body IS NULL OR coalesce(first_set_at + :max_wait > :now, 1){/alone}
RETURNING replaced, coalesce(first_set_at + :max_wait <= :now, 0);{#commit}
COMMIT;{/commit}

-- name: take_timers
-- The `+` keeps the query planner from walking over all due timers instead of looking up the names.
DELETE FROM {timers} WHERE name IN (SELECT value FROM json_each(:names)) AND +due_at <= :now RETURNING name, due_at, body;

-- name: list_timers
SELECT name, due_at, body {>next_timers} LIMIT :limit + 0;

-- name: search_timers
-- Of the next `window` timers, returns the last and those whose body contains `text`.
-- binds: after name due_by limit window text
SELECT * FROM (SELECT name, due_at, body {>next_timers} LIMIT :window + 0)
WHERE instr(body, :text) OR name = (SELECT name {>next_timers} LIMIT 1 OFFSET :window - 1)
ORDER BY due_at, name LIMIT :limit + 0;

-- name: next_timers
FROM {timers} WHERE (due_at, name) > (:after, :name) AND due_at <= :due_by ORDER BY due_at, name
