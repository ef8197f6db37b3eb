-- Statements for scheduling queues and rate limits. They write `NOT dead` as `dead < true` to select the queue index,
-- the only partial index whose predicate has that spelling together with `key IS NULL`. The planner therefore uses that
-- index for these statements and for no others.
--
-- The queue index is built in the background, and until then a statement that needs it would scan the table once per
-- queue. So both searches (`oldest_queued` and `first_of_queues`) report in their third column whether the index is
-- valid. While it is not, claims use the variant `unindexed`, which reads in due order.

-- name: turn_queued
-- A dispatch cycle that claims from the queues of one handler. In a delivery's row, `rn` is the position of its queue
-- in `queues`. The rows keep the order of the queues because the lateral join is a nested loop.
-- binds: owner now turn running done_at done_ids done_claims expiry always late limit handler mask
-- binds: queues queue_rows queue_at queue_id skipped bytes row_at
{>completed}{>insert_history}, own AS MATERIALIZED (
  -- own: the deliveries that this session holds or is completing, which must not be claimed again.
  SELECT unnest(:running::bigint[] || :done_ids::bigint[]) AS id
), weighed AS MATERIALIZED (
  -- weighed: the claimable deliveries of each queue, each with the total size of the events before it.
  SELECT c.*, sum(c.size) OVER (ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS before FROM (
    SELECT h.rn, x.* FROM (
      SELECT q.*, :mask::bytea AS mask
      FROM unnest(:queues::text[], :queue_rows::int[], :queue_at::timestamptz[], :queue_id::bigint[]) WITH ORDINALITY AS q(queue, cap, cat, cid, rn)) h
    CROSS JOIN LATERAL (
      SELECT d.id, d.event_id, d.handler, d.lane, d.attempts, d.claims, d.available_at, d.size, d.ctid AS tid FROM {deliveries} d
      WHERE {^unindexed}{>is_queued} AND d.queue = h.queue AND (d.tenant IS NULL OR d.tenant <> ALL(:skipped::text[])){/unindexed}
        {#unindexed}d.handler = :handler::smallint AND NOT d.dead AND d.key IS NULL{/unindexed} AND {>due_after_cursor}) x
    LIMIT :limit::int) c
), picked AS MATERIALIZED (
  -- picked: the deliveries to claim. A delivery is taken if the events before it total less than `bytes`, so the last
  -- event may cross that limit. Events of at most 4096 bytes have no stored `size`, and do not count toward the total.
  SELECT * FROM weighed WHERE before IS NULL OR before < :bytes::bigint
), {>recorded}
SELECT ARRAY(SELECT id FROM done) AS done, {>outcome}, (SELECT count(*) FROM weighed) AS unkeyed, {>is_heavy},
  {>no_scan}, NULL::boolean[] AS due_keys,
{>no_delivery}
UNION ALL
SELECT {>no_summary},
  k.rn, k.id, k.tid, k.handler, NULL, NULL, k.lane, k.attempts, k.claims, k.available_at,
  {>picked_events}

-- name: is_queued
d.handler = :handler::smallint AND d.dead < true AND d.key IS NULL

-- name: has_queue_index
EXISTS (SELECT FROM pg_index WHERE indexrelid = to_regclass('{schema}.{queued}') AND indisvalid)

-- name: oldest_queued
-- binds: handler limit mark now
SELECT d.queue, d.available_at, {>has_queue_index} FROM {deliveries} d
WHERE d.handler = :handler::smallint AND NOT d.dead AND d.key IS NULL AND d.available_at BETWEEN :mark::timestamptz AND :now::timestamptz
ORDER BY d.available_at, d.id LIMIT :limit::int

-- name: first_of_queues
-- Returns the earliest due time of each queue whose name sorts after `after`, with one index lookup per queue.
-- binds: handler limit mark after
WITH RECURSIVE q AS (
  SELECT :after::text COLLATE "C" AS queue, NULL::timestamptz AS available_at, 0 AS n, {>has_queue_index} AS has_index
  UNION ALL
  SELECT x.queue, x.available_at, q.n + 1, true FROM q CROSS JOIN LATERAL (
    SELECT d.queue, d.available_at FROM {deliveries} d WHERE {>is_queued} AND d.queue > q.queue AND d.available_at >= :mark::timestamptz
    ORDER BY d.queue, d.available_at, d.id LIMIT 1) x
  WHERE q.n < :limit::int AND q.has_index
)
SELECT queue, available_at, has_index FROM q WHERE n > 0 OR NOT has_index ORDER BY n

-- name: queue_columns
{#queues}, queue, tenant{/queues}

-- name: queue_of_one
{#queues},
  (SELECT {queue_of_headers} FROM (SELECT :headers::json AS headers) one),
  (SELECT {tenant_of_headers} FROM (SELECT :headers::json AS headers) one){/queues}

-- name: queues_of_batch
-- Looks up an event's scheduling queue and tenant by the event's id, in a JSON object built from the batch that is
-- being published. A join could reorder the rows, and the deliveries would then not get their ids in the order of the
-- batch.
(SELECT jsonb_object_agg(encode(b.id, 'hex'), jsonb_build_array({queue_of_headers}, {tenant_of_headers}))
  FROM (SELECT unnest(:ids::bytea[]) AS id, unnest(:headers::json[]) AS headers) b WHERE headers IS NOT NULL) -> encode(id, 'hex')

-- name: all_rate_limits
SELECT h.name AS handler, r.tenant, r.until FROM {rate_limits} r JOIN {handlers} h ON h.id = r.handler

-- name: add_rate_limits
-- Stores or extends rate limits, and deletes the other limits that have expired. Rows are written in a fixed order to
-- avoid deadlocks.
-- binds: handlers tenants ends now
WITH n AS MATERIALIZED (
  SELECT handler, tenant, max(until) AS until
  FROM unnest(:handlers::smallint[], :tenants::text[], :ends::timestamptz[]) AS t(handler, tenant, until) GROUP BY 1, 2
), expired AS (
  DELETE FROM {rate_limits} WHERE ctid = ANY(ARRAY(
    SELECT ctid FROM {rate_limits} WHERE until < :now::timestamptz AND (handler, tenant) NOT IN (SELECT handler, tenant FROM n)
    FOR UPDATE SKIP LOCKED))
)
INSERT INTO {rate_limits} AS r (handler, tenant, until) SELECT * FROM n ORDER BY 1, 2
ON CONFLICT (handler, tenant) DO UPDATE SET until = EXCLUDED.until WHERE r.until < EXCLUDED.until

-- name: end_rate_limits
DELETE FROM {rate_limits} WHERE handler = {>handler_number} RETURNING 1
