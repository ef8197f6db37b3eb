-- What operators ask.

-- name: statistics
-- Reads all of `ready` and `waiting`.
SELECT coalesce(sum(session IS NULL), 0), coalesce(sum(session IS NOT NULL), 0),
  min(CASE WHEN session IS NULL AND due_at <= :now THEN due_at END) FROM {ready};
SELECT count(*), min(CASE WHEN due_at <= :now THEN due_at END) FROM {waiting};
SELECT count(*) FROM {dead};
SELECT count(*) FROM {completed_deliveries};

-- name: backlog
-- Reads as `statistics` does.
SELECT handler, sum(unfinished) FROM (
  SELECT handler, count(*) AS unfinished FROM {ready} GROUP BY handler
  UNION ALL SELECT handler, count(*) AS unfinished FROM {waiting} GROUP BY handler)
GROUP BY handler ORDER BY handler;

-- name: requeue
-- The first statement tells what there is.
-- binds: id handler now
SELECT e.seq, CASE WHEN e.unordered IS NULL THEN e.key END, EXISTS (SELECT 1 FROM {dead} d WHERE d.seq = e.seq AND d.handler = :handler)
FROM {events} e WHERE e.id = :id;
INSERT INTO {place} (handler, due_at, seq, claims, attempts, key, last_error, failures)
SELECT d.handler, :now, d.seq, d.claims, 0, d.key, d.last_error, d.failures
FROM {events} e CROSS JOIN {dead} d ON d.seq = e.seq AND d.handler = :handler WHERE e.id = :id;
DELETE FROM {dead} WHERE seq = (SELECT seq FROM {events} WHERE id = :id) AND handler = :handler;
{>handed_back}

-- name: unfinished
-- Whether a delivery that is not dead is there.
SELECT 1 FROM {waiting} WHERE handler = :handler AND key = :key AND seq = :seq
UNION ALL SELECT 1 FROM {ready} WHERE handler = :handler AND key = :key AND seq = :seq;

-- name: unfinished_unkeyed
-- Reads the rows of its handler.
SELECT 1 FROM {ready} WHERE handler = :handler AND seq = :seq;

-- name: events
-- A page of events in the order of their ids.
-- binds: after limit type
SELECT e.id, e.created_at, e.occurred_at, e.type, e.source, e.key, e.correlation, e.causation, e.headers, e.payload
FROM {events} e WHERE e.id > :after AND (:type IS NULL OR e.type = :type) ORDER BY e.id LIMIT :limit + 0;

-- name: list
-- A page of deliveries in the order of their events: of one status, or of `all`.
-- binds: after_seq after_handler limit handler key type
SELECT l.*, e.id, e.type, e.created_at, e.key FROM (
  {#pending}SELECT d.seq, d.handler, d.key, d.attempts, d.due_at, NULL AS ended_at, 0 AS status, d.claims, NULL AS session, d.last_error
  FROM {ready} d WHERE d.session IS NULL {>filter}
  UNION ALL SELECT d.seq, d.handler, d.key, d.attempts, d.due_at, NULL, 0, d.claims, NULL, d.last_error
  FROM {waiting} d WHERE true {>filter}{/pending}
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
CROSS JOIN {events} e ON e.seq = l.seq ORDER BY l.seq, l.handler;

-- name: filter
AND (d.seq, d.handler) > (:after_seq, :after_handler){#by_handler} AND d.handler = :handler{/by_handler}{#by_key}
  AND (d.key = :key OR d.key IS NULL AND EXISTS (SELECT 1 FROM {events} t WHERE t.seq = d.seq AND t.key = :key)){/by_key}{#by_type}
  AND EXISTS (SELECT 1 FROM {events} t WHERE t.seq = d.seq AND t.type = :type){/by_type}
