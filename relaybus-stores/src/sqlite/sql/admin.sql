-- Paged lists of deliveries and events, used by `operate/listing.rs`.

-- name: events
-- A page of events in the order of their ids.
-- binds: after limit type largest_body
SELECT e.id, e.created_at, e.occurred_at, e.type, e.source, e.key, e.correlation, e.causation, {>body}
FROM {events} e WHERE e.id > :after AND (:type IS NULL OR e.type = :type) ORDER BY e.id LIMIT :limit + 0;

-- name: list
-- A page of deliveries in event order, either of one status or (with the optional section `all`) of every status.
-- Pending and processing deliveries are in `ready`, except followers, which are in `waiting`.
-- binds: after_seq after_handler limit handler key type
SELECT l.*, {>event_of_delivery}, coalesce(e.key, l.key), l.status = 3 AND {>is_parked} FROM (
  {#pending}SELECT d.seq, d.handler, d.key, d.attempts, d.due_at, NULL AS ended_at, 0 AS status, d.claims, NULL AS session, d.last_error
  FROM {ready} d WHERE d.session IS NULL AND {>is_no_marker} {>filter}
  UNION ALL SELECT d.seq, d.handler, d.key, d.attempts, d.due_at, NULL, 0, d.claims, NULL, d.last_error
  FROM {waiting} d WHERE {>is_no_marker} {>filter}{/pending}
  {#all}UNION ALL{/all}
  {#processing}SELECT d.seq, d.handler, d.key, d.attempts, d.due_at, NULL AS ended_at, 1 AS status, d.claims, d.session, d.last_error
  FROM {ready} d WHERE d.session IS NOT NULL {>filter}{/processing}
  {#all}UNION ALL{/all}
  {#completed}SELECT d.seq, d.handler, d.key, d.attempts, d.due_at, d.completed_at AS ended_at, 2 AS status, d.claims, NULL AS session, d.last_error
  FROM {completed_deliveries} d WHERE true {>filter}{/completed}
  {#all}UNION ALL{/all}
  {#dead}SELECT d.seq, d.handler, d.key, d.attempts, d.due_at, d.died_at AS ended_at, 3 AS status, d.claims, NULL AS session, d.last_error
  FROM {dead} d WHERE true {>filter}{/dead}
  ORDER BY 1, 2 LIMIT :limit + 0) l
LEFT JOIN {events} e ON e.seq = l.seq ORDER BY l.seq, l.handler;

-- name: filter
AND (d.seq, d.handler) > (:after_seq, :after_handler){#by_handler} AND d.handler = :handler{/by_handler}{#by_key}
  AND (d.key = :key OR d.key IS NULL AND EXISTS (SELECT 1 FROM {events} t WHERE t.seq = d.seq AND t.key = :key)){/by_key}{#by_type}
  AND EXISTS (SELECT 1 FROM {events} t WHERE t.seq = d.seq AND t.type = :type){/by_type}
