-- Statements that read what has become of deliveries, and that let handled ones run again (see `operate/again.rs`).

-- name: delivery_facts
-- Returns one row for each sought delivery, in order. It uses the lookups that `operate/locate.rs` describes. `keys` and
-- `key_numbers` are the events' probable keys and their hashes. If an event has another key, the statement scans the handler's
-- keyed deliveries instead.
-- binds: events handlers keys key_numbers
WITH sought AS MATERIALIZED (
  SELECT w.id, w.number, w.place, (SELECT h.id FROM {handlers} h WHERE h.name = w.name COLLATE "C") AS handler,
    e.key = w.key AS has_key, e.created_at, e.sequence, e.handlers, e.removed, e.handed_over
  FROM unnest(:events::bytea[], :handlers::text[], :keys::text[], :key_numbers::bigint[]) WITH ORDINALITY AS w(id, name, key, number, place)
  LEFT JOIN LATERAL (
    SELECT f.key, f.created_at, f.sequence, f.handlers, f.removed, f.handed_over FROM {events} f WHERE f.id = w.id OFFSET 0) e ON true
), unkeyed AS MATERIALIZED (
  -- unkeyed: several events can share their time, so their deliveries are read once for all of them. With `=`, the order would
  -- be that of the primary key, which the planner scans if it believes the table to be empty.
  SELECT x.* FROM (SELECT DISTINCT handler, created_at FROM sought WHERE sequence IS NULL) s CROSS JOIN LATERAL (
    SELECT d.event_id, d.handler FROM {deliveries} d
    WHERE d.handler = s.handler AND NOT d.dead AND d.key IS NULL AND d.available_at BETWEEN s.created_at AND s.created_at
    ORDER BY d.available_at, d.id OFFSET 0) x
)
SELECT coalesce(
    (SELECT d.dead FROM {deliveries} d WHERE d.event_id = s.id AND d.updated_at IS NOT NULL AND d.handler + 0 = s.handler LIMIT 1),
    CASE WHEN s.sequence IS NULL THEN CASE WHEN (s.id, s.handler) IN (SELECT event_id, handler FROM unkeyed) THEN false END
      WHEN s.has_key THEN (SELECT false FROM {deliveries} d
        WHERE d.handler = s.handler AND NOT d.dead AND d.key = s.number AND d.sequence BETWEEN s.sequence AND s.sequence ORDER BY d.sequence LIMIT 1)
      ELSE (SELECT false FROM {deliveries} d WHERE d.handler = s.handler AND NOT d.dead AND d.key IS NOT NULL AND d.event_id = s.id LIMIT 1) END),
  (s.handler = ANY(s.handlers)) IS TRUE, (s.handler = ANY(s.removed)) IS TRUE, (s.handler = ANY(s.handed_over)) IS TRUE
FROM sought s ORDER BY s.place
