-- The dispatch cycle (turn). One statement, and so one commit, deletes the completed deliveries, claims due ones, and
-- records the claim in the session's row.
--
-- `running` has the ids of the deliveries that stay in flight. `done_at`, `done_ids` and `done_claims` have the ctid,
-- id and fencing counter of each completed delivery, and `late` has the ids of those whose completion time must be
-- recorded for purges. `always` updates the session's row even if nothing is claimed. `row_at` is the ctid at which the
-- session's row was last written, so that the statement can go straight to the row. A lookup by owner would visit every
-- dead version of the row, and those pile up while an old snapshot exists. Without such a snapshot, `row_at` is
-- normally an invalid ctid, which makes the statement look the row up by owner (see `lease/row_location.rs`).

-- name: delete_done
-- The primary key would be as fast, but it may be missing. The indexes by due time cost twice as much per row.
DELETE FROM {deliveries} d USING unnest(:done_at::tid[], :done_ids::bigint[], :done_claims::int[]) AS t(at, id, claims)
  -- `+ 0` keeps the planner from using the primary key, because the lookup by ctid is cheaper.
  WHERE d.ctid = t.at AND d.id + 0 = t.id AND d.claims = t.claims AND NOT d.dead

-- name: completed
WITH done AS (
  -- done: deletes the completed deliveries whose fencing tokens are still valid.
  {>delete_done}
  RETURNING d.id, d.event_id, d.handler, d.attempts, d.available_at
), late AS (
  -- late: records the completion time of events that were completed long after they were stored. Without a record, a
  -- purge assumes that an event was completed within an hour, and would delete these too early.
  INSERT INTO {completions} AS c (event_id, completed_at)
  SELECT DISTINCT x.event_id, :now::timestamptz FROM done x JOIN unnest(:late::bigint[]) AS l(id) USING (id) ORDER BY 1
  ON CONFLICT (event_id) DO UPDATE SET completed_at = greatest(c.completed_at, EXCLUDED.completed_at)
)

-- name: insert_history
{#history}, kept AS (
  -- kept: copies the completed deliveries to the history table.
  INSERT INTO {completed} (id, handler, attempts, available_at, completed_at, event_id)
  SELECT id, handler, attempts, available_at, :now::timestamptz, event_id FROM done ON CONFLICT (event_id, handler) DO NOTHING
){/history}

-- name: session_row
place AS MATERIALIZED (
  -- place: the ctid and statement number of the session's row. The row is sought first at `row_at`, the ctid at which
  -- it was last written, and otherwise through the index on `owner`.
  SELECT x.ctid AS tid, x.turn FROM {sessions} x WHERE x.ctid = :row_at::tid AND x.owner = :owner
  UNION ALL SELECT x.ctid, x.turn FROM {sessions} x WHERE x.owner = :owner LIMIT 1
)

-- name: renew_session
UPDATE {sessions} s SET turn = :turn, scan_to = greatest(s.scan_to, :now::timestamptz),
    lease_expires_at = greatest(s.lease_expires_at, coalesce(:expiry::timestamptz, s.lease_expires_at)),

-- name: recorded
-- The last steps of every claiming statement: they find the session's row and record the claimed deliveries in it.
{>session_row}, rec AS MATERIALIZED (
  -- rec: writes the ids of the in-flight deliveries to the session's row, and renews the lease if `expiry` is set. It
  -- runs only if a delivery was claimed or `always` forces the write, and the statement number is not outdated.
  {>renew_session}
    in_flight = :running::bigint[] || ARRAY(SELECT id FROM picked)
  WHERE s.ctid = (SELECT tid FROM place) AND s.owner = :owner AND s.turn < :turn AND (:always::boolean OR EXISTS (SELECT 1 FROM picked))
  RETURNING s.ctid AS tid
)

-- name: due_unkeyed_rows
FROM {deliveries} d
      WHERE d.handler = h.hid AND NOT d.dead AND d.key IS NULL AND {>due_after_cursor}

-- name: due_after_cursor
-- Selects up to `h.cap` due deliveries after the cursor (`h.cat`, `h.cid`), a due time and an id. They must be in this
-- session's lanes (the bitmap `h.mask`), and not already claimed by it (`own`).
d.available_at <= :now::timestamptz
        AND (d.available_at, d.id) > (h.cat, h.cid) AND get_bit(h.mask, d.lane) <> 0 AND d.id NOT IN (SELECT id FROM own)
      ORDER BY d.available_at, d.id LIMIT h.cap

-- name: outcome
(SELECT turn FROM place) AS turn, (SELECT tid FROM rec) AS recorded,
  (SELECT count(*) FROM picked) AS picks

-- name: is_heavy
EXISTS (SELECT 1 FROM weighed WHERE before >= :bytes) AS heavy

-- name: no_scan
-- Placeholders for the result columns of the keyed scan, for statements that do not scan keyed deliveries.
NULL::smallint[] AS handlers, NULL::bigint[] AS rows, NULL::bigint[] AS ours, NULL::timestamptz[] AS ats, NULL::bigint[] AS ids,
  NULL::bigint[] AS heads, NULL::bigint[] AS blocked_keys

-- name: no_summary
-- Placeholders for the summary columns in the delivery rows. Only the first row of the result has a summary.
NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL

-- name: picked_events
-- The events of the claimed deliveries. `rec` is the update that records the claim in the session's row, so the join
-- returns no rows if that update was rejected. `OFFSET 0` forces one lookup by id for each event: with a large backlog,
-- the planner expects thousands of claimed rows and would scan the whole table instead.
e.id, e.created_at, e.occurred_at, e.type, e.source, e.key, e.correlation_id, e.causation_id, e.headers, e.payload
FROM rec CROSS JOIN picked k CROSS JOIN LATERAL (SELECT * FROM {events} f WHERE f.id = k.event_id OFFSET 0) e

-- name: no_delivery
-- Placeholders for the delivery columns in the summary row. Their casts set the column types of the whole union.
NULL::bigint AS rn, NULL::bigint AS id, NULL::tid AS tid, NULL::smallint AS handler, NULL::bigint AS key, NULL::bigint AS sequence,
  NULL::smallint AS lane, NULL::int AS attempts, NULL::int AS claims, NULL::timestamptz AS available_at,
  NULL::bytea AS event_id, NULL::timestamptz AS created_at, NULL::timestamptz AS occurred_at, NULL::text AS type, NULL::text AS source,
  NULL::text AS event_key, NULL::bytea AS correlation_id, NULL::bytea AS causation_id, NULL::json AS headers, NULL::json AS payload

-- name: scan_keyed
-- Reads each handler's due keyed deliveries after its cursor, in all lanes. `ours` flags the rows in this session's
-- lanes (the bitmap `mask`). The scan does not filter by lane, because the row limit would then not bound its work: it
-- could read a million followers in other sessions' lanes before it finds a match.
SELECT x.*, get_bit(h.mask, x.lane) <> 0 AS ours
FROM unnest(:handlers::smallint[], :keyed_rows::int[], :keyed_at::timestamptz[], :keyed_id::bigint[], :masks::bytea[]) AS h(hid, cap, cat, cid, mask)
CROSS JOIN LATERAL (
  SELECT d.id, d.handler, d.key, d.sequence, d.available_at, d.lane FROM {deliveries} d
  WHERE d.handler = h.hid AND NOT d.dead AND d.key IS NOT NULL AND d.available_at <= :now::timestamptz
    AND (d.available_at, d.id) > (h.cat, h.cid)
  ORDER BY d.available_at, d.id LIMIT h.cap) x
LIMIT :keyed_limit::int

-- name: after_mark
{#marks} AND d.sequence > h.mark{/marks}

-- name: turn
-- The full dispatch cycle, which claims both unkeyed and keyed deliveries. `on_handlers`, `on_keys` and `on_after` list
-- the keys to claim directly, each after a sequence number. `busy_*` list the keys that are in flight or paused.
-- `unkeyed_*` and `keyed_*` give each handler's row limit and cursor. `bytes` limits the total size of the events,
-- which only the last claimed event may exceed.
-- binds: owner now turn running done_at done_ids done_claims expiry always late run_length
-- binds: run_budget busy_handlers busy_keys on_handlers on_keys on_after slots limit handlers
-- binds: masks unkeyed_rows unkeyed_at unkeyed_id keyed_rows keyed_at keyed_id keyed_limit bytes
-- binds: key_marks row_at
{>completed}{>insert_history}, own AS MATERIALIZED (
  -- own: the deliveries that this session holds or is completing, which must not be claimed again.
  SELECT unnest(:running::bigint[] || :done_ids::bigint[]) AS id
), unkeyed AS MATERIALIZED (
  -- unkeyed: the claimable deliveries without a key, ranked within each handler by due time.
  SELECT c.*, row_number() OVER (PARTITION BY c.handler ORDER BY c.available_at, c.id) AS n FROM (
    SELECT x.* FROM unnest(:handlers::smallint[], :unkeyed_rows::int[], :unkeyed_at::timestamptz[], :unkeyed_id::bigint[], :masks::bytea[]) AS h(hid, cap, cat, cid, mask)
    CROSS JOIN LATERAL (
      SELECT d.id, d.event_id, d.handler, d.key, d.sequence, d.lane, d.attempts, d.claims, d.available_at, d.size, d.ctid AS tid
      {>due_unkeyed_rows}) x
    LIMIT :limit::int) c
), scanned AS MATERIALIZED (
  -- scanned: due keyed deliveries in all lanes, read only to discover their keys.
  {>scan_keyed}
), heads AS MATERIALIZED (
  -- heads: the ordering keys that this claim may take, except those in flight or paused. They come from the scan of due
  -- deliveries or from the parameter `on_keys`, which names keys such as those whose run has just ended.
  SELECT u.handler, u.key, max(u.after) AS after, min(u.at) AS at{#marks}, CASE WHEN max(u.after) < 0 THEN {>key_mark} ELSE -1 END AS mark{/marks},
    -- parked_at: the sequence number of the key's first parked dead letter, before which a run must end. The CASE first
    -- checks once whether these handlers have any parked dead letter, which usually saves a lookup per key.
    coalesce(CASE WHEN (SELECT true FROM {deliveries} p WHERE p.handler = ANY(:handlers::smallint[]) AND {>first_parked})
      THEN {>parked_at} END, 9223372036854775807) AS parked_at FROM (
    SELECT handler, key, -1::bigint AS after, available_at AS at FROM scanned WHERE ours
    UNION ALL SELECT c.h, c.k, c.a, NULL FROM unnest(:on_handlers::smallint[], :on_keys::bigint[], :on_after::bigint[]) AS c(h, k, a)) u
  WHERE (u.handler, u.key) NOT IN (SELECT b.h, b.k FROM unnest(:busy_handlers::smallint[], :busy_keys::bigint[]) AS b(h, k))
  GROUP BY 1, 2
), runs AS MATERIALIZED (
  -- runs: for each key, the consecutive due deliveries from its head. A run has at most `run_length` deliveries, and
  -- the keys share `run_budget` followers equally.
  SELECT h.after, h.at, r.* FROM heads h CROSS JOIN LATERAL (
    SELECT x.*, bool_and(x.available_at <= :now::timestamptz) OVER w AS due, bool_and(x.claims = 0) OVER w AS clean, row_number() OVER w AS pos,
      bool_and(x.claims IN (0, coalesce(x.error_id, 0))) OVER w AS rejoins, first_value(x.id) OVER w AS first
    FROM (
      SELECT d.id, d.event_id, d.handler, d.key, d.sequence, d.lane, d.attempts, d.claims, d.available_at, d.size, d.ctid AS tid, d.error_id
      FROM {deliveries} d
      WHERE d.handler = h.handler AND d.key = h.key AND d.key IS NOT NULL AND NOT d.dead AND d.sequence > h.after{>after_mark}
        AND d.sequence < h.parked_at
        AND d.id NOT IN (SELECT id FROM own)
      ORDER BY d.sequence LIMIT least(:run_length::int, 1 + :run_budget::int / (SELECT greatest(1, count(*))::int FROM heads))) x
    WINDOW w AS (ORDER BY x.sequence)) r
  -- `clean` is false from the first delivery of the run that was claimed before. From there on, two rules apply:
  -- - A delivery that was claimed before may have crashed its worker, so it must run alone, as the head (`pos = 1`).
  --   The exception is `rejoins`: every such delivery so far was marked by its worker as safe to run with others.
  -- - The run must start at the key's first pending delivery, which the subquery below checks. The search above skips
  --   sequence numbers up to `h.after`, but an operator may have requeued such earlier deliveries along with this one.
  WHERE r.due AND (r.clean OR (r.pos = 1 OR r.rejoins) AND (h.after < 0 OR r.first = (
    SELECT d.id FROM {deliveries} d
    WHERE d.handler = h.handler AND d.key = h.key AND NOT d.dead{>after_mark} AND d.id <> ALL(:done_ids::bigint[]) ORDER BY d.sequence LIMIT 1)))
), firsts AS MATERIALIZED (
  -- firsts: ranks each handler's claimable keys for its free slots. Keys that continue a run which has just ended come
  -- first, then other keys from the parameter `on_keys` that the scan did not find, then the scanned keys by due time.
  SELECT handler, key, row_number() OVER (PARTITION BY handler ORDER BY after DESC, at NULLS FIRST) AS n FROM runs WHERE pos = 1
), chosen AS MATERIALIZED (
  -- chosen: shares the claim fairly. Within each handler, unkeyed deliveries and keys alternate until the handler's
  -- slots are full. The handlers then take turns until the claim has `limit` runs.
  SELECT z.* FROM (
    SELECT y.handler, y.key, y.id, y.hn, row_number() OVER (ORDER BY y.hn, y.handler) AS rn FROM (
      SELECT x.*, row_number() OVER (PARTITION BY x.handler ORDER BY x.n, x.kind) AS hn FROM (
        SELECT handler, NULL::bigint AS key, id, n, (:turn::bigint % 2)::int AS kind FROM unkeyed
        UNION ALL SELECT handler, key, NULL, n, 1 - (:turn::bigint % 2)::int FROM firsts) x) y
    JOIN unnest(:handlers::smallint[], :slots::int[]) AS s(h, slots) ON s.h = y.handler WHERE y.hn <= s.slots) z
  WHERE z.rn <= :limit::int
), weighed AS MATERIALIZED (
  -- weighed: the deliveries of the chosen runs, each with the total size of the events before it. The unkeyed ones are
  -- looked up in an array, because a join with them would be planned as a nested loop.
  SELECT p.*, sum(p.size) OVER (ORDER BY p.rn, p.pos ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS before FROM (
    SELECT u.rn, 1::bigint AS pos, u.id, u.event_id, u.handler, u.key, u.sequence, u.lane, u.attempts, u.claims, u.available_at, u.size, u.tid
    FROM (SELECT *, array_position(ARRAY(SELECT id FROM chosen ORDER BY rn), id)::bigint AS rn FROM unkeyed OFFSET 0) u WHERE u.rn IS NOT NULL
    UNION ALL
    SELECT c.rn, r.pos, r.id, r.event_id, r.handler, r.key, r.sequence, r.lane, r.attempts, r.claims, r.available_at, r.size, r.tid
    FROM chosen c JOIN runs r ON r.handler = c.handler AND r.key = c.key) p
), picked AS MATERIALIZED (
  -- picked: the deliveries to claim. A delivery is taken if the events before it total less than `bytes`, so the last
  -- event may cross that limit. Events of at most 4096 bytes have no stored `size`, and do not count toward the total.
  SELECT * FROM weighed WHERE before IS NULL OR before < :bytes::bigint ORDER BY rn, pos
), {>recorded}
SELECT (SELECT array_agg(id) FROM done) AS done, {>outcome}, (SELECT count(*) FROM unkeyed) AS unkeyed, {>is_heavy},
  k.handlers, k.rows, k.ours, k.ats, k.ids, k.heads, k.blocked_keys, NULL::boolean[] AS due_keys,
{>no_delivery}
FROM (
  SELECT array_agg(y.handler) AS handlers, array_agg(y.rows) AS rows, array_agg(y.ours) AS ours, array_agg(y.available_at) AS ats,
    array_agg(y.id) AS ids, array_agg((SELECT count(*) FROM firsts f WHERE f.handler = y.handler)) AS heads,
    array_agg(CASE WHEN (SELECT count(*) FROM firsts f WHERE f.handler = y.handler) = 0 THEN (
      SELECT count(DISTINCT s.key) FROM scanned s WHERE s.handler = y.handler
        AND CASE WHEN s.ours THEN s.id NOT IN (SELECT id FROM own) AND s.key <> ALL(:busy_keys::bigint[]) ELSE y.rows >= 1024 END) END) AS blocked_keys
  FROM (SELECT DISTINCT ON (handler) handler, count(*) OVER w AS rows, count(*) FILTER (WHERE ours) OVER w AS ours, available_at, id
    FROM scanned WINDOW w AS (PARTITION BY handler) ORDER BY handler, available_at DESC, id DESC) y) k
UNION ALL
SELECT {>no_summary},
  k.rn, k.id, k.tid, k.handler, k.key, k.sequence, k.lane, k.attempts, k.claims, k.available_at,
  {>picked_events}

-- name: turn_light
-- A dispatch cycle that is far cheaper to plan and run than `turn`. It claims unkeyed deliveries and, with the part
-- `keyed`, deliveries that are alone in their key. If `turn` would have to choose among keys or build a longer run, this
-- statement *declines*: it claims nothing, and `due_keys` is null. Otherwise `due_keys` says of each of `on_keys` whether
-- its first unclaimed delivery is due, or has a null if there is none. `own` lists the unkeyed deliveries after the
-- cursors that the session holds or is completing. In place of `unkeyed`, the summary counts the followers of blocked keys.
-- binds: owner now turn running done_at done_ids done_claims expiry always own busy_handlers busy_keys
-- binds: on_handlers on_keys slots limit handlers masks unkeyed_rows unkeyed_at unkeyed_id keyed_rows keyed_at keyed_id
-- binds: keyed_limit bytes row_at
WITH done AS (
  -- done: deletes the completed deliveries whose fencing tokens are still valid.
  {>delete_done}
  RETURNING d.id{#history}, d.event_id, d.handler, d.attempts, d.available_at{/history}
){>insert_history}, own AS NOT MATERIALIZED (
  SELECT unnest(:own::bigint[]) AS id
), seen AS MATERIALIZED (
  -- seen: the due deliveries after the cursors, each with what to do about it. Subscripts cost less than a wider `unnest`.
  (SELECT x.*, 'take' AS step FROM (
    SELECT hid, (:unkeyed_rows::int[])[n] AS cap, (:unkeyed_at::timestamptz[])[n] AS cat, (:unkeyed_id::bigint[])[n] AS cid, (:masks::bytea[])[n] AS mask
    FROM unnest(:handlers::smallint[]) WITH ORDINALITY AS a(hid, n) OFFSET 0) h
  CROSS JOIN LATERAL (
    SELECT d.id, d.event_id, d.handler, d.key, d.sequence, d.lane, d.attempts, d.claims, d.available_at, d.size, d.ctid AS tid
    {>due_unkeyed_rows}) x
  LIMIT :limit::int)
  UNION ALL
  (SELECT u.*, CASE WHEN get_bit((:masks::bytea[])[h.n], u.lane) = 0 THEN 'skip'{^keyed} ELSE 'decline'{/keyed}{#keyed}
    WHEN u.id = ANY(:done_ids::bigint[]) THEN 'skip'
    WHEN array_positions(:busy_keys::bigint[], u.key) && array_positions(:busy_handlers::smallint[], u.handler) THEN 'skip'
    ELSE (
      -- o: the key's first other delivery, if it has one.
      SELECT CASE WHEN {>parked_at} < least(o.sequence, u.sequence) THEN 'blocked' WHEN o.sequence IS NULL THEN 'take'
        WHEN o.sequence < u.sequence AND o.available_at > :now::timestamptz THEN 'blocked' ELSE 'decline' END
      FROM (SELECT) one LEFT JOIN (
        SELECT o.sequence, o.available_at FROM {deliveries} o
        WHERE o.handler = u.handler AND o.key = u.key AND NOT o.dead AND o.id <> u.id AND (o.sequence > u.sequence OR o.id <> ALL(:done_ids::bigint[]))
        ORDER BY o.sequence LIMIT 1) o ON true){/keyed} END
  FROM unnest(:handlers::smallint[]) WITH ORDINALITY AS h(hid, n)
  CROSS JOIN LATERAL (
    SELECT d.id, d.event_id, d.handler, d.key, d.sequence, d.lane, d.attempts, d.claims, d.available_at, d.size, d.ctid FROM {deliveries} d
    WHERE d.handler = h.hid AND NOT d.dead AND d.key IS NOT NULL AND d.available_at <= :now::timestamptz
      AND (d.available_at, d.id) > ((:keyed_at::timestamptz[])[h.n], (:keyed_id::bigint[])[h.n])
    ORDER BY d.available_at, d.id LIMIT (:keyed_rows::int[])[h.n]) u
  LIMIT :keyed_limit::int)
), verdict AS MATERIALIZED (
  -- verdict: whether the keyed scan was complete, and all that can be claimed fits the limits.
  SELECT count(*) FILTER (WHERE step = 'take') AS picks, count(*) FILTER (WHERE step = 'blocked') AS blocked,
    (bool_or(step = 'decline') OR count(key) >= :keyed_limit::int
    OR count(*) FILTER (WHERE step = 'take') > :limit::int OR sum(size) FILTER (WHERE step = 'take') >= :bytes::bigint{#keyed}
    OR count(*) > 1 AND EXISTS (SELECT FROM seen s WHERE (:slots::int[])[array_position(:handlers::smallint[], s.handler)]
      < cardinality(array_positions(array_agg(seen.handler) FILTER (WHERE seen.step = 'take'), s.handler))){/keyed}) IS NOT TRUE AS accepts
  FROM seen
), picked AS MATERIALIZED (
  SELECT * FROM seen WHERE step = 'take' AND (SELECT accepts FROM verdict)
), {>recorded}
SELECT ARRAY(SELECT id FROM done) AS done, (SELECT turn FROM place) AS turn, (SELECT tid FROM rec) AS recorded,
  CASE WHEN accepts THEN picks ELSE 0 END AS picks, blocked, false AS heavy,
  {>no_scan},
  CASE WHEN accepts THEN {^keyed}ARRAY[]::boolean[]{/keyed}{#keyed}ARRAY(
    SELECT (SELECT d.available_at <= :now::timestamptz FROM {deliveries} d
      WHERE d.handler = (:on_handlers::smallint[])[k.n] AND d.key = k.key AND NOT d.dead AND d.id <> ALL(:running::bigint[]) AND d.id <> ALL(:done_ids::bigint[])
      ORDER BY d.sequence LIMIT 1)
    FROM unnest(:on_keys::bigint[]) WITH ORDINALITY AS k(key, n) ORDER BY k.n){/keyed} END AS due_keys,
{>no_delivery}
FROM verdict
UNION ALL
SELECT {>no_summary},
  k.id, k.id, k.tid, k.handler, k.key, k.sequence, k.lane, k.attempts, k.claims, k.available_at,
  {>picked_events}

-- name: settle_turn
-- A dispatch cycle that only completes deliveries and renews the lease, without claiming.
-- binds: owner now turn running done_at done_ids done_claims expiry always late row_at
{>completed}{>insert_history}, {>session_row}, rec AS (
  -- rec: renews the lease and writes the in-flight list, if requested and the statement number is not outdated.
  {>renew_session} in_flight = :running::bigint[]
  WHERE s.ctid = (SELECT tid FROM place) AND s.owner = :owner AND s.turn < :turn::bigint AND :always::boolean
  RETURNING s.ctid AS tid
)
SELECT (SELECT array_agg(id) FROM done) AS done, (SELECT turn FROM place) AS turn,
  (SELECT tid FROM rec) AS recorded

-- name: loose
-- A loose index scan that returns the heads of up to `keys` ordering keys of a handler, in key order after the key
-- `behind`, without reading their followers. A head that waits behind a parked dead letter is reported with the due
-- time infinity.
-- binds: handler behind keys
WITH RECURSIVE k AS (
  (SELECT d.handler, d.key, d.sequence, d.available_at, d.lane, 1 AS n FROM {deliveries} d
   WHERE d.handler = :handler AND d.key > :behind AND d.key IS NOT NULL AND NOT d.dead ORDER BY d.handler, d.key, d.sequence LIMIT 1)
  UNION ALL
  SELECT x.*, k.n + 1 FROM k CROSS JOIN LATERAL (
    SELECT d.handler, d.key, d.sequence, d.available_at, d.lane FROM {deliveries} d
    WHERE d.handler = :handler AND d.key > k.key AND d.key IS NOT NULL AND NOT d.dead ORDER BY d.handler, d.key, d.sequence LIMIT 1) x
  WHERE k.n < :keys
)
SELECT key, CASE WHEN (SELECT true FROM {deliveries} p WHERE p.handler = :handler AND {>first_parked}) IS TRUE
  AND {>parked_at} < u.sequence THEN 'infinity' ELSE u.available_at END AS available_at, lane FROM k u
