-- Statements for sessions, takeovers, and the deliveries that sessions have claimed.

-- name: begin
BEGIN IMMEDIATE;

-- name: commit
COMMIT;

-- name: write_lock
-- Takes and releases the write lock, which waits until any write transaction in progress has ended.
BEGIN IMMEDIATE; COMMIT;

-- name: sessions_of_another_clock
SELECT owner FROM {sessions} WHERE NOT EXISTS (SELECT 1 FROM {meta} WHERE name = 'clock' AND value = :clock);

-- name: open_session
-- Registers a session, and returns its id and SQLite's schema version.
--
-- `clock` identifies the monotonic clock that measures leases, which changes with a reboot (see `lease/clock.rs`). If
-- the file records another clock, the stored expiries are meaningless. The script then expires the sessions that hold
-- no liveness lock, which the caller lists in `ended`.
--
-- Each session also has a row in `meta`, whose value is the schema revision that its worker supports.
-- If such a row has outlived its session, an operator may have deleted the session and left its deliveries
-- claimed. The script then inserts a nameless session that has ended, whose takeover releases them.
--
-- The session's id is at least the current time in milliseconds. A plain counter would go back when a backup is
-- restored, and could repeat the id of a running session.
BEGIN IMMEDIATE;
UPDATE {sessions} SET expires_at = min(expires_at, 0) WHERE NOT EXISTS (SELECT 1 FROM {meta} WHERE name = 'clock' AND value = :clock)
  AND owner IN (SELECT value FROM json_each(:ended));
INSERT INTO {meta} (name, value) VALUES ('clock', :clock) ON CONFLICT (name) DO UPDATE SET value = excluded.value WHERE value <> excluded.value;
DELETE FROM {meta} WHERE name GLOB 'session:*' AND substr(name, 9) NOT IN (SELECT rtrim(owner, ' ') FROM {sessions});
INSERT INTO {sessions} (owner, expires_at) SELECT '', -1 WHERE changes() > 0;
INSERT OR REPLACE INTO {meta} (name, value) VALUES ('session:' || rtrim(:owner, ' '), CAST(:revision AS TEXT));
INSERT INTO {sessions} (id, owner, expires_at, handlers)
SELECT max(:millis, coalesce(max(seq), 0) + 1), :owner, :expires_at, :handlers FROM sqlite_sequence WHERE name = '{sessions}' RETURNING id;
PRAGMA schema_version;
COMMIT;

-- name: look_around
-- Reads everything that a sweep needs: the other sessions with their lease expiries, the newest event's time and
-- sequence number (to detect a clock jump), SQLite's schema version (to detect a restored backup), the rate limits
-- (only with scheduling), and the paused handlers and keys.
SELECT id, owner, expires_at FROM {sessions} WHERE id <> :session ORDER BY expires_at;
SELECT created_at, seq FROM {events} ORDER BY seq DESC LIMIT 1;
PRAGMA schema_version;
{#scheduling}{>all_rate_limits}
{/scheduling}{>paused}

-- name: fence_session
-- Fences a session whose lease expires before `limit`: a negative expiry marks it as ended, so it can neither claim
-- deliveries nor renew its lease.
BEGIN IMMEDIATE;
UPDATE {sessions} SET expires_at = -1 WHERE id = :session AND expires_at < :limit;
COMMIT;

-- name: delete_session
-- Deletes a session that is marked as ended (by a negative expiry), and commits the transaction that released its
-- deliveries. `handed_back` increments a counter that other processes watch, which wakes their dispatchers. The
-- session's row in `meta` goes with it, unless another session has the same name.
DELETE FROM {meta} WHERE name = (SELECT 'session:' || rtrim(owner, ' ') FROM {sessions} s WHERE id = :session AND expires_at < 0
  AND NOT EXISTS (SELECT 1 FROM {sessions} WHERE id <> s.id AND rtrim(owner, ' ') = rtrim(s.owner, ' ')));
DELETE FROM {sessions} WHERE id = :session AND expires_at < 0;
{>handed_back}
COMMIT;

-- name: orphans
-- The claimed deliveries whose session is deleted or marked as ended (by a negative expiry). Scans all of `ready`,
-- without the write lock. There is no index on `session`, because every claim would have to write one more page for it.
SELECT handler, due_at, seq, claims, session, key, attempts, last_error FROM {ready}
WHERE session IS NOT NULL AND session NOT IN (SELECT id FROM {sessions} WHERE expires_at >= 0);

-- name: rows_of_session
-- The deliveries that one session has claimed. It scans the whole table, because an index on `session` would slow down
-- every claim.
SELECT handler, due_at, seq, claims, session, key, attempts, last_error FROM {ready} WHERE session = :session;

-- name: free
-- Makes claimed deliveries pending again, and invalidates their fencing tokens by raising `claims`. Their session must
-- have ended (its row is gone or has a negative expiry), unless the statement is built with the option `own`, with
-- which a live session releases its own deliveries.
-- binds: now rows
{#rows}UPDATE {ready} SET session = NULL, due_at = coalesce(:rows.free_at, min(due_at, :now)), claims = claims + 1,
  attempts = min(attempts + :rows.added_attempts, 2147483647)
WHERE handler = :rows.handler AND due_at = :rows.due_at AND seq = :rows.seq AND claims = :rows.claims AND session = :rows.session{^own}
  AND NOT EXISTS (SELECT 1 FROM {sessions} WHERE id = :rows.session AND expires_at >= 0){/own};
{/rows}

-- name: mark_followers
-- Sets `claims = 1` on the followers that a dead session may have been running. A delivery with `claims > 0` runs
-- alone, so after the takeover these followers run one at a time, which isolates a poison message.
UPDATE {waiting} SET claims = 1 WHERE handler = :handler AND key = :key AND claims = 0
  AND seq IN (SELECT seq FROM {waiting} WHERE handler = :handler AND key = :key ORDER BY seq LIMIT :followers + 0);

-- name: reorder
{#keys}{>promote_head}
{/keys}

-- name: locate
-- Looks up a delivery's current `claims` and session wherever it can be: in `ready` (heads and deliveries without a
-- key) by due time and by key, in `waiting` (followers), and in `dead` (dead letters).
SELECT claims, session FROM {ready} WHERE handler = :handler AND due_at = :due_at AND seq = :seq;
SELECT claims, session FROM {ready} WHERE handler = :handler AND key = :key AND seq = :seq;
SELECT claims, NULL FROM {waiting} WHERE handler = :handler AND key = :key AND seq = :seq;
SELECT claims, NULL FROM {dead} WHERE seq = :seq AND handler = :handler;

-- name: locate_moved
-- Looks up a delivery without a key whose due time has changed, as after a retry. The due time is part of the primary
-- key, so this scans the handler's rows. It runs only if the indexed lookups of `locate` found nothing.
SELECT claims, session FROM {ready} WHERE handler = :handler AND seq = :seq;
