-- Statements that record the result of an attempt. Each write matches its delivery by the full primary key, the session
-- and `claims`. Several results share one transaction: the first script includes the optional section `begin`, and the
-- last `commit`.

-- name: complete_in
-- Completes deliveries inside their handler's transaction. `completions` is a view whose trigger deletes each inserted
-- delivery, or raises an error if its fencing token is outdated (see `schema.sql`).
-- binds: done session now
INSERT INTO {completions} (handler, due_at, seq, claims, key, next, late, session, now, history)
SELECT *, :session, :now, {>is_kept} FROM (VALUES {#done ", "}{>completion}{/done});

-- name: complete_and_commit
-- Completes one delivery and commits its handler's transaction. It uses plain `VALUES`, because `INSERT .. SELECT`
-- would make SQLite fill a temporary table.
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
  failures = CASE WHEN :failure IS NULL THEN failures ELSE {>append_failure} END
WHERE handler = :handler AND due_at = :due_at AND seq = :seq AND session = :session AND claims = :claims;
INSERT INTO {meta} (name, value) SELECT 'handed_back', 1 WHERE changes() > 0 AND :free_at IS NULL {>increment_on_conflict};
{#keys}{>promote_head}
{/keys}{#commit}COMMIT;{/commit}

-- name: bury
-- Dead-letters a claimed delivery. If the handler parks keys (the option `parks`), the delivery's row stays in `ready`
-- as a never-due placeholder that blocks the key (see `operate/parked.rs`).
--
-- The CLI of release 0.2.0 takes a placeholder for a pending delivery, so an operator can make it run while its dead
-- letter still exists. If that delivery is dead-lettered again, `OR REPLACE` overwrites the old dead letter, where a
-- plain insert would violate the primary key.
-- binds: handler due_at seq session claims charge error error_id failure now keys
{#begin}BEGIN IMMEDIATE;
{/begin}INSERT OR REPLACE INTO {dead} (seq, handler, key, due_at, claims, attempts, died_at, last_error, error_id, failures)
SELECT seq, handler, key, due_at, claims + 1, min(attempts + :charge, 2147483647), :now, :error, :error_id,
  {>append_failure} FROM {ready}
WHERE handler = :handler AND due_at = :due_at AND seq = :seq AND session IS :session AND claims = :claims;
{#parks}UPDATE {ready} SET due_at = {>never}, claims = -1, attempts = 0, session = NULL{/parks}{^parks}DELETE FROM {ready}{/parks}
WHERE handler = :handler AND due_at = :due_at AND seq = :seq AND session IS :session AND claims = :claims;
{#keys}{>promote_head}
{/keys}{#commit}COMMIT;{/commit}

-- name: append_failure
-- Appends `failure` to the failure history, which keeps the first failure and the latest nine.
json_insert(CASE WHEN json_array_length(failures) >= 10 THEN json_remove(failures, '$[1]') ELSE coalesce(failures, '[]') END,
    '$[#]', :failure)

-- name: promote_head
-- Makes the earliest pending delivery of a key its head, after the previous head was released or removed. A released
-- head may no longer be the earliest, because a requeue or a newly added handler can add an earlier delivery while the
-- head is claimed. The first two statements move such a head from `ready` back to the followers in `waiting`. The last
-- two move the earliest follower to `ready` if the key has no head. A claimed head stays as it is.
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
