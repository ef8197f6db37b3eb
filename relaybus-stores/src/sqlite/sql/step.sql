-- The statements of admin actions (see `operate/step.rs`). A step is one transaction of an action. It holds the write
-- lock, so no other writer can change a selection between two statements. Many rows are changed with few statements, so
-- that round trips to SQLite's thread do not prolong the time for which workers wait for the lock.

-- name: take_record
INSERT INTO {actions} (plan) VALUES (:plan) ON CONFLICT DO NOTHING;
SELECT {>record} FROM {actions} WHERE plan = :plan;

-- name: record_step
UPDATE {actions} SET steps = steps + 1, count = count + :hits, finished = :finished, body = :body WHERE plan = :plan RETURNING {>record};
{>handed_back}

-- name: requeue_dead
-- Requeues dead letters. `rows` is a JSON list of `[seq, handler, claims, due_at]`. A dead letter that is listed twice
-- is requeued once.
INSERT INTO {place} (handler, due_at, seq, claims, attempts, key, last_error, failures)
SELECT d.handler, min(j.value ->> 3), d.seq, d.claims + 1, 0, d.key, d.last_error, d.failures FROM {>unchanged_dead} GROUP BY d.seq, d.handler;
{>delete_dead}

-- name: discard
UPDATE {events} SET removed = concat(removed, g.names) FROM (
  SELECT d.seq, group_concat(d.handler || char(10), '') AS names FROM {>unchanged_dead} AND d.claims < {>rerun_claims} GROUP BY d.seq) g WHERE {events}.seq = g.seq;
{>delete_dead}

-- name: delete_dead
DELETE FROM {dead} WHERE (seq, handler) IN (SELECT d.seq, d.handler FROM {>unchanged_dead});

-- name: unchanged_dead
json_each(:rows) j CROSS JOIN {dead} d ON d.seq = j.value ->> 0 AND d.handler = j.value ->> 1 AND d.claims = j.value ->> 2

-- name: run_now
-- Makes a pending delivery due now. A follower that is due within a minute may have become due and been claimed in a
-- run while this transaction waited for the write lock. The follower's own row would not show that claim. Such a
-- follower is therefore changed only if `is_outside_run` proves that it is not in a run.
-- binds: handler id due_at seq claims key now
UPDATE {ready} SET due_at = :now, claims = claims + 1 WHERE {>free_head} AND due_at > :now;
UPDATE {waiting} SET due_at = :now, claims = claims + 1 WHERE {>follower} AND due_at > :now
  AND (due_at > :now + 60000000 OR {>is_outside_run});

-- name: free_head
-- Since it was read, `join_key` may have given the delivery a key, or moved it together with another handler's.
handler = :handler AND due_at IN (:due_at, :due_at - 1) AND claims = :claims AND key IS :key AND session IS NULL
  AND seq IN (:seq, (SELECT seq FROM {events} WHERE id = :id))

-- name: follower
handler = :handler AND key = :key AND seq = :seq AND claims = :claims

-- name: give_up
-- With the option `parks`, the delivery's row stays as the marker that blocks its key (see `operate/parked.rs`).
-- binds: handler id due_at seq claims key now error error_id keys
INSERT INTO {dead} (seq, handler, key, due_at, claims, attempts, died_at, last_error, error_id, failures)
SELECT seq, handler, key, due_at, claims + 1, attempts, :now, :error, :error_id, failures FROM {ready} WHERE {>free_head}
UNION ALL SELECT seq, handler, key, due_at, claims + 1, attempts, :now, :error, :error_id, failures FROM {waiting}
  WHERE {>follower} AND {>is_outside_run};
{#parks}UPDATE {ready} SET {>as_marker}{/parks}{^parks}DELETE FROM {ready}{/parks} WHERE {>free_head};
{#parks}UPDATE {waiting} SET {>as_marker}{/parks}{^parks}DELETE FROM {waiting}{/parks} WHERE {>follower} AND {>is_outside_run};
{#keys}{>promote_head}{/keys}

-- name: as_marker
due_at = {>never}, claims = -1, attempts = 0

-- name: is_outside_run
-- Whether a follower is certainly not part of a claimed run. A follower's row does not show a claim, because only the
-- head of a run has `session` set. A delivery that was claimed before (`claims > 0`) always runs alone. The follower is
-- therefore outside any run if it was claimed before, if its head was claimed before, or if its head is unclaimed.
(claims > 0 OR NOT EXISTS (SELECT 1 FROM {ready} r
    WHERE r.handler = :handler AND r.key = :key AND r.session IS NOT NULL AND r.claims = 0))

-- name: deliver
-- Adds a delivery for the handler `to` to each event that never had one and is not erased. `ids` is a JSON list of
-- event ids in hexadecimal. A delayed event that a join has moved is due a microsecond earlier, as in `join_key`.
INSERT INTO {place} (handler, due_at, seq, claims, attempts, key, moved)
SELECT :to, coalesce(due_at - (unordered IS 2), :now), seq, 0, 0, CASE WHEN unordered IS NULL THEN key END, 1 FROM {events} WHERE {>events_without_delivery};
UPDATE {events} SET handlers = json_insert(handlers, '$[#]', :to) WHERE {>events_without_delivery};

-- name: events_without_delivery
id IN (SELECT unhex(value) FROM json_each(:ids)) AND headers <> :erased AND {>never_had_handler}

-- name: never_had_handler
NOT EXISTS (SELECT 1 FROM json_each(handlers) WHERE value = :to)

-- name: pause
INSERT INTO {pauses} (handler, key, since, actor, reason) VALUES (:handler, :key, :since, :actor, :reason) ON CONFLICT DO NOTHING;

-- name: resume
DELETE FROM {pauses} WHERE handler = :handler AND tenant = '' AND key = :key AND actor = coalesce(:actor, actor);

-- name: end_session
-- Marks the session named `owner` as ended, with a negative expiry, which is the first step of a takeover. Both forms
-- of the name are matched, because a session without a liveness lock stores it with a trailing space.
UPDATE {sessions} SET expires_at = -1 WHERE owner IN (:owner, :owner || ' ') AND expires_at >= 0;

-- name: sessions_of_handler
-- The sessions that run the handler `from`. Ended sessions are included, because they may hold deliveries until their
-- takeover finishes.
SELECT id FROM {sessions} WHERE EXISTS (SELECT 1 FROM json_each(handlers) WHERE value = :from);

-- name: ended_sessions
SELECT id, owner FROM {sessions} WHERE expires_at < 0;

-- name: count_heads
SELECT count(*) FROM (SELECT 1 FROM {ready} WHERE handler = :from LIMIT :limit + 0);

-- name: hand_over
-- Reassigns up to `limit` deliveries from the handler `from` to the handler `to`, by copying and then deleting them.
-- The statement is built with one of the options `heads`, `followers` and `dead`, which selects the table. If the event
-- already lists `to` in `handlers`, the delivery is deleted without a copy, so that `to` does not get the event twice.
-- The last statement deletes all selected rows, so its row count is the number handed over.
-- binds: from limit to
{^dead}{>hand_over_parked}
INSERT INTO {place} (handler, due_at, seq, claims, attempts, key, last_error, failures, moved)
SELECT :to, l.due_at, l.seq, l.claims, l.attempts, l.key, l.last_error, l.failures, l.due_at <> coalesce(e.due_at, e.created_at)
{/dead}{#dead}INSERT INTO {dead} (handler, due_at, seq, claims, attempts, key, last_error, failures, died_at, error_id, announced)
SELECT :to, l.due_at, l.seq, l.claims, l.attempts, l.key, l.last_error, l.failures, l.died_at, l.error_id, l.announced
{/dead}FROM ({>rows_to_hand_over}) {>with_event} WHERE {>never_had_handler};
UPDATE {events} SET handlers = json_insert(
    (SELECT json_group_array(value) FROM json_each({events}.handlers) WHERE value NOT IN (:from, :to)), '$[#]', :to),
    handed_over = concat(handed_over, :from, char(10))
  WHERE seq IN (SELECT seq FROM ({>rows_to_hand_over}));
{#heads}DELETE FROM {ready} WHERE (handler, due_at, seq) IN (SELECT handler, due_at, seq FROM ({>rows_to_hand_over})) RETURNING key;{/heads}
{#followers}DELETE FROM {waiting} WHERE (handler, key, seq) IN (SELECT handler, key, seq FROM ({>rows_to_hand_over}));{/followers}
{#dead}DELETE FROM {dead} WHERE (seq, handler) IN (SELECT seq, handler FROM ({>rows_to_hand_over}));{/dead}

-- name: rows_to_hand_over
{#heads}SELECT * FROM {ready} WHERE handler = :from ORDER BY due_at, seq{/heads}
{#followers}SELECT w.* FROM {ready} r CROSS JOIN {waiting} w ON w.handler = r.handler AND w.key = r.key
  WHERE r.handler = :from ORDER BY r.due_at, r.seq, w.seq{/followers}
{#dead}SELECT * FROM {dead} d INDEXED BY {dead_kind} WHERE handler = :from ORDER BY error_id, died_at, seq{/dead} LIMIT :limit + 0
