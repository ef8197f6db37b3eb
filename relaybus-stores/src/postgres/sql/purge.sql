-- Deleting what is past its retention, and what is told of the tables.

-- name: purge_candidates
-- binds: before slack limit
SELECT e.id FROM {events} e LEFT JOIN {completions} c ON c.event_id = e.id
WHERE e.created_at < :before AND coalesce(c.completed_at, e.created_at + make_interval(secs => :slack::float8)) < :before
  AND NOT EXISTS (SELECT 1 FROM {deliveries} d WHERE d.event_id = e.id)
LIMIT :limit FOR UPDATE OF e SKIP LOCKED

-- name: purge_delete
-- Deletes those that still are past their time: every condition again, in a snapshot after the locks.
-- binds: ids before slack
WITH x AS MATERIALIZED (
  SELECT e.id FROM {events} e LEFT JOIN {completions} c ON c.event_id = e.id
  WHERE e.id = ANY(:ids::bytea[]) AND e.created_at < :before
    AND coalesce(c.completed_at, e.created_at + make_interval(secs => :slack::float8)) < :before
    AND e.id NOT IN (SELECT d.event_id FROM {deliveries} d WHERE d.event_id = ANY(:ids::bytea[]))
), e AS (DELETE FROM {events} WHERE id IN (SELECT id FROM x) RETURNING 1),
c AS (DELETE FROM {completions} WHERE event_id IN (SELECT id FROM x)){#history},
r AS (DELETE FROM {completed} WHERE event_id IN (SELECT id FROM x) RETURNING 1){/history}
SELECT (SELECT count(*) FROM e) AS events, {#history}(SELECT count(*) FROM r){/history}{^history}0::bigint{/history} AS records

-- name: purge_dead
-- binds: before limit
DELETE FROM {deliveries} t USING (
  SELECT ctid AS tid FROM {deliveries} d WHERE d.dead AND d.updated_at < :before{#revised} AND d.parked IS NOT TRUE{/revised}
  ORDER BY d.updated_at, d.id LIMIT :limit FOR UPDATE SKIP LOCKED
) x
WHERE t.ctid = x.tid AND t.dead RETURNING 1

-- name: lock_unerased
SELECT id FROM {events} WHERE id = ANY(:ids::bytea[]) AND NOT {>is_erased} ORDER BY id FOR UPDATE SKIP LOCKED

-- name: erase
-- Runs after `lock_unerased`, in a snapshot that has every delivery which was added before the locks were taken.
-- binds: ids payload headers keeps_dead
UPDATE {events} e SET payload = :payload::text::json, headers = :headers::text::json WHERE e.id = ANY(:ids::bytea[])
  AND e.id NOT IN (
    SELECT d.event_id FROM {deliveries} d
    WHERE d.event_id = ANY(:ids::bytea[]) AND (:keeps_dead::boolean OR NOT d.dead{#revised} OR d.parked{/revised}))

-- name: unerased_events
-- binds: after headers limit
SELECT id, {>is_erased} FROM {events} WHERE id > :after::bytea ORDER BY id LIMIT :limit::bigint

-- name: is_erased
coalesce(headers::text = :headers::text, false)

-- name: purge_keys
DELETE FROM {busy_keys} t USING (SELECT ctid AS tid FROM {busy_keys} LIMIT :limit FOR UPDATE SKIP LOCKED) x
WHERE t.ctid = x.tid RETURNING 1

-- name: known_handlers
SELECT id, name FROM {handlers}

-- name: add_handler_names
INSERT INTO {handlers} (id, name, owners) SELECT n.id, n.name, decode(repeat('00', 256), 'hex')
FROM unnest(:ids::smallint[], :names::text[]) AS n(id, name) ON CONFLICT (name) DO NOTHING

-- name: table_there
-- And whether the database holds every text.
SELECT to_regclass(:table) IS NOT NULL, getdatabaseencoding()::text

-- name: functions
-- Whether this role may call the function that completes deliveries. Whether it may call the procedure for one delivery, which needs the
-- primary key, or null if that procedure is missing. Whether one of them uses the tables of another schema, as it does after its schema
-- was renamed or copied.
SELECT coalesce(has_function_privilege(to_regproc('{complete}'), 'EXECUTE'), false),
  (SELECT has_function_privilege(oid, 'EXECUTE') AND EXISTS (SELECT FROM pg_index WHERE indrelid = to_regclass('{deliveries}') AND indisprimary)
    FROM pg_proc WHERE oid = to_regproc('{complete_one}')),
  EXISTS (SELECT 1 FROM pg_proc WHERE oid IN (to_regproc('{complete}'), to_regproc('{complete_one}'), to_regproc('{publish}'))
    AND strpos(prosrc, '{deliveries}') = 0)

-- name: settings
SELECT name, value FROM {meta}

-- name: clock
SELECT clock_timestamp()
