-- Statements that list deliveries and events, for `operate/listing.rs`.

-- name: list
-- A page of the deliveries whose ids are greater than `after`. A filter parameter that is null matches every row.
-- binds: after limit handler type key_number key pending processing completed dead
WITH held AS MATERIALIZED (SELECT unnest(in_flight) AS id, epoch FROM {sessions}),
l AS (
  SELECT d.id, d.event_id, d.handler, d.attempts, d.claims, d.lane, d.available_at, d.dead, d.updated_at AS ended, d.last_error, h.epoch, false AS completed,
    {>parked_columns}
  FROM {deliveries} d LEFT JOIN held h ON h.id = d.id
  WHERE d.id > :after AND (:handler::smallint IS NULL OR d.handler = :handler) AND (:key_number::bigint IS NULL OR d.key = :key_number OR d.key IS NULL)
    AND CASE WHEN d.dead THEN :dead::boolean WHEN h.id IS NOT NULL THEN :processing::boolean ELSE :pending::boolean END{#history}
  UNION ALL SELECT c.id, c.event_id, c.handler, c.attempts, 0, 0::smallint, c.available_at, false, c.completed_at, NULL, NULL, true, false
  FROM {completed} c WHERE c.id > :after AND (:handler::smallint IS NULL OR c.handler = :handler) AND :completed::boolean{/history}
)
SELECT l.*, n.name, coalesce(e.created_at, l.available_at) AS created_at, coalesce(e.type, 'deleted') AS type, e.key FROM l LEFT JOIN {events} e ON e.id = l.event_id JOIN {handlers} n ON n.id = l.handler
WHERE (:type::text IS NULL OR e.type = :type) AND (:key::text IS NULL OR e.key = :key) AND (:completed::boolean OR NOT l.completed)
ORDER BY l.id LIMIT :limit

-- name: list_dead
-- Like `list`, but only for dead letters, so that it can use their partial index.
-- binds: after limit handler type key_number key
SELECT d.id, d.event_id, d.handler, d.attempts, d.claims, d.lane, d.available_at, d.dead, d.updated_at AS ended, d.last_error,
  NULL::bigint AS epoch, false AS completed, {>parked_columns}, n.name,
  coalesce(e.created_at, d.available_at) AS created_at, coalesce(e.type, 'deleted') AS type, e.key
FROM {deliveries} d LEFT JOIN {events} e ON e.id = d.event_id JOIN {handlers} n ON n.id = d.handler
WHERE d.dead AND d.id > :after AND (:handler::smallint IS NULL OR d.handler = :handler) AND (:key_number::bigint IS NULL OR d.key = :key_number OR d.key IS NULL)
  AND (:type::text IS NULL OR e.type = :type) AND (:key::text IS NULL OR e.key = :key)
ORDER BY d.id LIMIT :limit

-- name: events_listed
-- binds: after limit type largest_body
SELECT e.id, e.created_at, e.occurred_at, e.type, e.source, e.key, e.correlation_id, e.causation_id, {>body}
FROM {events} e WHERE e.id > :after AND (:type::text IS NULL OR e.type = :type) ORDER BY e.id LIMIT :limit
