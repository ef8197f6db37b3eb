-- A turn: looking whether anything is due, and the one transaction that settles and claims.
--
-- A turn is few statements however many deliveries it has, because each statement costs more on its way to SQLite and back than
-- its work: completions are one insert into a view whose trigger does each by its whole key (`schema.sql`), claims another, and
-- everything that is claimed comes back as one row, packed into one value a kind.
--
-- Plan hazards: the candidates are one range of the primary key a handler, merged without a sort; where a handler's own limit is
-- below the claim's, its range is cut first and the few rows that remain are sorted. They are read twice, once for what is handed
-- out and once to be marked: nothing changes between, because the transaction has the only write lock. Marking goes through a
-- trigger for its plan's sake: joined to the candidates directly, an `ANALYZE` of an empty table could make SQLite read the whole
-- table. A bind that is a whole `LIMIT` makes SQLite look at its value and prepare the statement anew at each execution, which
-- costs more than the claim: hence `+ 0`.

-- name: alive
EXISTS (SELECT 1 FROM {sessions} WHERE id = :session AND expires_at >= 0)

-- name: is_alive
SELECT {>alive}, 0;
{#first}{>paused}{/first}

-- name: probe
-- Whether the session lives, and whether one of the handlers has something due. Takes no lock. The `first` of a session also
-- reads what is paused.
-- binds: session now handlers
SELECT {>alive}, EXISTS ({#handlers " UNION ALL "}SELECT 1 FROM {ready} WHERE handler = :handlers.id AND due_at <= :now AND session IS NULL{>unpaused}{/handlers});
{#first}{>paused}{/first}

-- name: paused
SELECT handler, key FROM {pauses};

-- name: unpaused
-- Only while a key of these handlers is paused. A claim then passes over its head, one row.
{#paused_keys} AND (key IS NULL OR key NOT IN (SELECT value FROM json_each(:handlers.paused))){/paused_keys}

-- name: turn
-- Its one row: whether the session lives, the heads, and the followers. The completions come first among the binds, so that they
-- need no numbers: SQLite finds a number by walking over all of them.
-- binds: done session now renew limit followers head_bytes follower_bytes handlers handler skipped paused reads
BEGIN IMMEDIATE;
{#renewal}UPDATE {sessions} SET expires_at = max(expires_at, :renew) WHERE id = :session AND expires_at >= 0;
{/renewal}{#completes}INSERT INTO {completions} (handler, due_at, seq, claims, key, next, late, session, now, history)
SELECT column1, column2, column3, column4, column5, column6, column7, :session, :now, {>is_kept}
FROM (VALUES {#done ", "}{>completion}{/done}) WHERE column1 IS NOT NULL;
{/completes}SELECT {>alive}{#claim},
(SELECT group_concat(concat({>packed},
    CASE WHEN octet_length(e.headers) + octet_length(e.payload) <= :head_bytes THEN e.headers END,
    CASE WHEN octet_length(e.headers) + octet_length(e.payload) <= :head_bytes THEN e.payload END), '')
  FROM ({>candidates}) c CROSS JOIN {events} e ON e.seq = c.seq){#with_followers},
-- What waits behind the heads that were never claimed.
(SELECT group_concat(concat({>packed},
    CASE WHEN octet_length(e.headers) + octet_length(e.payload) <= :follower_bytes THEN e.headers END,
    CASE WHEN octet_length(e.headers) + octet_length(e.payload) <= :follower_bytes THEN e.payload END), '')
  FROM ({>candidates}) h
  CROSS JOIN {waiting} c ON c.handler = h.handler AND c.key = h.key AND c.seq IN (
    SELECT x.seq FROM {waiting} x WHERE x.handler = h.handler AND x.key = h.key ORDER BY x.seq LIMIT :followers + 0)
  CROSS JOIN {events} e ON e.seq = c.seq WHERE h.claims = 0 AND c.seq > h.seq){/with_followers};
INSERT INTO {marks} (handler, due_at, seq, session)
SELECT handler, due_at, seq, :session FROM ({>candidates}) WHERE {>alive}{/claim};
COMMIT;

-- name: completion
(:done.handler, :done.due_at, :done.seq, :done.claims, :done.key, :done.next, :done.late)

-- name: is_kept
-- Whether the completion is recorded.
{#history}1{/history}{^history}0{/history}

-- name: candidates
-- The due rows of the handlers, oldest first.
{#queued}{>queued_candidates}{/queued}{^queued}{#handlers " UNION ALL "}{#limited}SELECT * FROM ({/limited}SELECT handler, due_at, seq, claims, attempts, key FROM {ready}
 WHERE handler = :handlers.id AND due_at <= :now AND session IS NULL{>unpaused}{#limited} ORDER BY due_at, seq LIMIT :handlers.limit + 0){/limited}{/handlers}
 ORDER BY due_at, seq LIMIT :limit + 0{/queued}

-- name: packed
-- A delivery `c` with its event `e`: 16 numbers apart by commas and ended by a colon, then the texts they tell the lengths of.
-- `claim/answer.rs` reads it. Headers and payload follow, unless they are large.
octet_length(c.handler), ',', c.due_at, ',', c.seq, ',', c.claims, ',', c.attempts, ',', octet_length(e.key), ',', octet_length(e.id), ',',
    e.created_at, ',', e.occurred_at, ',', octet_length(e.type), ',', octet_length(e.source), ',', octet_length(e.correlation), ',',
    octet_length(e.causation), ',', octet_length(e.headers), ',', octet_length(e.payload), ',', c.key IS NOT NULL, ':',
    c.handler, e.key, e.id, e.type, e.source, e.correlation, e.causation

-- name: large
-- Headers and payload that did not come with the claim.
SELECT headers, payload FROM {events} WHERE seq = :seq;
