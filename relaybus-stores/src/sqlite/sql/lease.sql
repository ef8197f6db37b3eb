-- Sessions, and the rows that they hold.

-- name: begin
BEGIN IMMEDIATE;

-- name: commit
COMMIT;

-- name: write_lock
-- Waits until everything that was begun before has ended.
BEGIN IMMEDIATE; COMMIT;

-- name: sessions_of_another_clock
SELECT owner FROM {sessions} WHERE NOT EXISTS (SELECT 1 FROM {meta} WHERE name = 'clock' AND value = :clock);

-- name: open_session
-- `clock` names the clock that leases are measured by. Sessions of another one have ended, if their processes do not
-- show that they live: `ended` has those; see `clock.rs`. A row in `meta` records the schema revision of the session's code.
-- The id is at least the time in milliseconds, because a restore resets the sequence while later sessions may still be running.
BEGIN IMMEDIATE;
UPDATE {sessions} SET expires_at = min(expires_at, 0) WHERE NOT EXISTS (SELECT 1 FROM {meta} WHERE name = 'clock' AND value = :clock)
  AND owner IN (SELECT value FROM json_each(:ended));
INSERT INTO {meta} (name, value) VALUES ('clock', :clock) ON CONFLICT (name) DO UPDATE SET value = excluded.value WHERE value <> excluded.value;
DELETE FROM {meta} WHERE name GLOB 'session:*' AND substr(name, 9) NOT IN (SELECT rtrim(owner, ' ') FROM {sessions});
INSERT OR REPLACE INTO {meta} (name, value) VALUES ('session:' || rtrim(:owner, ' '), CAST(:revision AS TEXT));
INSERT INTO {sessions} (id, owner, expires_at, handlers)
SELECT max(:millis, coalesce(max(seq), 0) + 1), :owner, :expires_at, :handlers FROM sqlite_sequence WHERE name = '{sessions}' RETURNING id;
PRAGMA schema_version;
COMMIT;

-- name: look_around
-- The other sessions with their expiries; when the newest event was stored; the schema version;
-- the rate limits; and what is paused.
SELECT id, owner, expires_at FROM {sessions} WHERE id <> :session ORDER BY expires_at;
SELECT created_at, seq FROM {events} ORDER BY seq DESC LIMIT 1;
PRAGMA schema_version;
{#scheduling}{>all_rate_limits}
{/scheduling}{>paused}

-- name: fence_session
-- From now on it neither claims nor renews.
BEGIN IMMEDIATE;
UPDATE {sessions} SET expires_at = -1 WHERE id = :session AND expires_at < :limit;
COMMIT;

-- name: delete_session
-- The end of the transaction that freed what the session held.
DELETE FROM {sessions} WHERE id = :session AND expires_at < 0;
{>handed_back}
COMMIT;

-- name: orphans
-- Rows whose session has ended. Reads the whole of `ready`, outside any lock: an index for it would cost every claim a page.
SELECT handler, due_at, seq, claims, session, key, attempts FROM {ready}
WHERE session IS NOT NULL AND session NOT IN (SELECT id FROM {sessions} WHERE expires_at >= 0);

-- name: rows_of_session
-- Reads as `orphans` does.
SELECT handler, due_at, seq, claims, session, key, attempts FROM {ready} WHERE session = :session;

-- name: free
-- Frees rows of a session that has ended; with the part `own`, rows of one that lives.
-- binds: now rows
{#rows}UPDATE {ready} SET session = NULL, due_at = coalesce(:rows.free_at, min(due_at, :now)), claims = claims + 1,
  attempts = min(attempts + :rows.charge, 2147483647)
WHERE handler = :rows.handler AND due_at = :rows.due_at AND seq = :rows.seq AND claims = :rows.claims AND session = :rows.session{^own}
  AND NOT EXISTS (SELECT 1 FROM {sessions} WHERE id = :rows.session AND expires_at >= 0){/own};
{/rows}

-- name: mark_followers
-- Ends the claims of the deliveries that may have been running behind a dead session's head, so that each runs alone.
UPDATE {waiting} SET claims = 1 WHERE handler = :handler AND key = :key AND claims = 0
  AND seq IN (SELECT seq FROM {waiting} WHERE handler = :handler AND key = :key ORDER BY seq LIMIT :followers + 0);

-- name: reorder
{#keys}{>put_in_order}
{/keys}

-- name: locate
-- Where the delivery of a lease is now.
SELECT claims, session FROM {ready} WHERE handler = :handler AND due_at = :due_at AND seq = :seq;
SELECT claims, session FROM {ready} WHERE handler = :handler AND key = :key AND seq = :seq;
SELECT claims, NULL FROM {waiting} WHERE handler = :handler AND key = :key AND seq = :seq;
SELECT claims, NULL FROM {dead} WHERE seq = :seq AND handler = :handler;

-- name: locate_moved
-- A delivery without a key whose due time changed: reads the rows of its handler. Only after `locate` missed.
SELECT claims, session FROM {ready} WHERE handler = :handler AND seq = :seq;
