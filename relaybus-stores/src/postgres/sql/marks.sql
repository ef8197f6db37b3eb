-- Statements that keep the cost of a claim constant while an old snapshot keeps vacuum from removing completed
-- deliveries. Scans then start at low-water marks, which skip the dead index entries. `scan/low_water_marks.rs` and
-- `scan/key_marks.rs` document the invariants.

-- name: next_xid
(pg_snapshot_xmax(pg_current_snapshot())::text::bigint + age(pg_snapshot_xmax(pg_current_snapshot())::xid))

-- name: horizon
-- Checks whether vacuum is held back: an old snapshot or a replication slot keeps it from removing completed
-- deliveries. Scans should then start at low-water marks. Returns an array of the next transaction id and a flag.
--
-- The flag is 1 if all of these conditions hold, and otherwise 0:
-- - The oldest transaction id that vacuum must respect precedes `earlier_xid`, the id that the previous check returned.
--   A first check uses the id of 1000 transactions ago instead.
-- - The deliveries table has at least 2000 dead rows.
-- - The index `returned`, which the marks need, is valid.
--
-- Open writers and prepared transactions need no separate check, because they hold back this connection's own
-- `backend_xmin`.
ARRAY[{>next_xid}, CASE WHEN {>next_xid} - coalesce(nullif(:earlier_xid::bigint, 0), {>next_xid} - 1000) >= greatest(0,
    (SELECT max(age(a.backend_xmin)) FROM pg_stat_get_activity(NULL) a
     WHERE a.usesysid IS NOT NULL AND (a.datid IS NULL OR a.datid = (SELECT datid FROM pg_stat_get_activity(pg_backend_pid())))),
    (SELECT max(age(r.xmin)) FROM pg_get_replication_slots() r)) THEN 0
  ELSE (SELECT count(*) FROM pg_index
    WHERE indexrelid = to_regclass('{schema}.{returned}') AND indisvalid AND pg_stat_get_dead_tuples(indrelid) >= 2000) END]

-- name: server
-- The server's start time. A change reveals a failover or a restart, which a pooler can hide from the connection.
extract(epoch FROM pg_postmaster_start_time())::text

-- name: unkeyed_mark
coalesce((:unkeyed_marks::timestamptz[])[array_position(:marked::smallint[], h.id)], '-infinity')

-- name: keyed_mark
coalesce((:keyed_marks::timestamptz[])[array_position(:marked::smallint[], h.id)], '-infinity')

-- name: survey
-- Computes the new low-water marks of the handlers in `wanted`, or of all handlers if it is null. The search starts at
-- the old marks, unless an admin action has run a step that may concern them, or the server has changed since they were computed.
-- binds: wanted ceiling first_action steps server number writers writer_numbers marked unkeyed_marks keyed_marks sessions_mark
WITH actions AS MATERIALIZED (
  -- actions: how many steps (transactions) recent admin actions have committed. A step can make deliveries pending
  -- before the low-water marks, so a change in this count means that the old marks must be ignored. The steps that
  -- `write_record` has counted for other handlers are subtracted.
  SELECT f.first, (SELECT coalesce(sum(a.steps), 0)::bigint FROM {actions} a WHERE a.number >= f.first) - (
    SELECT coalesce(sum(m.value), 0)::bigint FROM {meta} m WHERE m.name BETWEEN 'steps of 0' AND 'steps of 99999'
      AND substr(m.name, 10) <> ALL(coalesce(:wanted::smallint[], ARRAY(SELECT id FROM {handlers}))::text[])) AS steps FROM (
    -- Chooses the audit log entry from which steps are counted. Later surveys pass the result back as `first_action`.
    -- Counting starts at the oldest unfinished action, and at least 64 entries before the newest. That margin covers an
    -- action whose entry is not committed yet, and so is invisible. If more than 64 newer entries are visible, the
    -- survey misses that action's changes until the marks are next computed from scratch.
    SELECT coalesce(:first_action::bigint,
      least((SELECT min(number) FROM {actions} WHERE NOT finished), (SELECT max(number) FROM {actions}) - 64), 0) AS first OFFSET 0) f
), s AS MATERIALIZED (
  -- s: the state that this survey sees. `is_full` is true if the old low-water marks must be ignored, because an admin
  -- action has run a step or the server has changed, or a transaction has ended that may have used any delivery id.
  -- `number` is the last delivery id that was allocated. `writers` lists the ids of the open transactions.
  SELECT a.*, {>server} AS server, (a.steps, {>server}) IS DISTINCT FROM (:steps::bigint, :server::text)
      OR EXISTS (SELECT FROM unnest(:writers::bigint[], :writer_numbers::bigint[]) AS w(id, number)
        WHERE w.number = 0 AND pg_visible_in_snapshot(w.id::text::xid8, pg_current_snapshot())) AS is_full,
    coalesce(pg_sequence_last_value({numbers_literal}), 0) AS number,
    ARRAY(SELECT x::text::bigint FROM pg_snapshot_xip(pg_current_snapshot()) x
      UNION ALL SELECT generate_series(pg_snapshot_xmax(pg_current_snapshot())::text::bigint, {>next_xid} - 1)) AS writers
  FROM actions a
), arrived AS MATERIALIZED (
  -- arrived: the earliest due times among the deliveries that may have been committed since the last survey.
  SELECT d.handler, min(d.available_at) FILTER (WHERE d.key IS NULL) AS unkeyed, min(d.available_at) FILTER (WHERE d.key IS NOT NULL) AS keyed
  FROM {deliveries} d WHERE NOT (SELECT is_full FROM s) AND d.id > (
    SELECT least(:number::bigint, min(w.number)) FROM unnest(:writers::bigint[], :writer_numbers::bigint[]) AS w(id, number)
    WHERE pg_visible_in_snapshot(w.id::text::xid8, pg_current_snapshot()))
  GROUP BY 1
), marks AS MATERIALIZED (
  -- marks: each handler's earliest pending due time, unkeyed and keyed, but no later than `ceiling`.
  SELECT h.id, CASE WHEN s.is_full THEN '-infinity' ELSE least(a.keyed, :ceiling::timestamptz) END AS changed,
    least(a.unkeyed, :ceiling, ({>oldest_live} AND d.key IS NULL
      AND d.available_at >= CASE WHEN s.is_full THEN '-infinity' ELSE {>unkeyed_mark} END ORDER BY 1 LIMIT 1)) AS unkeyed,
    least(a.keyed, :ceiling, ({>oldest_live} AND d.key IS NOT NULL
      AND d.available_at >= CASE WHEN s.is_full THEN '-infinity' ELSE {>keyed_mark} END ORDER BY 1 LIMIT 1)) AS keyed
  FROM s, unnest(coalesce(:wanted::smallint[], ARRAY(SELECT id FROM {handlers}))) AS h(id) LEFT JOIN arrived a ON a.handler = h.id
)
SELECT s.*, ARRAY(SELECT id FROM marks) AS handlers, ARRAY(SELECT unkeyed FROM marks) AS unkeyed, ARRAY(SELECT keyed FROM marks) AS keyed,
  ARRAY(SELECT changed FROM marks) AS changed,
  least(:ceiling, (SELECT x.lease_expires_at FROM {sessions} x
    WHERE x.lease_expires_at BETWEEN :sessions_mark::timestamptz AND :ceiling ORDER BY 1 LIMIT 1)) AS sessions
FROM s

-- name: oldest_live
SELECT d.available_at FROM {deliveries} d WHERE d.handler = h.id AND NOT d.dead AND d.available_at < :ceiling

-- name: due_keys
-- Runs the keyed scan of the next claim on its own, to learn which keys' low-water marks the worker must send with that
-- claim. Returns each key in this session's lanes, with the lowest sequence number among its scanned rows.
-- binds: now handlers masks keyed_rows keyed_at keyed_id keyed_limit
SELECT s.handler, s.key, min(s.sequence) FROM ({>scan_keyed}) s WHERE s.ours GROUP BY 1, 2

-- name: key_mark
-- The low-water mark of the handler and ordering key in the row `u`: the sequence number after which the claim looks
-- for the key's head. It is -1 if the worker has sent no mark that came from this server. If a delivery at or below the
-- mark is pending again, for example after a requeue, the mark is lowered to just before it.
coalesce((SELECT least(m.mark, (
      SELECT r.sequence - 1 FROM {deliveries} r WHERE r.handler = u.handler AND r.key = u.key AND r.sequence <= m.mark
        AND r.dead < true AND (r.claims > 0 OR r.updated_at IS NOT NULL) ORDER BY r.sequence LIMIT 1))
    FROM (SELECT ((SELECT j FROM jsonb_object(:key_marks::text[]) j WHERE j ->> 'server' = {>server})
      ->> (u.handler || ' ' || u.key))::bigint AS mark OFFSET 0) m), -1)

-- name: rename_session
-- Renames a session to keep its claims fast while vacuum is held back. Claims update the session's row, so its dead
-- versions pile up. The unique indexes on `owner` and `no` (the session number) check every dead version that has the
-- same value. The row therefore gets a new `owner` and the next free number, which have no such versions yet. The
-- session's lanes move to the new number.
-- binds: owner turn no renamed
WITH free AS MATERIALIZED (
  SELECT n.no FROM (SELECT ((:no::smallint + g - 1) % 255 + 1)::smallint AS no FROM generate_series(1, 254) g) n
  WHERE (SELECT true FROM {sessions} s WHERE s.no = n.no) IS NULL LIMIT 1
), me AS MATERIALIZED (
  UPDATE {sessions} SET turn = :turn, owner = :renamed, no = coalesce((SELECT no FROM free), no)
  WHERE owner = :owner AND turn < :turn RETURNING no, handlers
), h AS MATERIALIZED (
  SELECT id, owners FROM {handlers} WHERE id = ANY((SELECT handlers FROM me)::smallint[]) ORDER BY id FOR UPDATE
)
UPDATE {handlers} t SET owners = (
  SELECT string_agg(set_byte(decode('00', 'hex'), 0, coalesce(nullif(get_byte(h.owners, g.lane), :no), (SELECT no FROM me))), ''::bytea ORDER BY g.lane)
  FROM generate_series(0, 255) AS g(lane))
FROM h WHERE t.id = h.id
