-- Statements that write, take and list timers. The table is often nearly empty and then grows quickly, so no plan may
-- depend on its statistics.
--
-- The index of due times has the predicate `name <> ''`, which every timer meets, so that only `list_timers` can use it.
-- Otherwise the planner would read that whole index to find one name whenever it believes that the table is empty.

-- name: put_timer
-- Sets a timer. A null `body` keeps the row, but means that the timer is not pending. Returns 0 if no timer of this
-- name was pending before, 1 if one was, and 2 if one was and `max_wait` has passed since it was first set. `RETURNING`
-- cannot read the old row, so the column `replaced` records whether the old row had a body.
-- binds: name body now due max_wait required
INSERT INTO {timers} AS t (name, due_at, first_set_at, body, replaced)
SELECT :name::text, {>available_at}, coalesce(:now::timestamptz, statement_timestamp()), :body::text, false WHERE {>in_transaction}
ON CONFLICT (name) DO UPDATE SET replaced = t.body IS NOT NULL, body = excluded.body,
  first_set_at = CASE WHEN t.body IS NULL THEN excluded.first_set_at ELSE t.first_set_at END,
  due_at = CASE WHEN t.body IS NULL THEN excluded.due_at ELSE least(excluded.due_at, {>end_of_max_wait}) END
RETURNING CASE WHEN NOT t.replaced THEN 0 WHEN {>end_of_max_wait} <= coalesce(:now::timestamptz, statement_timestamp()) THEN 2 ELSE 1 END::bigint

-- name: end_of_max_wait
-- The latest time to which a pending timer can be postponed: `max_wait` after it was first set, or null if `max_wait`
-- is null. The duration `max_wait` is bound as a timestamp: the Unix epoch plus that duration.
((t.first_set_at AT TIME ZONE 'UTC' + (:max_wait::timestamptz - 'epoch'::timestamptz)) AT TIME ZONE 'UTC')

-- name: take_timers
-- Deletes the named timers that are due and not locked.
-- binds: names now required
DELETE FROM {timers} WHERE name = ANY(ARRAY(
  SELECT x.name FROM unnest(:names::text[]) AS n(name) CROSS JOIN LATERAL (
    SELECT t.name FROM {timers} t WHERE t.name = n.name AND t.due_at <= :now::timestamptz FOR UPDATE SKIP LOCKED) x))
  AND {>in_transaction}
RETURNING {>stored_timer}

-- name: list_timers
-- Lists one page of timers, ordered by due time and name. The plan should read the index in that order and stop when
-- the page is full. With outdated statistics, the planner could instead read and sort every due timer for each page.
--
-- To prevent that, the bounds and the inner limit are wrapped in `(SELECT ...)`, which hides their values from the
-- planner. For an unknown limit, the planner assumes that a tenth of the matching rows is needed, and so prefers the
-- index. The outer limit is visible, which keeps the estimated cost too low to trigger JIT compilation.
-- binds: after_due after_name due_by limit
SELECT {>stored_timer} FROM (SELECT name, due_at, body {>next_timers} LIMIT (SELECT :limit::bigint)) t
ORDER BY due_at, name LIMIT :limit::bigint

-- name: search_timers
-- Of the next `window` timers, returns the last and those whose body contains `text`.
-- binds: after_due after_name due_by limit window text
SELECT {>stored_timer} FROM (
  SELECT name, due_at, body, row_number() OVER (ORDER BY due_at, name ROWS UNBOUNDED PRECEDING) AS n {>next_timers} LIMIT (SELECT :window::bigint)) t
WHERE n = :window::bigint OR strpos(body, (SELECT :text::text)) > 0 ORDER BY due_at, name LIMIT :limit::bigint

-- name: next_timers
FROM {timers}
  WHERE name <> '' AND (due_at, name) > ((SELECT :after_due::timestamptz), (SELECT :after_name::text)) AND due_at <= (SELECT :due_by::timestamptz)
  ORDER BY due_at, name

-- name: stored_timer
-- The due time is returned in its binary format as a `bigint`, which is exact and which every client can read.
name, ('x' || encode(timestamptz_send(due_at), 'hex'))::bit(64)::bigint, body
