-- Statements for parked keys, which a dead letter blocks. The dead letter leaves a marker row, which is never due, in
-- `ready` or `waiting`, so that later deliveries of the key wait behind it. See `operate/parked.rs`.

-- name: never
9223372036854775807

-- name: is_parked
-- Whether the dead letter `l` parks its key. If so, it has a marker row: a placeholder in `ready` or `waiting` that is
-- never due, and behind which the key's later deliveries wait.
(EXISTS (SELECT 1 FROM {ready} m WHERE m.handler = l.handler AND m.due_at = {>never} AND m.seq = l.seq)
    OR EXISTS (SELECT 1 FROM {waiting} m WHERE m.handler = l.handler AND m.key = l.key AND m.seq = l.seq))

-- name: is_no_marker
-- Whether the row `d` of `ready` or `waiting` is a real delivery, and not a marker: the placeholder, with negative
-- `claims`, with which a dead letter blocks its parked key.
(d.claims >= 0 OR NOT EXISTS (SELECT 1 FROM {dead} m WHERE m.seq = d.seq AND m.handler = d.handler))

-- name: unpark
-- Unblocks the parked keys of dead letters that are about to be requeued or discarded, by deleting the never-due
-- placeholder rows behind which each key's later deliveries wait.
DELETE FROM {ready} WHERE (handler, due_at, seq) IN (SELECT d.handler, {>never}, d.seq FROM {>unchanged_dead});
DELETE FROM {waiting} WHERE (handler, key, seq) IN (SELECT d.handler, d.key, d.seq FROM {>unchanged_dead});

-- name: page_parked
SELECT {>delivery} FROM ({>from_dead} {ready} r CROSS JOIN {dead} d ON d.seq = r.seq AND d.handler = r.handler
  WHERE r.handler = :handler AND r.due_at = {>never} AND r.seq > :seq ORDER BY r.seq LIMIT :limit + 0) {>with_event}
ORDER BY l.seq;

-- name: hand_over_parked
-- Reassigns the dead letters that park their keys to the handler `to`. Runs in the transaction that moves their marker
-- rows (`claims < 0`), which block those keys. If the event's `handlers` already lists `to`, that handler has had its
-- own delivery, so the dead letter is deleted instead. This must therefore run before the hand-over adds `to` to
-- `handlers`.
UPDATE {dead} SET handler = :to WHERE (seq, handler) IN (
  SELECT l.seq, l.handler FROM ({>rows_to_hand_over}) {>with_event} WHERE l.claims < 0 AND {>never_had_handler});
DELETE FROM {dead} WHERE (seq, handler) IN (SELECT seq, handler FROM ({>rows_to_hand_over}) WHERE claims < 0);
