-- Statements that store events with their deliveries. Each event is inserted into a view, whose trigger writes the
-- event and its deliveries (see `schema.sql`). A large batch takes several round trips. If the batch has its own
-- transaction, the first includes the optional section `begin`, and the last includes `commit`.

-- name: append
-- Inserts events whose ids were just generated, and so cannot be duplicates. The number of `VALUES` rows is a power of
-- two. Unused rows are bound to nulls and filtered out.
{#begin}BEGIN IMMEDIATE;
{/begin}INSERT INTO {new_events} (id, created_at, occurred_at, type, source, key, correlation, causation, payload, headers, handlers, due_at, unordered)
SELECT column1, CASE WHEN {>is_current} THEN column2 END, column3, column4, column5, column6, column7, column8, column9, column10,
  column11, column12, column13 FROM (VALUES {#rows ", "}(:rows.id, :rows.created_at, :rows.occurred_at, :rows.type, :rows.source, :rows.key, :rows.correlation,
  :rows.causation, :rows.payload, :rows.headers, :rows.handlers, :rows.due_at, :rows.unordered){/rows}) WHERE column1 IS NOT NULL;
{#commit}COMMIT;{/commit}

-- name: append_one
-- Inserts a single event whose id was just generated, and so cannot be a duplicate. It uses plain `VALUES`, because
-- `INSERT .. SELECT` would make SQLite fill a temporary table.
-- binds: version rows
{#begin}BEGIN IMMEDIATE;
{/begin}INSERT INTO {new_events} (id, created_at, occurred_at, type, source, key, correlation, causation, payload, headers, handlers, due_at, unordered)
{#rows}VALUES (:rows.id, CASE WHEN {>is_current} THEN :rows.created_at END, :rows.occurred_at, :rows.type, :rows.source, :rows.key,
  :rows.correlation, :rows.causation, :rows.payload, :rows.headers, :rows.handlers, :rows.due_at, :rows.unordered);
{/rows}{#commit}COMMIT;{/commit}

-- name: is_current
-- True if the publisher's cached version of the subscriptions is current, or if the publisher sent no version.
-- Otherwise the inserts set `created_at` to null, which violates `NOT NULL`. That error reports the outdated version
-- without an extra result row, and leaves the transaction usable.
coalesce(:version = ({>subscriptions_version}), 1)

-- name: receive
-- Stores one event whose id may already exist, such as one from a broker. Writes nothing if the stored event has
-- another type or its payload is erased, or without `extends`.
--
-- `alias` is a fallback id for the new event, in case its own id belongs to a different event, such as one from another
-- source. When `alias` is given, nothing is written if an event with either id exists. The caller must first check
-- whether the new event is a duplicate of that stored event.
--
-- The script has three statements:
-- 1. The `DELETE` matches no row. It only takes the write lock before anything is read.
-- 2. The `SELECT` returns the stored event, if any, and how many of the new handlers it lacks.
-- 3. The `INSERT` stores the event, or adds the missing deliveries to the stored event.
-- binds: version rows.id rows.created_at rows.occurred_at rows.type rows.source rows.key rows.correlation rows.causation rows.payload
-- binds: rows.headers rows.handlers rows.due_at rows.unordered other_names alias erased extends
{#begin}BEGIN IMMEDIATE;
{/begin}{#rows}DELETE FROM {sessions} WHERE id = -1;
SELECT (SELECT count(*) FROM json_each(:rows.handlers) h
  WHERE :extends AND e.headers <> :erased AND NOT EXISTS (SELECT 1 FROM json_each(e.handlers) k WHERE k.value = h.value)),
  e.type, coalesce(e.source, ''), e.payload, coalesce(e.occurred_at, e.created_at), e.id IS :alias AS is_alias
FROM {events} e WHERE e.id IN (:rows.id, :alias) ORDER BY is_alias DESC LIMIT 1;
INSERT INTO {known_events} (id, created_at, occurred_at, type, source, key, correlation, causation, payload, headers, handlers, due_at, unordered)
SELECT :rows.id, CASE WHEN {>is_current} THEN :rows.created_at END, :rows.occurred_at, :rows.type, :rows.source, :rows.key,
  :rows.correlation, :rows.causation, :rows.payload, :rows.headers, :rows.handlers, :rows.due_at, :rows.unordered
WHERE NOT EXISTS (SELECT 1 FROM {events} WHERE id IN (:rows.id, :alias) AND (:alias IS NOT NULL OR NOT :extends OR headers = :erased
  OR type <> :rows.type AND type NOT IN (SELECT value FROM json_each(:other_names))));
{/rows}{#commit}COMMIT;{/commit}

-- name: stored_ids
-- Returns the positions of the stored ones among `ids`, a JSON list of hexadecimal ids. The `DELETE` only takes the write lock.
DELETE FROM {sessions} WHERE id = -1;
SELECT j.key FROM json_each(:ids) j WHERE EXISTS (SELECT 1 FROM {events} WHERE id = unhex(j.value));

-- name: begin_batch
SAVEPOINT relaybus_append;

-- name: undo_batch
ROLLBACK TO relaybus_append;

-- name: end_batch
RELEASE relaybus_append;
