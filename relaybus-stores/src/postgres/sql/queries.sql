-- The admin queries of `operate/`. They run with sorts, hash joins and merge joins disabled. Each ORDER BY therefore
-- selects an index, and rows stay in that index's order. `BETWEEN x AND x` replaces `= x` where an equality would let
-- the planner drop the column from the ORDER BY and choose another index. `dead > false` means `dead`, and
-- `dead < true` means `NOT dead`. These spellings make the planner use the partial indexes whose predicates are spelled
-- the same way: see `schema/mod.rs`.

-- name: handler_number
(SELECT id FROM {handlers} WHERE name = :handler::text)

-- name: all_sessions
-- All sessions. The condition is always true, and only makes the scan use an index. A sequential scan could be slow,
-- because the table stays bloated after an old snapshot has kept vacuum from cleaning it.
{sessions} s WHERE s.lease_expires_at >= '-infinity'

-- name: is_not_held
d.id NOT IN (SELECT unnest(in_flight) FROM {>all_sessions})

-- name: delivery_columns
-- Selects the columns that the admin API shows for each delivery in the CTE `found`, which the including statement
-- defines.
live AS MATERIALIZED (SELECT owner, in_flight FROM {>all_sessions})
SELECT d.id, d.event_id, d.attempts, d.claims, d.available_at, d.dead, d.updated_at, d.last_error, d.failures,
  coalesce(d.error_id, 0) AS error_id, coalesce(d.sequence, d.id) AS sequence, d.key AS key_number, {>parked_columns},
  (SELECT h.name FROM {handlers} h WHERE h.id = d.handler) AS handler,
  (SELECT s.owner FROM live s WHERE NOT d.dead AND d.id = ANY(s.in_flight) LIMIT 1) AS session,
  coalesce(e.created_at, d.available_at) AS created_at, coalesce(e.type, 'deleted') AS type,
  CASE WHEN d.key IS NOT NULL THEN e.key END AS key
FROM found d LEFT JOIN LATERAL (SELECT f.created_at, f.type, f.key FROM {events} f WHERE f.id = d.event_id OFFSET 0) e ON true

-- name: pending_times
SELECT d.available_at FROM {deliveries} d WHERE d.handler = h.id AND NOT d.dead AND d.id NOT IN (SELECT unnest(in_flight) FROM live)

-- name: claimed
SELECT 1 FROM {deliveries} d WHERE d.handler = h.id AND NOT d.dead AND (d.id IN (SELECT unnest(in_flight) FROM live)) IS TRUE

-- name: unkeyed_from_mark
d.key IS NULL AND d.available_at >= {>unkeyed_mark}

-- name: keyed_from_mark
d.key IS NOT NULL AND d.available_at >= {>keyed_mark}

-- name: queues
-- Counts each handler's due, future, claimed and dead deliveries. Scans for due deliveries start at the handler's
-- low-water marks, before which none is pending: see `scan/low_water_marks.rs`.
-- binds: now counted exact marked unkeyed_marks keyed_marks sessions_mark
WITH live AS MATERIALIZED (SELECT handlers, in_flight FROM {sessions} WHERE lease_expires_at >= :sessions_mark::timestamptz)
SELECT h.name, w.waiting, w.oldest,
  (SELECT count(*) FROM (
    ({>pending_times} AND d.key IS NULL AND d.available_at > :now::timestamptz ORDER BY 1) UNION ALL
    ({>pending_times} AND d.key IS NOT NULL AND d.available_at > :now ORDER BY 1) LIMIT :counted::bigint) x) AS later,
  (SELECT count(*) FROM (
    SELECT 1 FROM {deliveries} d WHERE d.handler = h.id AND d.dead > false ORDER BY coalesce(d.error_id, 0) LIMIT :counted) x) AS dead,
  CASE WHEN :exact::boolean AND EXISTS (SELECT 1 FROM live s WHERE h.id = ANY(s.handlers) AND cardinality(s.in_flight) > 0) THEN (
    SELECT count(*) FROM (
      ({>claimed} AND {>unkeyed_from_mark} ORDER BY d.available_at) UNION ALL
      ({>claimed} AND {>keyed_from_mark} ORDER BY d.available_at)) x) ELSE 0 END AS processing,
  w.waiting > 0 OR EXISTS (
    (SELECT 1 FROM {deliveries} d WHERE d.handler = h.id AND NOT d.dead AND {>unkeyed_from_mark} ORDER BY d.available_at DESC LIMIT 1) UNION ALL
    (SELECT 1 FROM {deliveries} d WHERE d.handler = h.id AND NOT d.dead AND {>keyed_from_mark} ORDER BY d.available_at DESC LIMIT 1)) AS unfinished
FROM {handlers} h CROSS JOIN LATERAL (
  SELECT count(*) AS waiting, min(x.available_at) AS oldest FROM (
    ({>pending_times} AND {>unkeyed_from_mark} AND d.available_at <= :now ORDER BY 1) UNION ALL
    ({>pending_times} AND {>keyed_from_mark} AND d.available_at <= :now ORDER BY 1) ORDER BY 1 LIMIT :counted) x) w

-- name: due_after
d.handler = {>handler_number} AND d.available_at > :after::timestamptz ORDER BY d.available_at LIMIT :counted::bigint

-- name: count_retries
-- Counts a handler's retries that are due after the given time. Retries with a key have an index of their own. Retries
-- without a key do not, so the query reads only the next `counted` unkeyed deliveries and counts the retries among
-- them. If `read` reaches `counted`, that count is a lower bound.
-- binds: handler after counted
SELECT count(*) AS read, count(*) FILTER (WHERE x.attempts > 0) AS unkeyed, (
  SELECT count(*) FROM (SELECT 1 FROM {deliveries} d WHERE d.attempts > 0 AND d.dead < true AND d.key IS NOT NULL AND {>due_after}) y) AS keyed
FROM (SELECT d.attempts FROM {deliveries} d WHERE NOT d.dead AND d.key IS NULL AND {>due_after}) x

-- name: next_due
d.handler = {>handler_number} AND (d.available_at, d.id) > (:at::timestamptz, :id::bigint) ORDER BY d.available_at, d.id LIMIT :limit

-- name: page_unfinished
-- binds: handler at id limit
WITH found AS (
  (SELECT d.* FROM {deliveries} d WHERE NOT d.dead AND d.key IS NULL AND {>next_due}) UNION ALL
  (SELECT d.* FROM {deliveries} d WHERE NOT d.dead AND d.key IS NOT NULL AND {>next_due}) ORDER BY available_at, id LIMIT :limit
), {>delivery_columns}

-- name: page_failing
-- binds: handler at id limit
WITH found AS (
  SELECT d.* FROM {deliveries} d WHERE d.attempts > 0 AND d.dead < true AND d.key IS NOT NULL AND {>next_due}
), {>delivery_columns}

-- name: of_the_key
FROM {deliveries} d WHERE (d.handler, d.key) = ({>the_key}) AND NOT d.dead

-- name: the_key
{#each}w.handler, w.key{/each}{^each}{>handler_number}, :key::bigint{/each}

-- name: page_key
-- binds: handler key sequence limit
WITH found AS (SELECT d.* {>of_the_key} AND d.sequence > :sequence ORDER BY d.sequence LIMIT :limit), {>delivery_columns}

-- name: chains
-- For each handler and ordering key, returns the earliest claimed delivery or, if none is claimed, the earliest
-- delivery. It also counts the deliveries ahead of and behind the given event.
-- binds: handlers keys events counted
SELECT f.*, w.place,
  (SELECT count(*) FROM (SELECT 1 {>of_the_key} AND d.sequence < w.sequence ORDER BY d.sequence LIMIT :counted) x)
    + (SELECT count(*) {>parked_of_the_key} AND p.sequence < w.sequence) AS ahead,
  (SELECT count(*) FROM (SELECT 1 {>of_the_key} AND d.sequence > w.sequence ORDER BY d.sequence LIMIT :counted) x)
    + (SELECT count(*) {>parked_of_the_key} AND p.sequence > w.sequence) AS behind
FROM (
  SELECT a.key, a.place, (SELECT id FROM {handlers} WHERE name = a.handler) AS handler, (SELECT sequence FROM {events} WHERE id = a.event) AS sequence
  FROM unnest(:handlers::text[], :keys::bigint[], :events::bytea[]) WITH ORDINALITY AS a(handler, key, event, place) OFFSET 0) w
CROSS JOIN LATERAL (
  WITH found AS (
    SELECT d.* FROM (SELECT d.* {>of_the_key} ORDER BY d.sequence LIMIT :counted) d WHERE NOT ({>is_not_held})
    UNION ALL (SELECT * FROM ((SELECT d.* {>of_the_key} ORDER BY d.sequence LIMIT 1)
      UNION ALL (SELECT p.* {>parked_of_the_key} ORDER BY p.sequence LIMIT 1)) f ORDER BY f.sequence LIMIT 1) LIMIT 1
  ), {>delivery_columns}) f

-- name: error_groups
-- The distinct error fingerprints among the dead letters of the handler `h`. This is a loose index scan: it jumps from
-- each fingerprint to the next, and only as far as the outer query reads.
WITH RECURSIVE kinds(kind) AS (
  (SELECT coalesce(d.error_id, 0) FROM {deliveries} d
   WHERE d.handler = h.id AND d.dead > false AND coalesce(d.error_id, 0) BETWEEN :first_kind::int AND :last_kind::int ORDER BY 1 LIMIT 1)
  UNION ALL
  SELECT x.* FROM kinds k CROSS JOIN LATERAL (
    SELECT coalesce(d.error_id, 0) FROM {deliveries} d
    WHERE d.handler = h.id AND d.dead > false AND coalesce(d.error_id, 0) > k.kind ORDER BY 1 LIMIT 1) x
  WHERE k.kind < :last_kind
) SELECT kind FROM kinds

-- name: of_error_group
FROM {deliveries} d WHERE d.handler = h.id AND d.dead > false AND coalesce(d.error_id, 0) = k.kind

-- name: dead_groups
-- binds: handler first_kind last_kind counted limit
SELECT h.name, k.kind, c.letters, c.first_at, (SELECT d.updated_at {>of_error_group} ORDER BY 1 DESC LIMIT 1) AS last_at
FROM {handlers} h CROSS JOIN LATERAL ({>error_groups}) k CROSS JOIN LATERAL (
  SELECT count(*) AS letters, min(x.updated_at) AS first_at FROM (SELECT d.updated_at {>of_error_group} ORDER BY 1 LIMIT :counted) x) c
WHERE :handler::text IS NULL OR h.name = :handler LIMIT :limit

-- name: count_dead
-- binds: handler first_kind last_kind from to counted
SELECT count(*) AS letters FROM (
  SELECT 1 FROM {handlers} h CROSS JOIN LATERAL ({>error_groups}) k
  CROSS JOIN LATERAL (SELECT 1 {>of_error_group} AND d.updated_at BETWEEN :from AND :to ORDER BY d.updated_at) x
  WHERE h.name = :handler LIMIT :counted) y

-- name: page_dead
-- A page of dead letters by error group, newest first within each group. In the first group, it continues after the
-- cursor's `at` and `id`.
-- binds: handler first_kind last_kind from to at id limit
WITH found AS (
  SELECT x.* FROM {handlers} h CROSS JOIN LATERAL ({>error_groups}) k CROSS JOIN LATERAL (
    SELECT d.* {>of_error_group} AND d.updated_at >= :from AND (d.updated_at, d.id) < (
      CASE k.kind WHEN :first_kind THEN :at::timestamptz ELSE :to::timestamptz END,
      CASE k.kind WHEN :first_kind THEN :id::bigint ELSE 9223372036854775807 END)
    ORDER BY d.updated_at DESC, d.id DESC) x
  WHERE h.name = :handler LIMIT :limit
), {>delivery_columns}

-- name: page_dead_in_order
-- A page of dead letters in the order of their events' sequence numbers. Delivery ids would give the wrong order,
-- because a delivery that was added to its event later has a higher id than the deliveries that follow it in its key.
-- binds: handler first_kind last_kind from to sequence id limit
WITH found AS (
  SELECT d.* FROM {deliveries} d
  WHERE d.handler = {>handler_number} AND d.dead > false AND (coalesce(d.sequence, d.id), d.id) > (:sequence::bigint, :id::bigint)
    AND coalesce(d.error_id, 0) BETWEEN :first_kind AND :last_kind AND d.updated_at BETWEEN :from AND :to
  ORDER BY coalesce(d.sequence, d.id), d.id LIMIT :limit
), {>delivery_columns}

-- name: count_completed
SELECT {#history}(SELECT count(*) FROM {completed}){/history}{^history}0::bigint{/history} AS completed

-- name: deliveries_of
-- Finds the deliveries of the given events. No index covers all deliveries by event, so it uses three lookups: by event
-- id for rows that have `updated_at`, by key and sequence number for other keyed rows, and by a due time equal to the
-- event's `created_at` for the rest.
-- binds: events keys handlers
WITH moved AS MATERIALIZED (
  SELECT x.* FROM unnest(:events::bytea[]) AS w(id)
  CROSS JOIN LATERAL (SELECT d.* FROM {deliveries} d WHERE d.event_id = w.id AND d.updated_at IS NOT NULL OFFSET 0) x
), others AS MATERIALIZED (
  SELECT w.id, w.key, e.* FROM unnest(:events::bytea[], :keys::bigint[]) AS w(id, key)
  CROSS JOIN LATERAL (SELECT f.created_at, f.sequence, unnest(f.handlers) AS handler FROM {events} f WHERE f.id = w.id) e
  WHERE (w.id, e.handler) NOT IN (SELECT event_id, handler FROM moved){#of_handlers}
    AND e.handler = ANY(ARRAY(SELECT h.id FROM {handlers} h WHERE h.name = ANY(:handlers::text[]))){/of_handlers}
), found AS (
  SELECT * FROM moved
  UNION ALL SELECT x.* FROM others o CROSS JOIN LATERAL (
    SELECT d.* FROM {deliveries} d
    WHERE d.handler = o.handler AND NOT d.dead AND d.key = o.key AND d.sequence BETWEEN o.sequence AND o.sequence ORDER BY d.sequence LIMIT 1) x
  WHERE o.sequence IS NOT NULL
  UNION ALL SELECT x.* FROM others o CROSS JOIN LATERAL (
    SELECT d.* FROM {deliveries} d
    WHERE d.handler = o.handler AND NOT d.dead AND d.key IS NULL AND d.available_at = o.created_at AND d.event_id = o.id ORDER BY d.id LIMIT 1) x
  WHERE o.sequence IS NULL
), {>delivery_columns}

-- name: body
-- The headers and the payload, unless they exceed `largest_body`.
CASE WHEN {>is_small} THEN e.headers END AS headers, CASE WHEN {>is_small} THEN e.payload::text ELSE '' END AS payload

-- name: is_small
-- The stored size is checked first, because measuring a compressed value decompresses it.
(:largest_body::int = 2147483647 OR pg_column_size(e.payload) <= :largest_body
  AND octet_length(e.payload::text) + coalesce(octet_length(e.headers::text), 0) <= :largest_body)

-- name: stored_event
SELECT e.id, e.created_at, e.occurred_at, e.type, e.source, e.key, e.correlation_id, e.causation_id, {>body},
  ARRAY(SELECT h.name FROM unnest(e.handlers) AS n(id) CROSS JOIN LATERAL (SELECT name FROM {handlers} WHERE id = n.id OFFSET 0) h) AS handlers,
  ARRAY(SELECT (SELECT name FROM {handlers} WHERE id = n.id) FROM unnest(e.removed) AS n(id)) AS removed,
  ARRAY(SELECT (SELECT name FROM {handlers} WHERE id = n.id) FROM unnest(e.handed_over) AS n(id)) AS handed_over

-- name: events_by_id
-- binds: ids limit largest_body
{>stored_event} FROM {events} e WHERE e.id = ANY(:ids::bytea[]) LIMIT :limit

-- name: event_keys
SELECT e.id, e.key FROM {events} e WHERE e.id = ANY(:ids::bytea[])

-- name: events_between
-- Finds events in the given id ranges, and reads at most `counted` rows per range. An id that is not a UUID is stored
-- with a leading zero byte, so such ids can lie at the low end of a range of UUIDs. The scan runs backwards, so that
-- they cannot use up the row limit before it reaches the UUIDs.
-- binds: firsts lasts uuids counted limit largest_body
{>stored_event} FROM unnest(:firsts::bytea[], :lasts::bytea[], :uuids::boolean[]) AS r(first, last, uuid)
CROSS JOIN LATERAL (SELECT * FROM {events} f WHERE f.id BETWEEN r.first AND r.last ORDER BY f.id DESC LIMIT :counted) e
WHERE (length(e.id) = 16) = r.uuid LIMIT :limit

-- name: events_before
-- binds: before limit largest_body
{>stored_event} FROM {events} e WHERE e.id < :before ORDER BY e.id DESC LIMIT :limit

-- name: ids_of_key
-- The events with this key among the next `window` events, and the last of that window if it is full. The rows are
-- already in the outer order, so the scan stops after `limit` of them.
-- binds: before window key limit
SELECT w.id, w.has_key, w.place = :window AS is_last FROM (
  SELECT e.id, e.key = :key IS TRUE AS has_key, row_number() OVER (ORDER BY e.id DESC ROWS UNBOUNDED PRECEDING) AS place
  FROM {events} e WHERE e.id < :before ORDER BY e.id DESC LIMIT :window) w
WHERE w.has_key OR w.place = :window ORDER BY w.id DESC LIMIT :limit

-- name: open_sessions
SELECT s.owner, s.lease_expires_at, s.ahead, s.clock, ARRAY(SELECT h.name FROM {handlers} h WHERE h.id = ANY(s.handlers)) AS handlers
FROM {>all_sessions}

-- name: vacuum_holder
-- Finds what holds vacuum back: the backend, prepared transaction or replication slot with the oldest transaction id
-- that vacuum must respect.
-- - A writing transaction counts in any database, because every snapshot on the server inherits the oldest writer's id.
--   If a writer and a snapshot have the same id, the writer is the cause and is reported.
-- - A snapshot counts only in this database, or if its backend has no database, like the WAL sender for a standby.
-- - A logical slot holds back only the system catalogs. It has no `xmin`, and so is left out.
--
-- The query needs no privilege, except that the `xact_start` of other roles is hidden without one.
SELECT h.kind, h.name, quote_literal(h.name) AS literal, h.role, h.database, nullif(h.application, '') AS application, h.since,
    age(h.id)::bigint AS transactions,
    (SELECT pg_stat_get_dead_tuples(typrelid) FROM pg_type WHERE oid = pg_typeof(NULL::{deliveries})) AS dead_rows
FROM (
    SELECT CASE WHEN a.datid IS NULL THEN 'standby' ELSE 'session' END, a.pid::text, a.usename::text, a.datname::text,
        a.application_name, a.xact_start, x.id, x.rank
    FROM pg_stat_activity a, LATERAL (VALUES (a.backend_xid, 0), (a.backend_xmin, 1)) x (id, rank)
    WHERE (x.rank = 0 OR a.datid IS NULL OR a.datname = current_database())
        AND a.pid <> pg_backend_pid() AND a.pid NOT IN (SELECT pid FROM pg_stat_progress_vacuum)
    UNION ALL
    SELECT 'prepared', p.gid, p.owner::text, p.database::text, NULL, p.prepared, p.transaction, 0 FROM pg_prepared_xacts p
    UNION ALL
    SELECT CASE WHEN s.active THEN 'active slot' ELSE 'slot' END, s.slot_name::text, NULL, NULL, NULL, NULL, s.xmin, 1
    FROM pg_replication_slots s
) h (kind, name, role, database, application, since, id, rank)
WHERE h.id IS NOT NULL
ORDER BY age(h.id) DESC, h.rank, h.since LIMIT 1

-- name: lock_holders
-- Finds the server connections that cause long lock waits in this database: the blocker at the start of each chain of
-- waits. It reads none of the store's tables, which may be locked.
--
-- A wait's start comes from `pg_locks.waitstart`, which every role can read. Before PostgreSQL 14, the query falls back
-- to `query_start`, which is hidden for the connections of other roles.
--
-- The query ignores waiting index builds and vacuums, and the application's own advisory locks. It also ignores a
-- blocker whose transaction began less than two seconds ago, because short blockers are normal when many publishers use
-- one ordering key.
WITH RECURSIVE locks AS MATERIALIZED (
  SELECT l.*, CASE WHEN NOT l.granted THEN (to_jsonb(l) ->> 'waitstart')::timestamptz END AS began FROM pg_locks l
  WHERE NOT l.granted OR l.locktype = 'tuple'
), waits AS MATERIALIZED (
  SELECT w.*, pg_blocking_pids(w.pid) AS blockers FROM (
    SELECT l.pid, l.locktype, coalesce(l.began, a.query_start) AS since,
      coalesce(l.relation, (SELECT min(t.relation) FROM locks t WHERE t.pid = l.pid AND t.locktype = 'tuple')) AS relation
    FROM locks l JOIN pg_stat_activity a ON a.pid = l.pid
    WHERE NOT l.granted AND l.mode <> 'ShareUpdateExclusiveLock' AND a.datname = current_database() AND coalesce(l.began, a.query_start) < now() - interval '2 seconds'
      AND (l.locktype IN ('relation', 'tuple', 'transactionid') OR (l.locktype = 'advisory' AND l.objsubid = 2 AND l.classid = ({lock_class})::int::oid))
    ORDER BY 3 LIMIT 200) w
), chains (pid, blocker) AS (
  SELECT pid, unnest(blockers) FROM waits
  UNION SELECT c.pid, b FROM chains c JOIN waits w ON w.pid = c.blocker, unnest(w.blockers) b
), holders AS (
  SELECT c.blocker, count(*) AS waiting, min(w.since) AS since, min(w.relation::regclass::text) AS relation,
    coalesce(bool_or(w.locktype = 'relation' AND w.relation IN (to_regclass('{events}'), to_regclass('{deliveries}'), to_regclass('{sessions}'))), false) AS stops_workers,
    min(w.relation::regclass::text) FILTER (WHERE w.relation IN (to_regclass('{deliveries}'), to_regclass('{sessions}'))) AS workers_table,
    bool_or(w.locktype = 'advisory') AS holds_key
  FROM chains c JOIN waits w ON w.pid = c.pid WHERE c.blocker NOT IN (SELECT pid FROM waits) GROUP BY c.blocker
)
SELECT h.*, a.usename::text AS role, nullif(a.application_name, '') AS application, NULL::text AS database
FROM holders h LEFT JOIN pg_stat_activity a ON a.pid = h.blocker
WHERE coalesce(a.xact_start < now() - interval '2 seconds', true) ORDER BY h.stops_workers DESC, h.workers_table IS NULL, h.waiting DESC, h.blocker LIMIT 3

-- name: all_pauses
SELECT h.name AS handler, p.name AS key, p.since, p.actor, p.reason FROM {pauses} p JOIN {handlers} h ON h.id = p.handler

-- name: records
SELECT number, body, steps, hits, finished FROM {actions} WHERE number < :before ORDER BY number DESC LIMIT :limit

-- name: unfinished_records
SELECT number, body, steps, hits, finished FROM {actions} WHERE NOT finished ORDER BY number DESC

-- name: put_reports
-- Inserts the reports in sorted order, so that two workers that write the same reports cannot deadlock.
-- binds: kinds times names bodies
INSERT INTO {reports} (kind, at, name, body)
SELECT DISTINCT ON (kind, at, name) kind, at, name, body
FROM unnest(:kinds::smallint[], :times::timestamptz[], :names::text[], :bodies::text[]) WITH ORDINALITY AS r(kind, at, name, body, place)
WHERE (SELECT {^durable}set_config('synchronous_commit', 'off', true) || {/durable}set_config('lock_timeout', '5s', true)) IS NOT NULL
ORDER BY kind, at, name, place{#replace} DESC{/replace}
ON CONFLICT (kind, at, name) DO {#replace}UPDATE SET body = EXCLUDED.body{/replace}{^replace}NOTHING{/replace}

-- name: read_reports
SELECT at, name, body FROM {reports} WHERE kind = :kind AND at >= :from AND at < :to ORDER BY at DESC, name DESC LIMIT :limit

-- name: read_state
SELECT name, body FROM {reports} WHERE kind = :kind AND at = 'epoch' AND name >= :prefix AND name < :prefix::text || chr(127)

-- name: report_time
SELECT at FROM {reports} WHERE kind = :kind ORDER BY at DESC OFFSET :newer LIMIT 1

-- name: delete_reports
DELETE FROM {reports} WHERE kind = :kind AND at >= :from AND at < :to AND (:name::text IS NULL OR name = :name)

-- name: write_freeze
-- Returns a row if the primary or this database is read-only by default. A standby, or a setting of this role or
-- connection, says nothing about the workers.
SELECT source = 'database', quote_ident(current_database()) FROM pg_settings
WHERE current_setting('transaction_read_only') = 'on' AND NOT pg_is_in_recovery()
  AND name = 'default_transaction_read_only' AND source IN ('configuration file', 'command line', 'database')

-- name: wraparound
-- Returns the database with the oldest ids, if the server has stopped assigning new ones. It stops three million ids
-- before the wraparound, and one million before PostgreSQL 14.
SELECT quote_ident(datname) FROM pg_database, greatest(age(datfrozenxid), mxid_age(datminmxid)) oldest
WHERE oldest >= 2147483647 - CASE WHEN current_setting('server_version_num')::int < 140000 THEN 1000000 ELSE 3000000 END
ORDER BY oldest DESC LIMIT 1

-- name: renewed_session
-- Returns a row if a worker still renews its lease, which it does after a third of it.
SELECT 1 FROM {sessions} WHERE lease_expires_at > :now::timestamptz + lease * interval '0.6 ms' LIMIT 1
