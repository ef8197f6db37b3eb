-- The statements of admin actions. They run with sorts, hash joins and merge joins disabled, so each ORDER BY selects
-- an index (see `queries.sql`). A statement that applies a change returns one row for each affected row, and the caller
-- counts them.

-- name: open_record
-- Creates the action's audit log row if it is missing. It checks first, because a conflicting insert would use up an
-- identity value and leave a gap in the action numbers.
INSERT INTO {actions} (plan) SELECT :plan::text WHERE NOT EXISTS (SELECT 1 FROM {actions} WHERE plan = :plan) ON CONFLICT (plan) DO NOTHING

-- name: lock_record
SELECT number, body, steps, hits, finished FROM {actions} WHERE plan = :plan FOR UPDATE

-- name: write_record
-- If `handler` is not null, the step concerns only that handler, or none if it is empty. The statement counts such steps in `meta`,
-- so that the workers of other handlers can ignore them (see `survey`).
-- binds: plan body hits finished handler
WITH counted AS (
  INSERT INTO {meta} AS m (name, value) SELECT 'steps of ' || coalesce({>handler_number}, 0), 1 WHERE :handler::text IS NOT NULL
  ON CONFLICT (name) DO UPDATE SET value = m.value + 1
)
UPDATE {actions} SET body = :body, steps = steps + 1, hits = hits + :hits, finished = :finished WHERE plan = :plan
RETURNING number, body, steps, hits, finished

-- name: unchanged_dead
-- Finds the given dead letters whose fencing counter `claims` is unchanged since the operator read them. The UPDATE or
-- DELETE that follows must compare `claims` again: after waiting for a row lock, the server rechecks only that
-- statement's own conditions, not those of this CTE.
WITH found AS MATERIALIZED (
  SELECT d.*, w.place FROM unnest(:ids::bigint[], :claims::int[]) WITH ORDINALITY AS w(id, claims, place)
  CROSS JOIN LATERAL (SELECT x.ctid AS tid, x.claims FROM {deliveries} x WHERE x.dead AND x.id BETWEEN w.id AND w.id ORDER BY x.id LIMIT 1) d
  WHERE d.claims = w.claims
)

-- name: requeue_dead
{>unchanged_dead}
UPDATE {deliveries} t SET dead = false, attempts = 0, claims = t.claims + 1, error_id = NULL, announced = NULL,
  available_at = (:due::timestamptz[])[f.place]{>unparks}
FROM found f WHERE t.ctid = f.tid AND t.claims = f.claims RETURNING 1

-- name: discard_dead
{>unchanged_dead}, gone AS (
  DELETE FROM {deliveries} t USING found f WHERE t.ctid = f.tid AND t.claims = f.claims RETURNING t.event_id, t.handler, t.claims
){>record_removals}

-- name: record_removals
-- Ends a statement whose CTE `gone` deletes unhandled deliveries, and records their handlers with the events. The event of
-- a rerun stays handled: see `RERUN_CLAIMS`.
, recorded AS (
  UPDATE {events} e SET removed = e.removed || g.handlers, {>keep_own_xid}
  FROM (SELECT event_id, array_agg(handler) AS handlers FROM gone WHERE claims < (1 << 30) GROUP BY event_id) g WHERE e.id = g.event_id
) SELECT 1 FROM gone

-- name: backfill_error_ids
-- Stores the error fingerprints of dead letters that have none.
{>unchanged_dead}
UPDATE {deliveries} t SET error_id = (:error_ids::int[])[f.place] FROM found f
WHERE t.ctid = f.tid AND t.claims = f.claims AND t.error_id IS NULL RETURNING 1

-- name: missing_error_ids
-- Finds dead letters without an error fingerprint.
SELECT h.name, x.* FROM {handlers} h CROSS JOIN LATERAL (
  SELECT d.id, d.claims, coalesce(d.last_error::text, '') AS error FROM {deliveries} d
  WHERE d.handler = h.id AND d.dead > false AND coalesce(d.error_id, 0) = 0 ORDER BY d.updated_at, d.id LIMIT :limit) x
LIMIT :limit

-- name: pending_by_index
SELECT d.ctid FROM {deliveries} d
WHERE d.handler = {>handler_number} AND d.available_at = :due_at AND d.id BETWEEN :id AND :id AND NOT d.dead AND {>is_not_held}

-- name: unchanged_pending
-- Matches the given pending delivery, if it is not claimed and its `claims` counter is unchanged since the operator
-- read it.
t.ctid = (({>pending_by_index} AND d.key IS NULL ORDER BY d.id) UNION ALL ({>pending_by_index} AND d.key IS NOT NULL ORDER BY d.id) LIMIT 1)
  AND t.claims = :claims

-- name: run_now
-- binds: handler due_at id claims now
UPDATE {deliveries} t SET available_at = :now, updated_at = :now, claims = t.claims + 1
WHERE {>unchanged_pending} AND t.available_at > :now RETURNING 1

-- name: give_up
-- binds: handler due_at id claims now error error_id parks
UPDATE {deliveries} t SET dead = true, updated_at = :now, claims = t.claims + 1, last_error = :error::json, error_id = :error_id,
  parked = nullif(:parks::boolean, false)
WHERE {>unchanged_pending} RETURNING 1

-- name: pause
INSERT INTO {pauses} (handler, key, name, since, actor, reason) VALUES ({>handler_number}, :key, :name, :since, :actor, :reason)
ON CONFLICT (handler, tenant, key) DO NOTHING RETURNING 1

-- name: resume
DELETE FROM {pauses} WHERE handler = {>handler_number} AND tenant = 0 AND key = :key AND name IS NOT DISTINCT FROM :name::text
  AND actor = coalesce(:actor::text, actor) RETURNING 1

-- name: lock_session
SELECT owner, no, in_flight, scan_to FROM {sessions} WHERE owner = :owner OR starts_with(owner, :owner || ' (row ') FOR UPDATE

-- name: lock_lanes
SELECT 1 FROM {handlers} WHERE id = :from::smallint FOR SHARE

-- name: sessions_of_handler
SELECT 1 FROM {sessions} WHERE :from::smallint = ANY(handlers) LIMIT 1

-- name: lock_for_hand_over
-- Locks the next batch of deliveries to reassign to another handler. It waits for locked rows instead of skipping them,
-- because a skipped row may be the first delivery of its key. The other handler would then get the key's later
-- deliveries first, and could run them out of order.
-- binds: from limit
WITH letters AS (
  SELECT d.ctid AS tid, d.event_id FROM {deliveries} d
  WHERE d.handler = :from::smallint AND d.dead > false ORDER BY coalesce(d.sequence, d.id) FOR UPDATE
), keyed AS (
  SELECT d.ctid AS tid, d.event_id FROM {deliveries} d
  WHERE d.handler = :from AND NOT d.dead AND d.key IS NOT NULL ORDER BY d.key, d.sequence FOR UPDATE
), unkeyed AS (
  SELECT d.ctid AS tid, d.event_id FROM {deliveries} d
  WHERE d.handler = :from AND NOT d.dead AND d.key IS NULL ORDER BY d.available_at, d.id FOR UPDATE
)
SELECT * FROM letters UNION ALL SELECT * FROM keyed UNION ALL SELECT * FROM unkeyed LIMIT :limit

-- name: hand_over
-- Reassigns the given deliveries from the handler `from` to the handler `to`, and updates their events' handler lists.
-- If an event already lists `to`, its delivery is deleted instead. The caller has locked the deliveries and their
-- events.
-- binds: at events from to
WITH had AS MATERIALIZED (
  SELECT id FROM {events} WHERE id = ANY(:events::bytea[]) AND :to::smallint = ANY(handlers)
), remembered AS (
  UPDATE {events} e SET handlers = array_remove(array_remove(handlers, :from::smallint), :to) || :to,
    handed_over = array_append(handed_over, :from), {>keep_own_xid}
  WHERE id = ANY(:events)
), twice AS (
  DELETE FROM {deliveries} WHERE ctid = ANY(:at::tid[]) AND event_id = ANY(ARRAY(SELECT id FROM had))
)
UPDATE {deliveries} SET handler = :to, claims = claims + 1 WHERE ctid = ANY(:at) AND event_id <> ALL(ARRAY(SELECT id FROM had))
