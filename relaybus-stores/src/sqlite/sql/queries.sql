-- The admin queries, used by `operate/`. Values that must be consistent with each other are read by one statement, and
-- therefore from one snapshot.
--
-- Preserve these properties of the query plans:
-- - A page is limited in a subquery before it is joined and sorted.
-- - Distinct handlers and error groups (`error_id`, called "kinds" here) are found by a skip scan: a recursive query
--   seeks to the next value, one column at a time. Comparing both columns at once, as in
--   `(handler, error_id) > (?, ?)`, would make SQLite read every row of each group.
-- - Partial indexes are forced with `INDEXED BY`, because the primary key starts with the same columns and looks
--   equally good to the planner.

-- name: from_ready
SELECT d.handler, d.seq, d.key, d.due_at, d.claims, d.attempts, d.session, d.last_error, d.failures, NULL AS died_at,
  NULL AS error_id, 0 AS follows FROM

-- name: from_waiting
SELECT d.handler, d.seq, d.key, d.due_at, d.claims, d.attempts, NULL AS session, d.last_error, d.failures, NULL AS died_at,
  NULL AS error_id, 1 AS follows FROM

-- name: from_dead
SELECT d.handler, d.seq, d.key, d.due_at, d.claims, d.attempts, NULL AS session, d.last_error, d.failures, d.died_at,
  d.error_id, 0 AS follows FROM

-- name: delivery
-- The columns that admin queries return for a delivery, which `delivery` in `operate/rows.rs` decodes. `l` is the
-- delivery's row from `ready`, `waiting` or `dead`, and `e` is its event.
l.handler, l.seq, l.key, l.due_at, l.claims, l.attempts, l.session, l.last_error, l.died_at, l.error_id, l.follows,
  l.died_at IS NOT NULL AND {>is_parked} AS is_parked,
  (SELECT group_concat(value, char(10)) FROM json_each(l.failures)) AS failures,
  (SELECT owner FROM {sessions} WHERE id = l.session) AS owner, {>event_of_delivery}

-- name: event_of_delivery
-- If an operator has deleted the event, placeholders keep its deliveries in the lists, so that they can be discarded.
coalesce(e.id, CAST(x'00' || 'deleted-event-at-' || l.seq AS BLOB)) AS id, coalesce(e.type, 'deleted') AS type,
  coalesce(e.created_at, l.due_at) AS created_at

-- name: with_event
l LEFT JOIN {events} e ON e.seq = l.seq

-- name: page_unfinished
-- A page of a handler's unfinished deliveries. The list starts with heads and deliveries without a key (`ready`),
-- ordered by (`due_at`, `seq`), and continues with followers (`waiting`), ordered by (`key`, `seq`). The parameters
-- `due_at`, `key` and `seq` hold the position of the previous page's last row. The parameter `key` is empty unless that
-- row was a follower.
-- binds: handler due_at key seq limit
SELECT {>delivery} FROM (
  SELECT * FROM ({>from_ready} {ready} d WHERE :key = '' AND handler = :handler AND (due_at, seq) > (:due_at, :seq)
    AND {>is_no_marker} ORDER BY due_at, seq LIMIT :limit + 0)
  UNION ALL SELECT * FROM ({>from_waiting} {waiting} d WHERE handler = :handler AND (key, seq) > (:key, :seq)
    AND {>is_no_marker} ORDER BY key, seq LIMIT :limit + 0)) {>with_event}
ORDER BY l.follows, CASE WHEN l.follows THEN l.key ELSE l.due_at END, l.seq LIMIT :limit + 0;

-- name: page_key
SELECT {>delivery} FROM (
  {>from_ready} {ready} d INDEXED BY {ready_key} WHERE handler = :handler AND key = :key AND seq > :seq AND {>is_no_marker}
  UNION ALL SELECT * FROM ({>from_waiting} {waiting} d WHERE handler = :handler AND key = :key AND seq > :seq
    AND {>is_no_marker} ORDER BY seq LIMIT :limit + 0)) {>with_event}
ORDER BY l.seq LIMIT :limit + 0;

-- name: page_failing
SELECT {>delivery} FROM ({>from_ready} {ready} d INDEXED BY {ready_failing}
  WHERE handler = :handler AND (due_at, seq) > (:due_at, :seq) AND attempts > 0 AND key IS NOT NULL
  ORDER BY due_at, seq LIMIT :limit + 0) {>with_event}
ORDER BY l.due_at, l.seq;

-- name: page_dead
-- A page of a handler's dead letters in one error group, newest first.
SELECT {>delivery} FROM ({>from_dead} {dead} d INDEXED BY {dead_kind}
  WHERE handler = :handler AND error_id = :error_id AND died_at >= :since AND (died_at, seq) < (:died_at, :seq)
  ORDER BY died_at DESC, seq DESC LIMIT :limit + 0) {>with_event}
ORDER BY l.died_at DESC, l.seq DESC;

-- name: page_dead_in_order
-- A page of dead letters in event order. It follows the primary key, so all pages together scan the table once. The
-- unary `+` stops SQLite from using a secondary index, with which every page would sort the whole range.
SELECT {>delivery} FROM ({>from_dead} {dead} d
  WHERE +handler = :handler AND +error_id BETWEEN :first_kind AND :last_kind AND +died_at BETWEEN :since AND :until AND seq > :seq
  ORDER BY seq LIMIT :limit + 0) {>with_event}
ORDER BY l.seq;

-- name: error_groups
-- Lists the error groups (dead letters with a similar error, which share an `error_id`) of a handler in ascending
-- order, at most `most` of them. `place` numbers them from 1. A row with a null `error_id` marks the end.
WITH RECURSIVE kinds (error_id, place) AS (
  SELECT (SELECT min(error_id) FROM {dead} WHERE handler = :handler AND error_id BETWEEN :first_kind AND :last_kind), 1
  UNION ALL SELECT (SELECT min(error_id) FROM {dead} WHERE handler = :handler AND error_id > k.error_id AND error_id <= :last_kind),
    place + 1 FROM kinds k WHERE k.error_id IS NOT NULL AND place < :most)

-- name: of_error_group
{dead} d INDEXED BY {dead_kind} WHERE d.handler = :handler AND d.error_id = k.error_id AND d.died_at BETWEEN :since AND :until

-- name: dead_error_groups
-- The error groups (dead letters with a similar error, which share an `error_id`) that have a dead letter in the time
-- range. If the scan stops at its limit of `most` groups, the last scanned group is returned too and flagged, so that
-- the next page can continue there.
-- binds: handler first_kind last_kind since until most limit
{>error_groups}
SELECT error_id, place = :most FROM kinds k
WHERE error_id IS NOT NULL AND (place = :most OR EXISTS (SELECT 1 FROM {>of_error_group})) LIMIT :limit + 0;

-- name: count_dead
-- Counts up to `most` of a handler's dead letters in a range of times and error groups. The second column is the number
-- of error groups scanned, which is also limited to `most`. If either column reaches `most`, the count of dead letters
-- is only a lower bound.
-- binds: handler first_kind last_kind since until most
{>error_groups}
SELECT count(*), (SELECT count(error_id) FROM kinds) FROM (SELECT 1 FROM kinds k CROSS JOIN {>of_error_group} LIMIT :most + 0);

-- name: handlers_with_dead_letters
-- Lists the distinct handlers that have dead letters, with one index seek each. A row with a null marks the end.
bereaved (handler) AS (SELECT (SELECT min(handler) FROM {dead})
  UNION ALL SELECT (SELECT min(handler) FROM {dead} WHERE handler > b.handler) FROM bereaved b WHERE b.handler IS NOT NULL)

-- name: dead_groups
-- binds: most limit handler
WITH RECURSIVE {^of_handler}{>handlers_with_dead_letters}{/of_handler}{#of_handler}bereaved (handler) AS (SELECT :handler){/of_handler},
kinds (handler, error_id) AS (
  SELECT handler, (SELECT min(error_id) FROM {dead} WHERE handler = b.handler) FROM bereaved b
  UNION ALL SELECT handler, (SELECT min(error_id) FROM {dead} WHERE handler = k.handler AND error_id > k.error_id)
    FROM kinds k WHERE k.error_id IS NOT NULL)
SELECT handler, error_id, (SELECT count(*) FROM (SELECT 1 FROM {>of_group} LIMIT :most + 0)),
  (SELECT min(died_at) FROM {>of_group}), (SELECT max(died_at) FROM {>of_group})
FROM kinds k WHERE error_id IS NOT NULL LIMIT :limit + 0;

-- name: of_group
{dead} INDEXED BY {dead_kind} WHERE handler = k.handler AND error_id = k.error_id

-- name: queues
-- Counts each handler's deliveries by state. Every handler with followers also has a head in `ready`, so `ready` and
-- `dead` together yield all handlers. The followers' table, `waiting`, has no index by due time, because every publish
-- would have to update it. The query therefore reads a handler's followers in one pass, up to the limit `most`, and
-- splits them into due and not yet due.
WITH RECURSIVE {>handlers_with_dead_letters},
busy (handler) AS (SELECT (SELECT min(handler) FROM {ready})
  UNION ALL SELECT (SELECT min(handler) FROM {ready} WHERE handler > b.handler) FROM busy b WHERE b.handler IS NOT NULL),
counted AS MATERIALIZED (SELECT handler,
  (SELECT count(*) FROM (SELECT 1 FROM {ready} WHERE handler = h.handler AND due_at <= :now AND session IS NULL LIMIT :most + 0)) AS due,
  (SELECT count(*) FROM (SELECT 1 FROM {ready} d WHERE handler = h.handler AND due_at > :now AND session IS NULL
    AND {>is_no_marker} LIMIT :most + 0)) AS later,
  CASE WHEN :exact THEN (SELECT count(*) FROM {ready} WHERE handler = h.handler AND session IS NOT NULL) ELSE 0 END AS processing,
  (SELECT count(*) FROM (SELECT 1 FROM {dead} WHERE handler = h.handler LIMIT :most + 0)) AS dead,
  (SELECT due_at FROM {ready} WHERE handler = h.handler AND due_at <= :now AND session IS NULL ORDER BY due_at LIMIT 1) AS oldest,
  (SELECT json_array(count(*), count(*) FILTER (WHERE due_at > :now), min(due_at))
    FROM (SELECT due_at FROM {waiting} d WHERE handler = h.handler AND {>is_no_marker} LIMIT :most + 0)) AS behind
  FROM (SELECT handler FROM busy UNION SELECT handler FROM bereaved) h WHERE handler IS NOT NULL)
SELECT handler, due, later, processing, dead, oldest, behind ->> 0 AS followers, behind ->> 1 AS later_followers, behind ->> 2 AS oldest_follower
FROM counted;

-- name: count_retries
-- Reads up to `most` unclaimed deliveries that are due after `after`. Returns how many are retries, and how many it
-- read.
-- binds: handler after most
SELECT count(*) FILTER (WHERE attempts > 0), count(*) FROM (SELECT attempts FROM {ready} d
  WHERE handler = :handler AND due_at > :after AND session IS NULL AND {>is_no_marker} LIMIT :most + 0);

-- name: count_completed
SELECT count(*) FROM {completed_deliveries};

-- name: chain
-- binds: handler key seq most
SELECT {>delivery},
  (l.seq < :seq) + (SELECT count(*) FROM (
    SELECT 1 FROM {waiting} WHERE handler = :handler AND key = :key AND seq < :seq LIMIT :most + 0)) AS ahead,
  (l.seq > :seq) + (SELECT count(*) FROM (
    SELECT 1 FROM {waiting} WHERE handler = :handler AND key = :key AND seq > :seq LIMIT :most + 0)) AS behind
FROM ({>from_ready} {ready} d INDEXED BY {ready_key} WHERE handler = :handler AND key = :key AND {>is_no_marker}
  UNION ALL {>from_dead} {ready} r INDEXED BY {ready_key} CROSS JOIN {dead} d ON d.seq = r.seq AND d.handler = r.handler
    WHERE r.handler = :handler AND r.key = :key AND r.claims < 0) {>with_event};

-- name: locate_deliveries
-- The deliveries of these events. No index lists all deliveries of an event, so the `UNION` tries each
-- place: `ready` at the original due time, `ready` at a changed due time, `ready` as the head of the key, `waiting` and
-- `dead`.
WITH sought AS MATERIALIZED (SELECT h.value AS handler, e.seq, e.key, coalesce(e.due_at, e.created_at) AS due_at
  FROM {events} e CROSS JOIN json_each(e.handlers) h
  WHERE e.id IN (SELECT unhex(value) FROM json_each(:ids)))
SELECT {>delivery} FROM (
  {>from_ready} sought s CROSS JOIN {ready} d WHERE d.handler = s.handler AND d.due_at = s.due_at AND d.seq = s.seq
    AND {>is_no_marker}
  UNION {>from_ready} sought s CROSS JOIN {ready} d INDEXED BY {ready_moved}
    WHERE d.seq = s.seq AND d.handler = s.handler AND (d.claims > 0 OR d.moved = 1) AND d.key IS NULL
  UNION {>from_ready} sought s CROSS JOIN {ready} d INDEXED BY {ready_key} WHERE d.handler = s.handler AND d.key = s.key AND d.seq = s.seq
    AND {>is_no_marker}
  UNION {>from_waiting} sought s CROSS JOIN {waiting} d WHERE d.handler = s.handler AND d.key = s.key AND d.seq = s.seq
    AND {>is_no_marker}
  UNION {>from_dead} sought s CROSS JOIN {dead} d WHERE d.seq = s.seq AND d.handler = s.handler) {>with_event};

-- name: body
-- The headers and the payload, unless they exceed `largest_body`.
CASE WHEN octet_length(e.headers) + octet_length(e.payload) <= :largest_body THEN e.headers ELSE '{}' END,
  CASE WHEN octet_length(e.headers) + octet_length(e.payload) <= :largest_body THEN e.payload ELSE '' END

-- name: event
e.id, e.created_at, e.occurred_at, e.type, e.source, e.key, e.correlation, e.causation, {>body}, e.seq, e.removed, e.handed_over,
  (SELECT group_concat(value, char(10)) FROM json_each(e.handlers)) AS handlers

-- name: events_by_id
SELECT {>event} FROM {events} e WHERE e.id IN (SELECT unhex(value) FROM json_each(:ids)) LIMIT :limit + 0;

-- name: events_between
-- Finds events by id prefix, given as a range of stored ids from `low` to `high`. It returns only UUIDs (16 bytes) if
-- `uuids` is set, and otherwise only other ids. Other ids are stored with a leading zero byte, so they can fill the low
-- end of a range of UUIDs. The scan reads at most `most` ids, and therefore runs in descending order: an ascending scan
-- could reach that limit before it reached the UUIDs.
SELECT {>event} FROM (SELECT seq, id FROM {events} WHERE id BETWEEN :low AND :high ORDER BY id DESC LIMIT :most + 0) {>with_event}
WHERE (length(l.id) = 16) = :uuids LIMIT :limit + 0;

-- name: events_newest
SELECT {>event} FROM {events} e WHERE e.seq < :seq ORDER BY e.seq DESC LIMIT :limit + 0;

-- name: ids_of_key
-- The events with this key among the next `window` events, and then the last of that window if it is full. SQLite reads
-- only as far as it needs for `limit` rows.
-- binds: seq window key limit
SELECT id, seq, 1 FROM (SELECT id, seq, key FROM {events} WHERE seq < :seq ORDER BY seq DESC LIMIT :window + 0) WHERE key = :key
UNION ALL SELECT id, seq, 0 FROM (SELECT id, seq FROM {events} WHERE seq < :seq ORDER BY seq DESC LIMIT 1 OFFSET :window - 1)
LIMIT :limit + 0;

-- name: has_timers
SELECT 1 FROM sqlite_schema WHERE name = '{timers}';

-- name: sessions
SELECT owner, expires_at, (SELECT group_concat(value, char(10)) FROM json_each(handlers)) AS handlers,
  EXISTS (SELECT 1 FROM {meta} WHERE name = 'clock' AND value = :clock) AS same_clock
FROM {sessions} WHERE expires_at >= 0;

-- name: pauses
SELECT handler, key, since, actor, reason FROM {pauses} ORDER BY handler, tenant, key;

-- name: records
SELECT {>record} FROM {actions} WHERE number < :before ORDER BY number DESC LIMIT :limit + 0;

-- name: unfinished_records
SELECT {>record} FROM {actions} WHERE finished = 0 ORDER BY number DESC;

-- name: record
number, body, steps, count, finished

-- name: reports
SELECT at, name, body FROM {reports} WHERE kind = :kind AND at >= :since AND at < :until ORDER BY at DESC LIMIT :limit + 0;

-- name: state
SELECT name, body FROM {reports} WHERE kind = :kind AND at = 0 AND name >= :prefix AND name < :prefix || char(127);

-- name: put_reports
-- Stores workers' status reports and metrics for the admin tools. `rows` is a JSON list of `[kind, at, name, body]`.
INSERT INTO {reports} (kind, at, name, body) SELECT value ->> 0, value ->> 1, value ->> 2, value ->> 3 FROM json_each(:rows) WHERE true
ON CONFLICT (kind, at, name) DO UPDATE SET body = excluded.body WHERE :replace;

-- name: delete_reports
DELETE FROM {reports} WHERE kind = :kind AND at >= :since AND at < :until AND (:name IS NULL OR name = :name);
