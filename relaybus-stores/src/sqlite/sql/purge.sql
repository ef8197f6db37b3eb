-- Deleting what is past its retention.

-- name: purge_candidates
-- Events of a range that may be deleted.
SELECT e.seq, e.handlers,
  coalesce(c.completed_at, CASE WHEN e.handlers = '[]' THEN e.created_at ELSE e.created_at + :slack END) < :before
FROM {events} e LEFT JOIN {event_completions} c ON c.seq = e.seq
WHERE e.seq > :after ORDER BY e.seq LIMIT :limit + 0;

-- name: purge_busy
-- Numbers of a range that still have deliveries; reads all of them, outside any lock.
SELECT seq FROM {ready} WHERE seq BETWEEN :first AND :last
UNION SELECT seq FROM {waiting} WHERE seq BETWEEN :first AND :last
UNION SELECT seq FROM {dead} WHERE seq BETWEEN :first AND :last;

-- name: purge_event
DELETE FROM {events} WHERE seq = :seq AND handlers = :handlers AND seq < (SELECT max(seq) FROM {events});
DELETE FROM {event_completions} WHERE seq = :seq AND NOT EXISTS (SELECT 1 FROM {events} WHERE seq = :seq);
DELETE FROM {completed_deliveries} WHERE seq = :seq AND NOT EXISTS (SELECT 1 FROM {events} WHERE seq = :seq);

-- name: purge_old_dead
SELECT seq, handler FROM {dead} l WHERE died_at < :before AND NOT {>is_parked} ORDER BY died_at LIMIT :limit + 0;

-- name: purge_dead
DELETE FROM {dead} AS l WHERE seq = :seq AND handler = :handler AND died_at < :before AND NOT {>is_parked};

-- name: finished_events
-- The unerased events among `ids`, a JSON list of hexadecimal ids, that no delivery needs. It reads all unfinished
-- deliveries, in one snapshot and outside any lock.
-- binds: ids headers keeps_dead
WITH wanted AS MATERIALIZED (
  SELECT seq, handlers FROM {events} WHERE id IN (SELECT unhex(value) FROM json_each(:ids)) AND headers <> :headers)
SELECT seq, handlers FROM wanted w
WHERE seq NOT IN (SELECT seq FROM {ready} WHERE +seq IN (SELECT seq FROM wanted)
    UNION ALL SELECT seq FROM {waiting} WHERE +seq IN (SELECT seq FROM wanted))
  AND NOT (:keeps_dead AND EXISTS (SELECT 1 FROM {dead} d WHERE d.seq = w.seq));

-- name: erase_event
UPDATE {events} SET payload = :payload, headers = :headers WHERE seq = :seq AND handlers = :handlers;

-- name: unerased_events
SELECT seq, id, headers = :headers FROM {events} WHERE seq > :after ORDER BY seq LIMIT :limit + 0;
