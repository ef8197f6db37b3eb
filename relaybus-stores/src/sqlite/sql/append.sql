-- Storing events with their deliveries: one insert an event into a view whose trigger does the rest (`schema.sql`).
-- A batch is several calls where it is large: the first has the part `begin`, the last `commit`.

-- name: append
-- Events of new ids. The text has room for a power of two; a row of nulls is no event.
{#begin}BEGIN IMMEDIATE;
{/begin}INSERT INTO {new_events} (id, created_at, occurred_at, type, source, key, correlation, causation, payload, headers, handlers, due_at, unordered)
SELECT column1, CASE WHEN {>is_current} THEN column2 END, column3, column4, column5, column6, column7, column8, column9, column10,
  column11, column12, column13 FROM (VALUES {#rows ", "}(:rows.id, :rows.created_at, :rows.occurred_at, :rows.type, :rows.source, :rows.key, :rows.correlation,
  :rows.causation, :rows.payload, :rows.headers, :rows.handlers, :rows.due_at, :rows.unordered){/rows}) WHERE column1 IS NOT NULL;
{#commit}COMMIT;{/commit}

-- name: append_one
-- The same for one event. `SELECT` would make SQLite fill a temporary table.
-- binds: version rows
{#begin}BEGIN IMMEDIATE;
{/begin}INSERT INTO {new_events} (id, created_at, occurred_at, type, source, key, correlation, causation, payload, headers, handlers, due_at, unordered)
{#rows}VALUES (:rows.id, CASE WHEN {>is_current} THEN :rows.created_at END, :rows.occurred_at, :rows.type, :rows.source, :rows.key,
  :rows.correlation, :rows.causation, :rows.payload, :rows.headers, :rows.handlers, :rows.due_at, :rows.unordered);
{/rows}{#commit}COMMIT;{/commit}

-- name: is_current
-- Whether the publisher's subscriptions are current, or need no check. If not, `created_at` becomes null. That fails the
-- statement, which reports it without an extra result row, and leaves the transaction usable.
coalesce(:version = ({>subscriptions_version}), 1)

-- name: receive
-- Stores one event whose id may be known, unless the stored event has another type or is erased. The first statement takes the
-- write lock before anything is read, and the second returns the stored event. With an `alias`, nothing is written if either id is
-- stored, because the caller must compare the events first.
-- binds: version rows.id rows.created_at rows.occurred_at rows.type rows.source rows.key rows.correlation rows.causation rows.payload
-- binds: rows.headers rows.handlers rows.due_at rows.unordered other_names alias erased
{#begin}BEGIN IMMEDIATE;
{/begin}{#rows}DELETE FROM {sessions} WHERE id = -1;
SELECT (SELECT count(*) FROM json_each(:rows.handlers) h
  WHERE e.headers <> :erased AND NOT EXISTS (SELECT 1 FROM json_each(e.handlers) k WHERE k.value = h.value)),
  e.type, coalesce(e.source, ''), e.payload, coalesce(e.occurred_at, e.created_at), e.id IS :alias AS is_alias
FROM {events} e WHERE e.id IN (:rows.id, :alias) ORDER BY is_alias DESC LIMIT 1;
INSERT INTO {known_events} (id, created_at, occurred_at, type, source, key, correlation, causation, payload, headers, handlers, due_at, unordered)
SELECT :rows.id, CASE WHEN {>is_current} THEN :rows.created_at END, :rows.occurred_at, :rows.type, :rows.source, :rows.key,
  :rows.correlation, :rows.causation, :rows.payload, :rows.headers, :rows.handlers, :rows.due_at, :rows.unordered
WHERE NOT EXISTS (SELECT 1 FROM {events} WHERE id IN (:rows.id, :alias) AND (:alias IS NOT NULL OR headers = :erased
  OR type <> :rows.type AND type NOT IN (SELECT value FROM json_each(:other_names))));
{/rows}{#commit}COMMIT;{/commit}

-- name: begin_batch
SAVEPOINT relaybus_append;

-- name: undo_batch
ROLLBACK TO relaybus_append;

-- name: end_batch
RELEASE relaybus_append;
