-- What operators ask.

-- name: list
-- A page of deliveries behind a number. What is null does not matter.
-- binds: after limit handler type key_number key pending processing completed dead
WITH held AS MATERIALIZED (SELECT unnest(in_flight) AS id, epoch FROM {sessions}),
l AS (
  SELECT d.id, d.event_id, d.handler, d.attempts, d.claims, d.lane, d.available_at, d.dead, d.updated_at AS ended, d.last_error, h.epoch, false AS completed
  FROM {deliveries} d LEFT JOIN held h ON h.id = d.id
  WHERE d.id > :after AND (:handler::smallint IS NULL OR d.handler = :handler) AND (:key_number::bigint IS NULL OR d.key = :key_number OR d.key IS NULL)
    AND CASE WHEN d.dead THEN :dead::boolean WHEN h.id IS NOT NULL THEN :processing::boolean ELSE :pending::boolean END{#history}
  UNION ALL SELECT c.id, c.event_id, c.handler, c.attempts, 0, 0::smallint, c.available_at, false, c.completed_at, NULL, NULL, true
  FROM {completed} c WHERE c.id > :after AND (:handler::smallint IS NULL OR c.handler = :handler) AND :completed::boolean{/history}
)
SELECT l.*, n.name, coalesce(e.created_at, l.available_at) AS created_at, coalesce(e.type, 'deleted') AS type, e.key FROM l LEFT JOIN {events} e ON e.id = l.event_id JOIN {handlers} n ON n.id = l.handler
WHERE (:type::text IS NULL OR e.type = :type) AND (:key::text IS NULL OR e.key = :key) AND (:completed::boolean OR NOT l.completed)
ORDER BY l.id LIMIT :limit

-- name: list_dead
-- A page of the dead, by their own index.
-- binds: after limit handler type key_number key
SELECT d.id, d.event_id, d.handler, d.attempts, d.claims, d.lane, d.available_at, d.dead, d.updated_at AS ended, d.last_error,
  NULL::bigint AS epoch, false AS completed, n.name,
  coalesce(e.created_at, d.available_at) AS created_at, coalesce(e.type, 'deleted') AS type, e.key
FROM {deliveries} d LEFT JOIN {events} e ON e.id = d.event_id JOIN {handlers} n ON n.id = d.handler
WHERE d.dead AND d.id > :after AND (:handler::smallint IS NULL OR d.handler = :handler) AND (:key_number::bigint IS NULL OR d.key = :key_number OR d.key IS NULL)
  AND (:type::text IS NULL OR e.type = :type) AND (:key::text IS NULL OR e.key = :key)
ORDER BY d.id LIMIT :limit

-- name: events_listed
-- binds: after limit type
SELECT e.id, e.created_at, e.occurred_at, e.type, e.source, e.key, e.correlation_id, e.causation_id, e.headers, e.payload
FROM {events} e WHERE e.id > :after AND (:type::text IS NULL OR e.type = :type) ORDER BY e.id LIMIT :limit

-- name: requeue
-- binds: events handlers now
WITH w AS MATERIALIZED (
  SELECT * FROM unnest(:events::bytea[], :handlers::smallint[]) WITH ORDINALITY AS t(event_id, handler, ord)
), d AS MATERIALIZED (
  -- In one order for all. The cast keeps the planner from the indexes of all dead letters.
  SELECT x.tid FROM (SELECT * FROM w ORDER BY event_id, handler) o CROSS JOIN LATERAL (
    SELECT d.ctid AS tid FROM {deliveries} d
    WHERE d.event_id = o.event_id AND d.updated_at IS NOT NULL AND d.handler = o.handler AND d.dead::int = 1 FOR UPDATE) x
), u AS (
  UPDATE {deliveries} t SET dead = false, attempts = 0, claims = t.claims + 1,
    available_at = least(:now::timestamptz, clock_timestamp()), error_id = NULL
  WHERE t.ctid = ANY(ARRAY(SELECT tid FROM d)) RETURNING t.event_id, t.handler
)
SELECT w.ord FROM w JOIN u ON u.event_id = w.event_id AND u.handler = w.handler

-- name: statistics
WITH held AS MATERIALIZED (SELECT unnest(in_flight) AS id FROM {sessions})
SELECT count(*) FILTER (WHERE NOT d.dead AND h.id IS NULL) AS pending,
  count(*) FILTER (WHERE NOT d.dead AND h.id IS NOT NULL) AS processing, count(*) FILTER (WHERE d.dead) AS dead,
  min(d.available_at) FILTER (WHERE NOT d.dead AND h.id IS NULL) AS oldest,
  {#history}(SELECT count(*) FROM {completed}){/history}{^history}0::bigint{/history} AS completed
FROM {deliveries} d LEFT JOIN held h ON h.id = d.id

-- name: backlog
SELECT n.name, d.unfinished
FROM (SELECT handler, count(*) AS unfinished FROM {deliveries} WHERE NOT dead GROUP BY handler) d
JOIN {handlers} n ON n.id = d.handler ORDER BY n.name
