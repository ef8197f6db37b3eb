-- Parked keys. `operate/parked.rs` describes the markers.

-- name: never
9223372036854775807

-- name: is_parked
-- Whether the dead letter `l` has a marker.
(EXISTS (SELECT 1 FROM {ready} m WHERE m.handler = l.handler AND m.due_at = {>never} AND m.seq = l.seq)
    OR EXISTS (SELECT 1 FROM {waiting} m WHERE m.handler = l.handler AND m.key = l.key AND m.seq = l.seq))

-- name: is_no_marker
-- Whether the row `d` of `ready` or `waiting` is a delivery.
(d.claims >= 0 OR NOT EXISTS (SELECT 1 FROM {dead} m WHERE m.seq = d.seq AND m.handler = d.handler))

-- name: unpark
-- Deletes the markers of dead letters that are about to be requeued or discarded.
DELETE FROM {ready} WHERE (handler, due_at, seq) IN (SELECT d.handler, {>never}, d.seq FROM {>as_read});
DELETE FROM {waiting} WHERE (handler, key, seq) IN (SELECT d.handler, d.key, d.seq FROM {>as_read});

-- name: page_parked
SELECT {>delivery} FROM ({>from_dead} {ready} r CROSS JOIN {dead} d ON d.seq = r.seq AND d.handler = r.handler
  WHERE r.handler = :handler AND r.due_at = {>never} AND r.seq > :seq ORDER BY r.seq LIMIT :limit + 0) {>with_event}
ORDER BY l.seq;

-- name: hand_over_parked
-- A dead letter moves in the same transaction as its marker, and before their event lists the new handler.
UPDATE {dead} SET handler = :to WHERE (seq, handler) IN (
  SELECT l.seq, l.handler FROM ({>handed}) {>with_event} WHERE l.claims < 0 AND {>never_had});
DELETE FROM {dead} WHERE (seq, handler) IN (SELECT seq, handler FROM ({>handed}) WHERE claims < 0);
