-- The statements of a dispatch cycle: a read-only check for due deliveries (`probe`), and the transaction that renews
-- the lease, completes deliveries and claims new ones (`turn`).
--
-- A cycle uses a fixed number of statements for any number of deliveries, because a round trip to SQLite's thread costs
-- more than the work itself. All completions are one insert into a view whose trigger completes each delivery by its
-- primary key (see `schema.sql`). All claims are one insert into another view. The claimed deliveries return in a
-- single row, with one packed value for the heads and one for the followers.
--
-- Preserve these properties of the query plans:
-- - The due deliveries (the *candidates*) are read as one primary key range per handler, and merged without a sort. If
--   a handler may take fewer deliveries than the whole claim, each range is limited first, and the few remaining rows
--   are sorted.
-- - The candidates are read once to return them and again to claim them. They cannot change in between, because the
--   transaction holds the write lock.
-- - Claims go through a trigger to keep their plan stable. With a direct join to the candidates, statistics from an
--   `ANALYZE` of an empty table could make SQLite scan the whole table.
-- - Limits are written with `+ 0`. If a `LIMIT` is a bare parameter, SQLite plans with its value and prepares the
--   statement again at each execution, which costs more than the claim.

-- name: alive
EXISTS (SELECT 1 FROM {sessions} WHERE id = :session AND expires_at >= 0)

-- name: is_alive
SELECT {>alive}, NULL;
{#first}{>paused}{/first}

-- name: probe
-- Returns whether the session is still alive, and the first of the handlers that has a due delivery. Takes no write lock.
-- A session's first check (the optional section `first`) also reads the paused handlers and keys.
-- binds: session now handlers
SELECT {>alive}, ({#handlers " UNION ALL "}SELECT handler FROM {ready} WHERE handler = :handlers.id AND due_at <= :now AND session IS NULL{>unpaused}{/handlers});
{#first}{>paused}{/first}

-- name: paused
SELECT handler, key FROM {pauses};

-- name: unpaused
-- A condition that leaves out the deliveries of paused keys. It is included only while one of the handlers has such a
-- key. It is cheap: only a key's head is in the scanned table, so a claim skips one row per paused key.
{#paused_keys} AND (key IS NULL OR key NOT IN (SELECT value FROM json_each(:handlers.paused))){/paused_keys}

-- name: turn
-- One dispatch cycle. Its optional sections renew the lease (`renewal`), complete deliveries (`completes`) and claim
-- due ones (`claim`). Returns one row: whether the session is alive, the claimed heads concatenated in one value, and
-- their followers in another. The final insert, into the view `marks`, assigns the heads to the session.
--
-- The completions' many bind values come first, so that they can use plain `?` parameters. Numbered parameters would be
-- slower, because SQLite finds each by linear search.
-- binds: done session now renew limit followers head_bytes follower_bytes handlers handler skipped paused reads
BEGIN IMMEDIATE;
-- Renew the lease, then complete the finished deliveries. The trigger of the view `completions` deletes each one, and
-- makes the next delivery of its key the head.
{#renewal}UPDATE {sessions} SET expires_at = max(expires_at, :renew) WHERE id = :session AND expires_at >= 0;
{/renewal}{#completes}INSERT INTO {completions} (handler, due_at, seq, claims, key, next, late, session, now, history)
SELECT column1, column2, column3, column4, column5, column6, column7, :session, :now, {>is_kept}
FROM (VALUES {#done ", "}{>completion}{/done}) WHERE column1 IS NOT NULL;
{/completes}SELECT {>alive}{#claim},
-- The heads that this claim takes, concatenated with their events into one value. Headers and payloads above
-- `head_bytes` are left out, and read with a separate query.
(SELECT group_concat(concat({>packed},
    CASE WHEN octet_length(e.headers) + octet_length(e.payload) <= :head_bytes THEN e.headers END,
    CASE WHEN octet_length(e.headers) + octet_length(e.payload) <= :head_bytes THEN e.payload END), '')
  FROM ({>candidates}) c LEFT JOIN {events} e ON e.seq = c.seq){#with_followers},
-- The followers that may join a run. A head that was claimed before gets none: it runs alone, so that a crash counts
-- only against the delivery that was running.
(SELECT group_concat(concat({>packed},
    CASE WHEN octet_length(e.headers) + octet_length(e.payload) <= :follower_bytes THEN e.headers END,
    CASE WHEN octet_length(e.headers) + octet_length(e.payload) <= :follower_bytes THEN e.payload END), '')
  FROM ({>candidates}) h
  CROSS JOIN {waiting} c ON c.handler = h.handler AND c.key = h.key AND c.seq IN (
    SELECT x.seq FROM {waiting} x WHERE x.handler = h.handler AND x.key = h.key ORDER BY x.seq LIMIT :followers + 0)
  LEFT JOIN {events} e ON e.seq = c.seq WHERE h.claims = 0 AND c.seq > h.seq){/with_followers};
-- Claim the heads that were just read, unless the session has ended. An insert into the view `marks` sets `session` on
-- the delivery's row.
INSERT INTO {marks} (handler, due_at, seq, session)
SELECT handler, due_at, seq, :session FROM ({>candidates}) WHERE {>alive}{/claim};
COMMIT;

-- name: completion
(:done.handler, :done.due_at, :done.seq, :done.claims, :done.key, :done.next, :done.late)

-- name: is_kept
-- 1 if completions are recorded in the completion history, otherwise 0.
{#history}1{/history}{^history}0{/history}

-- name: candidates
-- The deliveries that this claim takes: the handlers' due, unclaimed rows of `ready`, oldest first. If the statement is
-- built with the option `queued`, they come from the priority or tenant queues that the dispatcher chose instead.
{#queued}{>queued_candidates}{/queued}{^queued}{#handlers " UNION ALL "}{#limited}SELECT * FROM ({/limited}SELECT handler, due_at, seq, claims, attempts, key FROM {ready}
 WHERE handler = :handlers.id AND due_at <= :now AND session IS NULL{>unpaused}{#limited} ORDER BY due_at, seq LIMIT :handlers.limit + 0){/limited}{/handlers}
 ORDER BY due_at, seq LIMIT :limit + 0{/queued}

-- name: packed
-- Serializes a delivery `c` and its event `e`, so that a claim can return many deliveries in one value, which
-- `claim/result.rs` decodes. The format is 16 comma-separated numbers, a colon, and then the variable-length fields,
-- whose lengths are among those numbers. The claim statement appends the headers and the payload, unless they are too
-- large. If an operator has deleted the event, its fields are empty, and the delivery becomes a dead letter.
octet_length(c.handler), ',', c.due_at, ',', c.seq, ',', c.claims, ',', c.attempts, ',', octet_length(coalesce(e.key, c.key)), ',', octet_length(e.id), ',',
    e.created_at, ',', e.occurred_at, ',', octet_length(e.type), ',', octet_length(e.source), ',', octet_length(e.correlation), ',',
    octet_length(e.causation), ',', octet_length(e.headers), ',', octet_length(e.payload), ',', c.key IS NOT NULL, ':',
    c.handler, coalesce(e.key, c.key), e.id, e.type, e.source, e.correlation, e.causation

-- name: large
-- Reads the headers and payload of an event that was too large to be returned with its claim.
SELECT headers, payload FROM {events} WHERE seq = :seq;
