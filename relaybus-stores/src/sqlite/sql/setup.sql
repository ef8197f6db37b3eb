-- Statements that inspect the file's schema, record its version and upgrade it.

-- name: own_tables
-- Lists the schema objects whose names start with the store's prefix. A table is described by its columns, with their
-- types and nullability. Any other object is described by its `CREATE` statement.
SELECT lower(s.name), s.type, CASE s.type
  WHEN 'table' THEN (SELECT group_concat(c.name || ' ' || c.type || CASE WHEN c."notnull" OR c.pk THEN '' ELSE ' NULL' END, ', ')
    FROM pragma_table_info(s.name) c)
  ELSE coalesce(s.sql, '') END
FROM sqlite_schema s WHERE lower(substr(s.name, 1, length(:prefix))) = :prefix;

-- name: settings
SELECT name, value FROM {meta};

-- name: raise_marker
INSERT INTO {meta} (name, value) VALUES ('schema_version', CAST(:minimum_reader AS TEXT)), ('revision', CAST(:revision AS TEXT))
ON CONFLICT (name) DO UPDATE SET value = excluded.value WHERE CAST(value AS INTEGER) < CAST(excluded.value AS INTEGER);

-- name: upgrade
-- Upgrades the tables from schema version 1 or 2. The template section `first` is included only for version 1. The
-- script in `schema.sql` runs afterwards, and recreates the dropped views and their triggers. Processes of those
-- versions may keep publishing, because their inserts name their columns. Their workers must be stopped: they ignore
-- pauses and error groups, and those of version 1 measure leases with a different clock.
DROP VIEW {new_events};
DROP VIEW {known_events};
DROP VIEW {place};
DROP VIEW {completions};
{#first}ALTER TABLE {events} ADD COLUMN unordered INTEGER;
{/first}ALTER TABLE {events} ADD COLUMN due_at INTEGER;
ALTER TABLE {ready} ADD COLUMN failures TEXT;
ALTER TABLE {ready} ADD COLUMN moved INTEGER;
ALTER TABLE {waiting} ADD COLUMN failures TEXT;
ALTER TABLE {dead} ADD COLUMN failures TEXT;
ALTER TABLE {dead} ADD COLUMN error_id INTEGER NOT NULL DEFAULT 0;
ALTER TABLE {sessions} ADD COLUMN handlers TEXT;
INSERT OR REPLACE INTO {meta} (name, value) VALUES ('backfill', '1');
{>upgrade_to_6}

-- name: upgrade_to_6
ALTER TABLE {events} ADD COLUMN removed TEXT;
ALTER TABLE {events} ADD COLUMN handed_over TEXT;

-- name: old_deliveries
-- Reads the next batch of deliveries during a schema upgrade, and whether each needs its new column `moved` set. That
-- flag marks a never-claimed delivery without a key whose due time differs from its event's, so that lookups find it.
SELECT handler, due_at, seq, key IS NULL AND claims = 0 AND moved IS NULL
  AND due_at IS NOT (SELECT created_at FROM {events} e WHERE e.seq = r.seq)
FROM {ready} r WHERE (handler, due_at, seq) > (:handler, :due_at, :seq) ORDER BY handler, due_at, seq LIMIT 1000;

-- name: set_moved
-- During a schema upgrade, flags the deliveries whose due time differs from their event's, so that they enter the index
-- that finds such deliveries. `rows` is a JSON list of `[handler, due time, seq]`.
BEGIN IMMEDIATE;
UPDATE {ready} SET moved = 1 WHERE (handler, due_at, seq) IN (SELECT value ->> 0, value ->> 1, value ->> 2 FROM json_each(:rows));
COMMIT;

-- name: old_errors
SELECT seq, handler, coalesce(last_error, '') FROM {dead}
WHERE (seq, handler) > (:seq, :handler) AND error_id = 0 ORDER BY seq, handler LIMIT 1000;

-- name: set_error_ids
-- During a schema upgrade, fills in the `error_id` by which existing dead letters are grouped. `rows` is a JSON list of
-- `[seq, handler, error id]`. A delivery that was dead-lettered again meanwhile keeps its new id.
BEGIN IMMEDIATE;
UPDATE {dead} SET error_id = j.value ->> 2 FROM json_each(:rows) j
WHERE seq = j.value ->> 0 AND handler = j.value ->> 1 AND +error_id = 0;
COMMIT;

-- name: end_backfill
BEGIN IMMEDIATE;
DELETE FROM {meta} WHERE name = 'backfill';
COMMIT;

-- name: connection_state
-- Summarizes in one string the connection state that application code can change and a rollback does not undo: the
-- numbers of temporary objects and attached databases, and several pragmas. The pool compares the string with its
-- initial value, and closes a connection that has changed. The result is a single row because sqlx runs SQLite on a
-- separate thread, and each further row or statement would wake the waiting async task once more.
SELECT concat_ws(',', (SELECT count(*) FROM sqlite_temp_schema), (SELECT count(*) FROM pragma_database_list), query_only, locking_mode, timeout,
  synchronous, foreign_keys, recursive_triggers, ignore_check_constraints, writable_schema, 'a' LIKE 'A')
FROM pragma_query_only, pragma_locking_mode, pragma_busy_timeout, pragma_synchronous, pragma_foreign_keys, pragma_recursive_triggers,
  pragma_ignore_check_constraints, pragma_writable_schema;

-- name: begin_with_version
BEGIN IMMEDIATE; PRAGMA schema_version;

-- name: load_schema
-- A connection notices a new schema only when it reads a table. Until then, it prepares statements for the old one.
PRAGMA schema_version; SELECT 1 FROM sqlite_schema WHERE 0;
