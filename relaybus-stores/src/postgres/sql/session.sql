-- Statements for sessions and their lanes: opening a session, liveness locks, lane balancing and takeover.

-- name: insert_session
-- binds: owner expiry handlers life clock ahead lease
INSERT INTO {sessions} (owner, no, epoch, lease_expires_at, handlers, life, clock, ahead, lease)
SELECT :owner, g.no, nextval({numbers_literal}), :expiry, :handlers, :life, :clock, :ahead, :lease
FROM generate_series(1, 255) AS g(no)
WHERE NOT EXISTS (SELECT 1 FROM {sessions} s WHERE s.no = g.no) ORDER BY g.no LIMIT 1
ON CONFLICT (no) DO NOTHING RETURNING no, epoch

-- name: free_numbers
SELECT 255 - count(*) AS free FROM {sessions}

-- name: ends
-- The lease expiry of session `s` on its worker's monotonic clock, in microseconds. `ahead` is the offset that the
-- worker adds to that clock to store the expiry as a wall-clock time.
((extract(epoch FROM s.lease_expires_at) * 1000000)::bigint - s.ahead)

-- name: others
SELECT array_agg(s.owner::text) AS owners, array_agg({>ends}) AS ends,
  array_agg(coalesce(s.lease, 0) * 1000::bigint) AS leases, array_agg(coalesce(s.clock, 0)::bigint) AS clocks
FROM {sessions} s WHERE s.owner <> :owner

-- name: write_status
-- binds: owner renamed turn wants handlers life
WITH u AS (
  UPDATE {sessions} SET turn = :turn, wants = :wants, handlers = :handlers, life = :life
  WHERE owner IN (:owner, :renamed) AND turn < :turn RETURNING owner, no
)
SELECT s.turn, u.owner, u.no FROM {sessions} s LEFT JOIN u ON true WHERE s.owner IN (:owner, :renamed)

-- name: locks_since
-- The time since which the server has kept its advisory locks, in microseconds: its start, or its last recovery from a
-- backend crash. Such a crash releases all locks and resets the statistics, but does not change the start time. A
-- manual reset of the statistics is mistaken for such a crash. That is safe: the existing liveness locks are then
-- ignored, and only the leases of their sessions count.
(extract(epoch FROM greatest(pg_postmaster_start_time(), pg_stat_get_bgwriter_stat_reset_time())) * 1000000)::bigint

-- name: start_in_key
-- The low 32 bits of a liveness lock's key, which identify the server start during which it was acquired. Two starts
-- have the same value only by a chance of one in four billion.
({>locks_since} & 4294967295)

-- name: lock_missing
-- Whether session `s` has lost its liveness lock. The lock must be free, and its key must date from the current server
-- start. A restart frees every lock, so a free lock from an earlier start does not show that its worker has died. The
-- start time is more expensive to read, so it is checked only if the lock is free.
CASE WHEN s.life IS NULL THEN false
    WHEN pg_try_advisory_xact_lock_shared(s.life) THEN s.life & 4294967295 = {>start_in_key} ELSE false END

-- name: lock_key
-- Acquires a liveness lock with a new random key. Also resets the TCP timeouts to the system defaults and disables the
-- idle timeout, so that the server does not close this connection before the leases of its sessions expire.
SELECT k.key, {>locks_since}, pg_advisory_lock(k.key)::text,
  set_config('tcp_keepalives_idle', '0', false), set_config('tcp_user_timeout', '0', false),
  CASE WHEN current_setting('idle_session_timeout', true) IS NOT NULL THEN set_config('idle_session_timeout', '0', false) END
FROM (SELECT ('x' || right(gen_random_uuid()::text, 8))::bit(32)::bigint << 32 | {>start_in_key} AS key OFFSET 0) k

-- name: lock_lockless
SELECT owner, no, in_flight, scan_to FROM {sessions} s WHERE s.life = :life AND {>lock_missing} FOR UPDATE SKIP LOCKED

-- name: lock_expired
-- binds: owner ends
SELECT owner, no, in_flight, scan_to FROM {sessions} s WHERE s.owner = :owner AND {>ends} = :ends FOR UPDATE SKIP LOCKED

-- name: lock_own
-- binds: owner turn
UPDATE {sessions} SET turn = :turn WHERE owner = :owner AND turn < :turn RETURNING owner, no, in_flight, scan_to

-- name: suspend
-- Suspends a session whose liveness lock is missing, so that statements which its worker has already sent claim nothing. A
-- worker numbers its statements, and a statement claims only if its number is higher than the column `turn` in the
-- session's row. Adding 2^40 puts `turn` far above the number of any statement that is still on its way.
UPDATE {sessions} SET turn = turn + 1099511627776 WHERE owner = :owner

-- name: shares
-- Returns what a session needs to balance lanes: the lane owners of each of its handlers, one row per handler. One of
-- the rows also has the leases of the other sessions, and what the live ones report about their free slots. The
-- function `pg_stat_get_activity` is cheaper than the view `pg_stat_activity`, which joins two catalogs for every
-- connection.
-- binds: owner ended sessions_mark earlier_xid
WITH live AS MATERIALIZED (
  SELECT owner, no, handlers, wants, life, lease_expires_at, ahead, lease, clock
  FROM {sessions} WHERE lease_expires_at >= :sessions_mark::timestamptz
), others AS MATERIALIZED (
  SELECT s.owner::text AS owner, s.no, s.handlers, s.wants, s.life, s.owner <> ALL(:ended::text[]) AS lives,
    s.owner <> ALL(:ended::text[]) AND {>lock_missing} AS silent,
    {>ends} AS ends, coalesce(s.lease, 0) * 1000::bigint AS lease, coalesce(s.clock, 0)::bigint AS clock
  FROM live s WHERE s.owner <> :owner
), o AS MATERIALIZED (
  -- o: the age of the oldest open transaction that may have written or is waiting for a lock. Scans for due deliveries
  -- go back that far, to find those that commit late. `hidden` means that the age is unreliable, because other users'
  -- transactions or prepared transactions are not included.
  SELECT extract(epoch FROM clock_timestamp()
      - min(a.xact_start) FILTER (WHERE a.backend_xid IS NOT NULL OR a.wait_event_type = 'Lock'))::float8 AS age,
    coalesce(bool_or(a.backend_type IS NULL), false) OR EXISTS (SELECT 1 FROM pg_prepared_xacts p WHERE p.database = current_database()) AS hidden
  FROM pg_stat_get_activity(NULL) a WHERE a.datid = (SELECT datid FROM pg_stat_get_activity(pg_backend_pid())) AND a.pid <> pg_backend_pid()
    AND coalesce(a.backend_type, 'client backend') = 'client backend'
), x AS MATERIALIZED (
  SELECT * FROM (SELECT array_agg(s.owner) AS others, array_agg(s.ends) AS ends, array_agg(s.lease) AS leases, array_agg(s.clock) AS clocks FROM others s) a,
    (SELECT array_agg(s.no) AS numbers, array_agg(s.wants) AS wants,
      array_agg(array_to_string(s.handlers, ' ')) AS lists FROM others s WHERE s.lives AND NOT s.silent) b
)
SELECT h.id, h.owners, h.epoch, h.name, clock_timestamp() AS told, o.age AS open_age, o.hidden AS open_hidden,
  ARRAY(SELECT s.life FROM others s WHERE s.silent) AS silent, x.*, EXISTS (SELECT 1 FROM {pauses}) AS has_pauses,
  (SELECT {>horizon} WHERE :earlier_xid IS NOT NULL) AS horizon,
  (SELECT indisvalid AND has_function_privilege(to_regproc('{complete_by_id}'), 'EXECUTE')
      AND has_function_privilege(to_regproc('{complete_by_ids}'), 'EXECUTE')
    FROM pg_index WHERE indexrelid = to_regclass('{schema}.{deliveries_key}')) IS TRUE AS can_complete_by_id
FROM live me LEFT JOIN {handlers} h ON h.id = ANY(me.handlers) CROSS JOIN o
LEFT JOIN x ON h.id IS NULL OR h.id = me.handlers[1]
WHERE me.owner = :owner

-- name: move_lanes
-- Changes which sessions own the handlers' lanes, as a compare-and-swap: a handler's column `owners` is set to `after`
-- only if it still equals `before`. Returns each handler's resulting `owners`, and whether the swap happened.
-- binds: owner turn handlers before after
WITH me AS MATERIALIZED (
  UPDATE {sessions} SET turn = :turn WHERE owner = :owner AND turn < :turn RETURNING no
), h AS MATERIALIZED (
  SELECT id, owners FROM {handlers} WHERE id = ANY(:handlers::smallint[]) AND EXISTS (SELECT 1 FROM me) ORDER BY id FOR UPDATE
), u AS (
  UPDATE {handlers} t SET owners = n.after, epoch = t.epoch + 1
  FROM h JOIN unnest(:handlers::smallint[], :before::bytea[], :after::bytea[]) AS n(id, before, after) ON n.id = h.id AND n.before = h.owners
  WHERE t.id = h.id RETURNING t.id, t.owners
)
SELECT (SELECT no FROM me) AS no, h.id, coalesce(u.owners, h.owners) AS owners, u.id IS NOT NULL AS moved
FROM (VALUES (1)) v LEFT JOIN h ON true LEFT JOIN u ON u.id = h.id

-- name: lock_owned_lanes
SELECT id, owners, name FROM {handlers}
WHERE 0 < (SELECT max(position(set_byte(decode('00', 'hex'), 0, no) IN owners)) FROM unnest(:numbers::smallint[]) no)
ORDER BY id FOR UPDATE

-- name: has_primary_key
EXISTS (SELECT FROM pg_index WHERE indrelid = to_regclass('{deliveries}') AND indisprimary)

-- name: held_rows
-- Selects the deliveries that a session may be running: those whose ids are in `in_flight`. The CTE `by_id` looks them
-- up by primary key. Its cast `dead::int` keeps the planner from choosing an index by due time instead.
--
-- In schema revision 3, the deliveries table has no primary key. The statement then reads the CTEs `a` (deliveries
-- without a key) and `b` (with a key) instead. Each scans an index by due time, up to `scan_to`.
-- binds: handlers scan_to in_flight
WITH by_id AS MATERIALIZED (
  SELECT d.id, d.ctid AS tid, d.handler, d.key, d.sequence, d.lane, d.attempts, d.claims, d.last_error::text FROM {deliveries} d
  WHERE d.id = ANY(:in_flight::bigint[]) AND d.handler = ANY(:handlers::smallint[]) AND d.dead::int = 0
    AND d.available_at <= :scan_to::timestamptz
  {#lock}FOR UPDATE{/lock}{#skip} SKIP LOCKED{/skip}
), a AS MATERIALIZED (
  SELECT d.id, d.ctid AS tid, d.handler, d.key, d.sequence, d.lane, d.attempts, d.claims, d.last_error::text FROM {deliveries} d
  WHERE d.handler = ANY(:handlers::smallint[]) AND NOT d.dead AND d.key IS NULL
    AND d.available_at <= :scan_to::timestamptz AND d.id IN (SELECT unnest(:in_flight::bigint[]))
  {#lock}FOR UPDATE{/lock}{#skip} SKIP LOCKED{/skip}
), b AS MATERIALIZED (
  SELECT d.id, d.ctid AS tid, d.handler, d.key, d.sequence, d.lane, d.attempts, d.claims, d.last_error::text FROM {deliveries} d
  WHERE d.handler = ANY(:handlers::smallint[]) AND NOT d.dead AND d.key IS NOT NULL
    AND d.available_at <= :scan_to::timestamptz AND d.id IN (SELECT unnest(:in_flight::bigint[]))
  {#lock}FOR UPDATE{/lock}{#skip} SKIP LOCKED{/skip}
)
SELECT * FROM by_id WHERE {>has_primary_key}
UNION ALL SELECT * FROM (SELECT * FROM a UNION ALL SELECT * FROM b) scanned WHERE NOT {>has_primary_key}

-- name: free_held
-- binds: at ids added_attempts due now
UPDATE {deliveries} d SET claims = d.claims + 1, attempts = d.attempts + t.added_attempts,
  available_at = coalesce(t.due, least(d.available_at, :now::timestamptz)),
  updated_at = CASE WHEN t.due IS NULL AND d.available_at <= :now::timestamptz THEN d.updated_at ELSE :now::timestamptz END
FROM unnest(:at::tid[], :ids::bigint[], :added_attempts::int[], :due::timestamptz[]) AS t(at, id, added_attempts, due)
WHERE d.ctid = t.at AND d.id + 0 = t.id

-- name: free_lanes
UPDATE {handlers} t SET owners = n.owners, epoch = t.epoch + 1
FROM unnest(:handlers::smallint[], :owners::bytea[]) AS n(id, owners) WHERE t.id = n.id

-- name: delete_session
DELETE FROM {sessions} WHERE owner = :owner
