-- Statements that read what has become of deliveries, and that let handled ones run again. In the fragments, `e` is an event and
-- `asked.handler` a handler.
--
-- Invariant: an event has at most one delivery for a handler. `deliver_again` holds the write lock, so no delivery can end or
-- begin between its statements.
-- - A purge or an erasure has selected the event without that lock. Each skips an event whose column `handlers` has changed since.
--   The list stays the same, so its JSON text gains a space.
-- - A worker repeats the first delivery's completion. The new delivery does not belong to its session.

-- name: delivery_facts
-- `rows` is a JSON list of `[event id in hexadecimal, handler]`.
SELECT {>delivery_is_dead}, {>lists_handler}, {>lists_removal}, instr(concat(char(10), e.handed_over), {>handler_line}) > 0
FROM (SELECT key AS place, unhex(value ->> 0) AS id, value ->> 1 AS handler FROM json_each(:rows)) asked
LEFT JOIN {events} e ON e.id = asked.id ORDER BY asked.place;

-- name: deliver_again
-- Adds the deliveries as `deliver` does.
-- binds: to now ids erased
UPDATE {events} SET handlers = handlers || ' ' WHERE seq IN (SELECT e.seq FROM {>handled_events});
DELETE FROM {completed_deliveries} WHERE handler = :to AND seq IN (SELECT e.seq FROM {>handled_events});
INSERT INTO {place} (handler, due_at, seq, claims, attempts, key, moved)
SELECT :to, coalesce(e.due_at - (e.unordered IS 2), :now), e.seq, {>rerun_claims}, 0, CASE WHEN e.unordered IS NULL THEN e.key END, 1 FROM {>handled_events};

-- name: rerun_claims
-- `RERUN_CLAIMS`. The removal of a rerun is not recorded, because its event stays handled.
(1 << 30)

-- name: handled_events
(SELECT :to AS handler) asked CROSS JOIN {events} e WHERE e.id IN (SELECT unhex(value) FROM json_each(:ids)) AND e.headers <> :erased
  AND {>lists_handler} AND NOT {>lists_removal} AND {>delivery_is_dead} IS NULL

-- name: delivery_is_dead
-- Null if the delivery is neither dead nor unfinished. It uses the lookups of `is_unfinished` in `purge.sql`.
(CASE WHEN EXISTS (SELECT 1 FROM {dead} d WHERE d.seq = e.seq AND d.handler = asked.handler) THEN 1
  WHEN EXISTS (SELECT 1 FROM {ready} d WHERE d.handler = asked.handler AND d.due_at = coalesce(e.due_at, e.created_at) AND d.seq = e.seq)
    OR EXISTS (SELECT 1 FROM {ready} d INDEXED BY {ready_moved}
      WHERE d.seq = e.seq AND d.handler = asked.handler AND (d.claims > 0 OR d.moved = 1) AND d.key IS NULL)
    OR EXISTS (SELECT 1 FROM {ready} d INDEXED BY {ready_key} WHERE d.handler = asked.handler AND d.key = e.key AND d.seq = e.seq)
    OR EXISTS (SELECT 1 FROM {waiting} d WHERE d.handler = asked.handler AND d.key = e.key AND d.seq = e.seq)
    OR EXISTS (SELECT 1 FROM {meta} WHERE name = 'backfill') THEN 0 END)

-- name: lists_handler
EXISTS (SELECT 1 FROM json_each(e.handlers) h WHERE h.value = asked.handler)

-- name: lists_removal
(instr(concat(char(10), e.removed), {>handler_line}) > 0)

-- name: handler_line
concat(char(10), asked.handler, char(10))
