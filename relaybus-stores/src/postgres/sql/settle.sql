-- Statements that complete, retry, release or dead-letter deliveries, look them up, and adjust them after a clock jump.

-- name: settle
-- Retries, releases or dead-letters deliveries, and updates the session's in-flight list in the same statement. A delivery
-- with a value in `keys` joins that key.
-- binds: owner turn running now at ids claims added_attempts dead may_park due errors error_ids failures keys lanes parking
WITH me AS MATERIALIZED (
  UPDATE {sessions} SET turn = :turn, in_flight = :running::bigint[] WHERE owner = :owner AND turn < :turn RETURNING 1
), s AS MATERIALIZED (
  SELECT *, CASE WHEN key IS NOT NULL THEN nextval({numbers_literal}) END AS sequence
  FROM unnest(:at::tid[], :ids::bigint[], :claims::int[], :added_attempts::int[], :dead::boolean[], :may_park::boolean[], :due::timestamptz[],
    :errors::text[], :error_ids::int[], :failures::text[], :keys::bigint[], :lanes::smallint[])
    AS t(at, id, claims, added_attempts, dead, may_park, due, error, error_id, failure, key, lane)
), u AS (
  UPDATE {deliveries} t SET claims = t.claims + (s.key IS NULL)::int, attempts = t.attempts + s.added_attempts, dead = s.dead,
    key = coalesce(s.key, t.key), sequence = coalesce(s.sequence, t.sequence), lane = coalesce(s.lane, t.lane),{#queues}
    queue = CASE WHEN s.key IS NULL THEN t.queue ELSE '1' END, tenant = CASE WHEN s.key IS NULL THEN t.tenant END,{/queues}
    available_at = coalesce(s.due, least(t.available_at, :now::timestamptz)), last_error = coalesce(s.error::json, t.last_error),
    updated_at = CASE WHEN s.due IS NULL AND s.error IS NULL AND t.available_at <= :now::timestamptz THEN t.updated_at ELSE :now::timestamptz END,
    error_id = s.error_id, failures = CASE WHEN s.failure IS NULL THEN t.failures
      WHEN cardinality(t.failures) >= {failures_kept} THEN t.failures[1:1] || t.failures[3:] || s.failure ELSE t.failures || s.failure END{>parks}
  FROM s WHERE EXISTS (SELECT 1 FROM me) AND t.ctid = s.at AND t.id + 0 = s.id AND t.claims = s.claims AND NOT t.dead
    AND (s.key IS NULL OR t.key IS NULL)
  RETURNING t.id
)
SELECT EXISTS (SELECT 1 FROM me) AS alive, (SELECT array_agg(id) FROM u) AS applied

-- name: by_key
-- The planner can use one of the two partial due-order indexes only if the statement says whether the key is null.
d.key IS {#keyed}NOT {/keyed}NULL

-- name: complete
-- Deletes one completed delivery, found through the index by due time, and copies it to the history table if that is
-- enabled. A purge counts the retention period from the event's last completion, and assumes that this was soon after
-- the event was stored (see `retention/purge.rs`). The statement therefore records the completion time only for an
-- older event: one that was stored before `late_before`.
WITH done AS (
  DELETE FROM {deliveries} d
  WHERE d.handler = :handler AND d.available_at = :due_at::timestamptz AND d.id = :id AND d.claims = :claims AND NOT d.dead
    AND {>by_key}{#in_transaction}
    AND current_setting('relaybus.transaction', true) = 'open'{/in_transaction}
  RETURNING d.id, d.event_id, d.handler, d.attempts, d.available_at
), late AS (
  INSERT INTO {completions} AS c (event_id, completed_at)
  SELECT x.event_id, :now::timestamptz FROM done x JOIN {events} e ON e.id = x.event_id
  WHERE e.created_at < :late_before::timestamptz
  ON CONFLICT (event_id) DO UPDATE SET completed_at = greatest(c.completed_at, EXCLUDED.completed_at)
){>insert_history}

-- name: complete_by_index
-- Completes a delivery on the session's own connection. Returns its id if the row was deleted.
-- binds: late_before now handler due_at id claims
{>complete}
SELECT id FROM done

-- name: complete_in
-- Completes a delivery in its handler's transaction. Returns 1 if this is still the transaction that the store began,
-- and the delivery's id if the row was deleted.
--
-- It also sets a TCP timeout of 15 seconds, so that the delivery's row does not stay locked for TCP's default of a
-- quarter of an hour if the worker's machine goes down. The server then closes the connection if the data that it sent
-- stays unacknowledged that long. A slow worker cannot cause that, because only this small response is left to send,
-- and a running machine acknowledges it even before the worker reads it. The timeout is set only on Linux, because
-- servers on other systems would log that they do not support it.
-- binds: late_before now handler due_at id claims
{>complete}
SELECT (current_setting('relaybus.transaction', true) IS NOT DISTINCT FROM 'open')::int::bigint, (SELECT id FROM done),
  CASE WHEN version() LIKE '%linux%' THEN set_config('tcp_user_timeout', '15000', true) END

-- name: lock_delivery
-- Returns a delivery's fencing counter and ctid, after waiting for any transaction that may be completing it. If that
-- transaction was abandoned, the wait could be long and would occupy one of the store's few connections. So the
-- statement sets a short lock timeout. The caller retries after a timeout.
-- binds: handler due_at id
SELECT claims, ctid AS tid FROM {deliveries} d
WHERE d.handler = :handler AND d.available_at = :due_at AND d.id = :id AND NOT d.dead AND {>by_key}
  AND (SELECT set_config('lock_timeout', '500ms', true)) IS NOT NULL
FOR UPDATE

-- name: locate
-- Finds deliveries by id, whatever their due time, including dead letters. It may scan the handlers' whole backlog.
-- binds: ids handlers
SELECT d.id, d.claims, d.dead FROM {deliveries} d WHERE NOT d.dead AND d.key IS NULL AND d.handler = ANY(:handlers::smallint[]) AND d.id = ANY(:ids::bigint[])
UNION ALL SELECT d.id, d.claims, d.dead FROM {deliveries} d WHERE NOT d.dead AND d.key IS NOT NULL AND d.handler = ANY(:handlers::smallint[]) AND d.id = ANY(:ids::bigint[])
UNION ALL SELECT d.id, d.claims, d.dead FROM {deliveries} d WHERE d.dead AND d.id = ANY(:ids::bigint[])

-- name: dead_lettered
dead = true, claims = t.claims + 1, updated_at = :now::timestamptz, last_error = :error::json,
  error_id = (:error_ids::int[])[array_position(:handlers::smallint[], t.handler)]{>parks}

-- name: parked_keys
{#parks}RETURNING t.handler, t.key, t.sequence, t.parked{/parks}

-- name: dead_letter_unreadable
-- Dead-letters claimed deliveries whose events cannot be decoded.
-- binds: handlers error_ids now error at ids parking
UPDATE {deliveries} t SET {>dead_lettered}
WHERE t.ctid = ANY(:at::tid[]) AND t.id + 0 = ANY(:ids::bigint[]) AND NOT t.dead {>parked_keys}

-- name: dead_letter_orphaned
-- Dead-letters the deliveries in the session's in-flight list whose events no longer exist.
-- binds: handlers error_ids now error owner parking
WITH mine AS MATERIALIZED (SELECT unnest(in_flight) AS id FROM {sessions} WHERE owner = :owner),
a AS MATERIALIZED (
  SELECT d.ctid AS tid FROM {deliveries} d
  WHERE d.handler = ANY(:handlers::smallint[]) AND NOT d.dead AND d.key IS NULL AND d.available_at <= :now::timestamptz
    AND d.id IN (SELECT id FROM mine) AND NOT EXISTS (SELECT 1 FROM {events} e WHERE e.id = d.event_id)
  FOR UPDATE SKIP LOCKED
), b AS MATERIALIZED (
  SELECT d.ctid AS tid FROM {deliveries} d
  WHERE d.handler = ANY(:handlers::smallint[]) AND NOT d.dead AND d.key IS NOT NULL AND d.available_at <= :now::timestamptz
    AND d.id IN (SELECT id FROM mine) AND NOT EXISTS (SELECT 1 FROM {events} e WHERE e.id = d.event_id)
  FOR UPDATE SKIP LOCKED
)
UPDATE {deliveries} t SET {>dead_lettered}
FROM (SELECT tid FROM a UNION ALL SELECT tid FROM b) x WHERE t.ctid = x.tid AND NOT t.dead {>parked_keys}

-- name: bring_forward
-- Makes deliveries due immediately that a backward clock jump has moved into the future.
-- binds: owner turn handlers masks now in_hand retries latest rows was_due
WITH me AS MATERIALIZED (
  SELECT 1 FROM {sessions} WHERE owner = :owner AND turn < :turn FOR UPDATE
), late AS MATERIALIZED (
  SELECT x.tid FROM unnest(:handlers::smallint[], :masks::bytea[]) AS h(hid, mask) CROSS JOIN LATERAL (
    SELECT d.ctid AS tid FROM {deliveries} d WHERE d.handler = h.hid AND NOT d.dead AND d.key IS NULL
      AND {>is_to_be_brought_forward}) x
  UNION ALL
  SELECT x.tid FROM unnest(:handlers::smallint[], :masks::bytea[]) AS h(hid, mask) CROSS JOIN LATERAL (
    SELECT d.ctid AS tid FROM {deliveries} d WHERE d.handler = h.hid AND NOT d.dead AND d.key IS NOT NULL
      AND {>is_to_be_brought_forward}) x
), u AS (
  UPDATE {deliveries} t SET available_at = :now::timestamptz, updated_at = :now::timestamptz FROM late
  WHERE EXISTS (SELECT 1 FROM me) AND t.ctid = late.tid AND NOT t.dead AND t.available_at > :now::timestamptz RETURNING 1
)
SELECT count(*) AS moved FROM u

-- name: is_to_be_brought_forward
-- Selects the deliveries whose due time is in the future only because the clock jumped back: those that were already
-- due at `was_due`, the time of the previous dispatch cycle, those of events without a delay and, if `retries` is set,
-- scheduled retries.
d.available_at > :now::timestamptz AND d.available_at <= :latest::timestamptz
      AND get_bit(h.mask, d.lane) <> 0 AND d.id <> ALL(:in_hand::bigint[])
      AND (d.available_at <= :was_due::timestamptz OR (:retries::boolean AND d.claims > 0)
        OR d.available_at <= (SELECT e.created_at FROM {events} e WHERE e.id = d.event_id))
    ORDER BY d.available_at LIMIT :rows::int

-- name: newest
SELECT max(created_at) AS newest FROM {events} WHERE created_at > :now
