-- Statements that delete events and dead letters whose retention period has passed, and that erase payloads.

-- name: is_unfinished
-- Whether the event `e` has a pending or processing delivery, or parks a key. No index lists an event's deliveries, so
-- they are looked up by the event's due time, by its key, and in the index of deliveries whose due time may have
-- changed (`claims > 0` or `moved`). That last index is incomplete during a schema upgrade, which the row `backfill` in
-- `meta` indicates. To be safe, every event then counts as unfinished.
(EXISTS (SELECT 1 FROM {meta} WHERE name = 'backfill')
  OR EXISTS (SELECT 1 FROM {ready} d INDEXED BY {ready_moved} WHERE d.seq = e.seq AND (d.claims > 0 OR d.moved = 1) AND d.key IS NULL)
  OR EXISTS (SELECT 1 FROM json_each(e.handlers) h
    WHERE EXISTS (SELECT 1 FROM {ready} d WHERE d.handler = h.value AND d.due_at = coalesce(e.due_at, e.created_at) AND d.seq = e.seq)
      OR EXISTS (SELECT 1 FROM {ready} d INDEXED BY {ready_key} WHERE d.handler = h.value AND d.key = e.key AND d.seq = e.seq)
      OR EXISTS (SELECT 1 FROM {waiting} d WHERE d.handler = h.value AND d.key = e.key AND d.seq = e.seq)))

-- name: has_dead_letter
EXISTS (SELECT 1 FROM {dead} d WHERE d.seq = e.seq)

-- name: purge_candidates
-- Finds the events that a purge may delete, among the next `limit`. Returns for each event:
-- - its sequence number;
-- - its list of handlers if it may be deleted, otherwise null. The delete skips the event if this list has changed;
-- - whether it was stored at or after the retention cutoff `before`.
--
-- Reading `handlers` is expensive, because SQLite stores it behind the payload. `CASE` ensures that the cheap
-- conditions are tested first, which `AND` would not.
SELECT e.seq, CASE WHEN coalesce(c.completed_at, e.created_at) >= :before THEN NULL WHEN {>has_dead_letter} THEN NULL
    WHEN (c.seq IS NOT NULL OR e.created_at + :slack < :before OR e.handlers = '[]') AND NOT {>is_unfinished} THEN e.handlers END,
  e.created_at >= :before
FROM {events} e LEFT JOIN {event_completions} c ON c.seq = e.seq
WHERE e.seq > :after ORDER BY e.seq LIMIT :limit + 0;

-- name: purge_skip_recent
-- Lets a purge skip events that are too recent to delete. It checks every 2,000th event after the position `after`,
-- until it finds one that was stored before the retention cutoff `before`. Returns the `seq` of the last checked event
-- that was too recent, or `after` if there was none. The purge continues from there.
WITH RECURSIVE recent (seq) AS (
  SELECT :after UNION ALL
  SELECT (SELECT CASE WHEN e.created_at >= :before THEN e.seq END FROM {events} e WHERE e.seq >= recent.seq + 2000 ORDER BY e.seq LIMIT 1)
  FROM recent WHERE recent.seq IS NOT NULL)
SELECT max(seq) FROM recent;

-- name: purge_events
-- `events` is a JSON object with each event's `seq` and the list of handlers that it must still have.
DELETE FROM {events} WHERE seq IN (SELECT e.seq FROM json_each(:events) j CROSS JOIN {events} e ON e.seq = CAST(j.key AS INTEGER)
  WHERE e.handlers = j.value AND e.seq < (SELECT max(seq) FROM {events}));
DELETE FROM {event_completions} WHERE seq IN ({>purged_events});
DELETE FROM {completed_deliveries} WHERE seq IN ({>purged_events});

-- name: purged_events
SELECT CAST(j.key AS INTEGER) FROM json_each(:events) j WHERE NOT EXISTS (SELECT 1 FROM {events} e WHERE e.seq = CAST(j.key AS INTEGER))

-- name: purge_old_dead
SELECT seq, handler, claims FROM {dead} l WHERE died_at < :before AND NOT {>is_parked} ORDER BY died_at LIMIT :limit + 0;

-- name: purge_dead
DELETE FROM {dead} AS l WHERE seq = :seq AND handler = :handler AND claims = :claims AND died_at < :before AND NOT {>is_parked};
UPDATE {events} SET removed = concat(removed, :handler, char(10)) WHERE seq = :seq AND changes() > 0 AND :claims < {>rerun_claims};

-- name: finished_events
-- The events among `ids`, a JSON list of hexadecimal ids, whose payloads can be erased: they are not erased yet and
-- have no unfinished delivery. An erased event is recognized by its placeholder headers, `:headers`. With `keeps_dead`,
-- events with a dead letter are left out too.
-- binds: ids headers keeps_dead
SELECT e.seq, e.handlers FROM {events} e WHERE e.id IN (SELECT unhex(value) FROM json_each(:ids)) AND e.headers <> :headers
  AND NOT {>is_unfinished} AND NOT (:keeps_dead AND {>has_dead_letter});

-- name: secure_delete
-- `FAST` overwrites deleted rows only in pages that SQLite writes anyway. `ON` also overwrites freed pages, which would make a purge
-- write a hundred times more.
PRAGMA secure_delete = {#on}ON{/on}{#fast}FAST{/fast};

-- name: erase_event
UPDATE {events} SET payload = :payload, headers = :headers WHERE seq = :seq AND handlers = :handlers;

-- name: clear_errors
-- Clears the errors that the completion history keeps for the erased events among `ids`.
UPDATE {completed_deliveries} SET last_error = NULL WHERE last_error IS NOT NULL
  AND seq IN (SELECT seq FROM {events} WHERE id IN (SELECT unhex(value) FROM json_each(:ids)) AND headers = :headers);

-- name: unerased_events
-- The last column is true for an event to leave out.
SELECT seq, id, headers = :headers OR handlers = '[]' FROM {events} WHERE seq > :after ORDER BY seq LIMIT :limit + 0;
