-- The tables and statements for priority and tenant queues and for rate limits. Only `scheduling(true)` creates the
-- tables.

-- name: scheduling_schema
-- `queued` assigns each head and each delivery without a key (the rows of `ready`) to a priority or tenant queue.
-- Triggers keep it current, also when an older release writes. The head of a key is always in the default queue (normal
-- priority, no tenant). `tenant` is set only in the high-priority queue, because the names of the other queues include
-- the tenant.

CREATE TABLE IF NOT EXISTS {queued} (
  handler TEXT NOT NULL, seq INTEGER NOT NULL, queue TEXT NOT NULL, tenant TEXT, due_at INTEGER NOT NULL,
  PRIMARY KEY (handler, seq)) STRICT, WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS {queued_due} ON {queued} (handler, queue, due_at, seq, tenant);
INSERT INTO {queued} (handler, seq, queue, tenant, due_at)
  SELECT handler, seq, {queue_of_headers}, {tenant_of_headers}, due_at FROM (
    SELECT r.handler, r.seq, r.due_at, (SELECT e.headers FROM {events} e WHERE e.seq = r.seq AND r.key IS NULL AND json_valid(e.headers)) AS headers
    FROM {ready} r)
  WHERE NOT EXISTS (SELECT 1 FROM sqlite_schema WHERE name = '{queued_add}') ON CONFLICT DO NOTHING;
CREATE TRIGGER IF NOT EXISTS {queued_add} AFTER INSERT ON {ready} BEGIN
  INSERT INTO {queued} (handler, seq, queue, tenant, due_at)
    SELECT NEW.handler, NEW.seq, {queue_of_headers}, {tenant_of_headers}, NEW.due_at FROM (
      SELECT (SELECT e.headers FROM {events} e WHERE e.seq = NEW.seq AND NEW.key IS NULL AND json_valid(e.headers)) AS headers)
    WHERE true ON CONFLICT DO UPDATE SET due_at = excluded.due_at;
END;
CREATE TRIGGER IF NOT EXISTS {queued_move} AFTER UPDATE OF due_at ON {ready} BEGIN
  UPDATE {queued} SET due_at = NEW.due_at WHERE handler = OLD.handler AND seq = OLD.seq;
END;
CREATE TRIGGER IF NOT EXISTS {queued_end} AFTER DELETE ON {ready} BEGIN
  DELETE FROM {queued} WHERE handler = OLD.handler AND seq = OLD.seq;
END;
CREATE TABLE IF NOT EXISTS {rate_limits} (
  handler TEXT NOT NULL, tenant TEXT NOT NULL, until INTEGER NOT NULL, PRIMARY KEY (handler, tenant)) STRICT;

-- name: queued_candidates
-- The due, unclaimed deliveries of the requested queues, one queue after another. `paused` and `skipped` are JSON lists
-- of the keys and the tenants to leave out.
{#reads " UNION ALL "}SELECT * FROM (SELECT r.handler, r.due_at, r.seq, r.claims, r.attempts, r.key
 FROM {queued} q INDEXED BY {queued_due} CROSS JOIN {ready} r ON (r.handler, r.due_at, r.seq) = (q.handler, q.due_at, q.seq)
 WHERE q.handler = :handler AND q.queue = :reads.queue AND q.due_at BETWEEN :reads.from AND :now AND r.session IS NULL
  AND (q.tenant IS NULL OR q.tenant NOT IN (SELECT value FROM json_each(:skipped)))
  AND (r.key IS NULL OR r.key NOT IN (SELECT value FROM json_each(:paused)))
 ORDER BY q.due_at, q.seq LIMIT :reads.limit + 0){/reads} LIMIT :limit + 0

-- name: oldest_queued
-- binds: handler limit now
SELECT q.queue, r.due_at FROM {ready} r CROSS JOIN {queued} q ON q.handler = r.handler AND q.seq = r.seq
WHERE r.handler = :handler AND r.due_at <= :now AND r.session IS NULL ORDER BY r.due_at, r.seq LIMIT :limit + 0;

-- name: first_of_queues
-- Lists a handler's queues whose names sort after `after`, each with its earliest due time. Costs two index lookups per
-- queue.
-- binds: handler limit after
WITH RECURSIVE names (queue, n) AS (
  SELECT :after, 0
  UNION ALL
  SELECT (SELECT min(q.queue) FROM {queued} q INDEXED BY {queued_due} WHERE q.handler = :handler AND q.queue > names.queue), n + 1
  FROM names WHERE queue IS NOT NULL AND n < :limit)
SELECT queue, (SELECT min(q.due_at) FROM {queued} q INDEXED BY {queued_due} WHERE q.handler = :handler AND q.queue = names.queue)
FROM names WHERE n > 0 AND queue IS NOT NULL;

-- name: has_rate_limits
SELECT 1 FROM sqlite_schema WHERE name = '{rate_limits}';

-- name: all_rate_limits
SELECT handler, tenant, until FROM {rate_limits};

-- name: add_rate_limit
-- binds: now handler tenant until
DELETE FROM {rate_limits} WHERE until < :now;
INSERT INTO {rate_limits} (handler, tenant, until) VALUES (:handler, :tenant, :until)
ON CONFLICT DO UPDATE SET until = max(until, excluded.until);

-- name: end_rate_limits
DELETE FROM {rate_limits} WHERE handler = :handler;
