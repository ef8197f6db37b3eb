-- The rows of `meta` that say which code may use the tables.

-- name: record_session
-- A record is written after its session's row, so a record without a session belongs to one that has ended.
WITH ended AS (
  DELETE FROM {meta} WHERE name IN (
    SELECT m.name FROM {meta} m WHERE starts_with(m.name, 'session:')
      AND NOT EXISTS (SELECT 1 FROM {sessions} s WHERE s.owner = substr(m.name, 9) COLLATE "C") FOR UPDATE SKIP LOCKED)
)
INSERT INTO {meta} (name, value) VALUES ('session:' || :owner::text, :revision) ON CONFLICT (name) DO NOTHING

-- name: raise_minimum_reader
UPDATE {meta} SET value = :revision WHERE name = 'version' AND value < :revision
