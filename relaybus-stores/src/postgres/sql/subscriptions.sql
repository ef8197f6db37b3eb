-- Statements for durable subscriptions. Their version is stored in a sequence, because sequences are not transactional:
-- even a transaction with an old snapshot reads the current value.

-- name: subscriptions_version
SELECT pg_sequence_last_value({subscriptions_version_literal})

-- name: advance_version
-- Advances the version of the subscriptions, which tells publishers that their cached copy is outdated. The amount is
-- random, so that a sequence restored from a backup is unlikely to reach a version that a publisher has cached. The
-- server writes a sequence to the WAL only every 32 values, so advancing by more than that also makes the change
-- survive a crash.
SELECT max(nextval({subscriptions_version_literal})) FROM generate_series(1, 33 + (random() * 4000)::int)

-- name: all_subscriptions
SELECT h.name AS handler, s.type, s.ready, s.seen_at FROM {subscriptions} s JOIN {handlers} h ON h.id = s.handler

-- name: subscriptions_access
-- Checks what a publisher's transaction may read, without causing an error that would abort it. The columns are the
-- subscriptions' version (null without the privilege), whether the role can read all subscriptions, whether the
-- transaction uses one snapshot for all statements, whether the role can read `meta`, and whether the schema has
-- scheduling.
WITH hidden AS (
  SELECT place, coalesce(row_security_active(t) OR NOT has_table_privilege(t, 'SELECT'), true) AS is_hidden
  FROM unnest(ARRAY[to_regclass('{meta}'), to_regclass('{handlers}'), to_regclass('{subscriptions}')]) WITH ORDINALITY AS x(t, place)
)
SELECT CASE WHEN has_sequence_privilege(s, 'USAGE, SELECT') THEN pg_sequence_last_value(s) END,
  (SELECT NOT bool_or(is_hidden) FROM hidden WHERE place > 1)::int::bigint,
  (current_setting('transaction_isolation') IN ('repeatable read', 'serializable'))::int::bigint,
  (SELECT NOT is_hidden FROM hidden WHERE place = 1)::int::bigint,
  (to_regclass('{rate_limits}') IS NOT NULL)::int::bigint
FROM to_regclass('{subscriptions_version}') s

-- name: snapshot_has_subscriptions
-- Returns a row if the subscriptions that this transaction's snapshot shows are current. Every added or removed
-- subscription also updates this row of `meta`, so they are current if no other transaction has begun to update it
-- (`xmax` is 0).
SELECT 1::bigint FROM {meta} WHERE name = 'subscriptions' AND xmax::text = '0'

-- name: subscriptions_for_client
-- Lists the subscriptions through the application's own database client. The casts give column types that the adapter
-- of every supported client can read.
SELECT h.id::bigint, h.name::text, s.type::text, s.ready::int::bigint, (extract(epoch FROM s.seen_at) * 1000000)::bigint
FROM {subscriptions} s JOIN {handlers} h ON h.id = s.handler

-- name: clock_for_client
SELECT (extract(epoch FROM clock_timestamp()) * 1000000)::bigint

-- name: given_subscriptions
unnest(:types::text[], :handlers::smallint[], :seen::timestamptz[]) AS g(type, handler, seen_at)

-- name: locked_subscriptions
-- Locks the given subscriptions in sorted order. Workers with the same handlers update the same rows, and could
-- otherwise deadlock.
SELECT s.type, s.handler, g.seen_at FROM {subscriptions} s JOIN {>given_subscriptions} ON s.type = g.type COLLATE "C" AND s.handler = g.handler
ORDER BY s.type, s.handler FOR UPDATE OF s

-- name: note_change
-- Increments a counter in `meta` if any subscription has changed. Publishers and the SQL function `publish` use that
-- row to check their snapshot: if the row was updated after the snapshot was taken, the snapshot shows outdated
-- subscriptions.
UPDATE {meta} SET value = value + 1 WHERE name = 'subscriptions' AND (SELECT count(*) FROM changed) > 0

-- name: add_subscriptions
WITH changed AS (
  INSERT INTO {subscriptions} (type, handler, seen_at) SELECT * FROM {>given_subscriptions} ORDER BY 1, 2 ON CONFLICT DO NOTHING RETURNING 1
)
{>note_change}

-- name: confirm_subscriptions
UPDATE {subscriptions} t SET ready = true, seen_at = l.seen_at FROM ({>locked_subscriptions}) l WHERE t.type = l.type AND t.handler = l.handler

-- name: remove_subscriptions
WITH changed AS (
  DELETE FROM {subscriptions} t USING ({>locked_subscriptions}) l WHERE t.type = l.type AND t.handler = l.handler RETURNING 1
)
{>note_change}

-- name: open_transactions
-- Lists the open transactions that may have published events, by their lock on the events table. The query needs no
-- privilege, because every role can read `pg_locks`. `pid` is null for a prepared (two-phase) transaction.
SELECT virtualtransaction, pid FROM pg_locks
WHERE locktype = 'relation' AND relation = to_regclass('{events}') AND mode = 'RowExclusiveLock'
  AND database = (SELECT oid FROM pg_database WHERE datname = current_database())

-- name: oldest_transaction
-- The age in seconds of the oldest of those transactions. It is null if one is prepared, or belongs to a role whose
-- activity this role may not see.
SELECT CASE WHEN count(a.xact_start) = count(*) THEN coalesce(extract(epoch FROM clock_timestamp() - min(a.xact_start)), 0) END::float8
FROM ({>open_transactions}) t LEFT JOIN pg_stat_get_activity(NULL) a ON a.pid = t.pid

-- name: event_summary
SELECT e.id, e.type, e.created_at, e.headers::text AS headers,
  ARRAY(SELECT h.name FROM {handlers} h WHERE h.id = ANY(e.handlers)) AS handlers FROM {events} e

-- name: scan_events
{>event_summary} WHERE e.id > :after ORDER BY e.id LIMIT :limit

-- name: scan_events_since
-- The index has no ids, so the events of one instant are sorted. The inner subquery bounds that sort.
{>event_summary} WHERE e.id = ANY(ARRAY(
  SELECT p.id FROM {events} p WHERE p.created_at >= :since::timestamptz AND (p.created_at > :since OR p.id > :after::bytea)
    AND p.created_at <= coalesce(
      (SELECT n.created_at FROM {events} n WHERE n.created_at > :since ORDER BY n.created_at OFFSET :limit::bigint LIMIT 1), 'infinity')
  ORDER BY p.created_at, p.id LIMIT :limit)) ORDER BY e.created_at, e.id

-- name: recent_events
{>event_summary} WHERE e.created_at >= :since LIMIT :limit

-- name: discard_pending
-- binds: handler due_times ids
DELETE FROM {deliveries} WHERE ctid = ANY(ARRAY(
  SELECT x.ctid FROM unnest(:due_times::timestamptz[], :ids::bigint[]) AS w(due_at, id) CROSS JOIN LATERAL (
    ({>pending_at_place} AND d.key IS NULL ORDER BY d.id) UNION ALL ({>pending_at_place} AND d.key IS NOT NULL ORDER BY d.id) LIMIT 1) x
  WHERE w.id <> ALL(ARRAY(SELECT unnest(in_flight) FROM {sessions})))) RETURNING 1

-- name: pending_at_place
SELECT d.ctid FROM {deliveries} d
WHERE d.handler = {>handler_number} AND d.available_at = w.due_at AND d.id BETWEEN w.id AND w.id AND NOT d.dead
