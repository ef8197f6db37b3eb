-- Ending attempts. Each write names its delivery by the whole key and compares session and `claims`.
-- Several settlements are one transaction: the first has the part `begin`, the last `commit`.

-- name: complete_in
-- Completes deliveries in their handler's transaction, by the trigger that completes those of a turn (`schema.sql`).
-- binds: done session now
INSERT INTO {completions} (handler, due_at, seq, claims, key, next, late, session, now, history)
SELECT *, :session, :now, {>is_kept} FROM (VALUES {#done ", "}{>completion}{/done});

-- name: complete_and_commit
-- The same for one delivery, together with the commit. `SELECT` would make SQLite fill a temporary table.
INSERT INTO {completions} (handler, due_at, seq, claims, key, next, late, session, now, history)
VALUES ({#done}:done.handler, :done.due_at, :done.seq, :done.claims, :done.key, :done.next, :done.late{/done}, :session, :now, {>is_kept});
{>checked_commit}

-- name: checked_commit
{>connection_state}
COMMIT;

-- name: reschedule
-- binds: handler due_at seq session claims free_at charge error failure now keys
{#begin}BEGIN IMMEDIATE;
{/begin}UPDATE {ready} SET due_at = coalesce(:free_at, min(due_at, :now)), session = NULL, claims = claims + 1,
  attempts = min(attempts + :charge, 2147483647), last_error = coalesce(:error, last_error),
  failures = CASE WHEN :failure IS NULL THEN failures ELSE {>one_failure_more} END
WHERE handler = :handler AND due_at = :due_at AND seq = :seq AND session = :session AND claims = :claims;
INSERT INTO {meta} (name, value) SELECT 'handed_back', 1 WHERE changes() > 0 AND :free_at IS NULL {>one_more};
{#keys}{>put_in_order}
{/keys}{#commit}COMMIT;{/commit}

-- name: bury
-- With `parks`, the row stays in `ready` as a marker: see `operate/parked.rs`. An operator of release 0.2.0 can run a marker, so
-- its dead letter may still exist.
-- binds: handler due_at seq session claims charge error error_id failure now keys
{#begin}BEGIN IMMEDIATE;
{/begin}INSERT OR REPLACE INTO {dead} (seq, handler, key, due_at, claims, attempts, died_at, last_error, error_id, failures)
SELECT seq, handler, key, due_at, claims + 1, min(attempts + :charge, 2147483647), :now, :error, :error_id,
  {>one_failure_more} FROM {ready}
WHERE handler = :handler AND due_at = :due_at AND seq = :seq AND session IS :session AND claims = :claims;
{#parks}UPDATE {ready} SET due_at = {>never}, claims = -1, attempts = 0, session = NULL{/parks}{^parks}DELETE FROM {ready}{/parks}
WHERE handler = :handler AND due_at = :due_at AND seq = :seq AND session IS :session AND claims = :claims;
{#keys}{>put_in_order}
{/keys}{#commit}COMMIT;{/commit}

-- name: one_failure_more
-- The first one stays, and the last nine.
json_insert(CASE WHEN json_array_length(failures) >= 10 THEN json_remove(failures, '$[1]') ELSE coalesce(failures, '[]') END,
    '$[#]', :failure)

-- name: put_in_order
-- Makes the first pending delivery of a key its head, after the head was let go: an earlier one may have come while it was held,
-- by requeueing or by a handler that was added. Where somebody holds the head, nothing changes.
INSERT INTO {waiting} (handler, key, seq, due_at, claims, attempts, last_error, failures)
SELECT handler, key, seq, due_at, claims, attempts, last_error, failures FROM {ready} r
WHERE r.handler = :keys.handler AND r.key = :keys.key AND r.session IS NULL AND EXISTS (SELECT 1 FROM {waiting} w
  WHERE w.handler = :keys.handler AND w.key = :keys.key AND w.seq < r.seq) ON CONFLICT DO NOTHING;
DELETE FROM {ready} WHERE handler = :keys.handler AND key = :keys.key AND session IS NULL AND EXISTS (SELECT 1 FROM {waiting} w
  WHERE w.handler = :keys.handler AND w.key = :keys.key AND w.seq = {ready}.seq);
INSERT INTO {ready} (handler, due_at, seq, claims, attempts, key, last_error, failures)
SELECT handler, due_at, seq, claims, attempts, key, last_error, failures FROM {waiting}
WHERE handler = :keys.handler AND key = :keys.key ORDER BY seq LIMIT 1 ON CONFLICT DO NOTHING;
DELETE FROM {waiting} WHERE handler = :keys.handler AND key = :keys.key
  AND seq = (SELECT seq FROM {ready} WHERE handler = :keys.handler AND key = :keys.key);
