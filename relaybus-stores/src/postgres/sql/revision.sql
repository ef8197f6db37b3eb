-- Statements that record schema revisions in `meta`, and that check row-level security and the sequences.

-- name: record_session
-- Records in `meta` which schema revision a session's code was written for, and deletes the records of ended sessions.
-- A record is written after its session's row, so a record without such a row belongs to a session that has ended.
WITH ended AS (
  DELETE FROM {meta} WHERE name IN (
    SELECT m.name FROM {meta} m WHERE starts_with(m.name, 'session:')
      AND NOT EXISTS (SELECT 1 FROM {sessions} s WHERE s.owner = substr(m.name, 9) COLLATE "C") FOR UPDATE SKIP LOCKED)
)
INSERT INTO {meta} (name, value) VALUES ('session:' || :owner::text, :revision) ON CONFLICT (name) DO NOTHING

-- name: row_security
-- Lists the tables on which row-level security applies to this role. `shows_some` is whether the policies can allow
-- rows for each of SELECT, INSERT, UPDATE and DELETE, and `shows_all` is whether they allow every row unconditionally.
SELECT c.oid::regclass::text, x.shows_some, x.shows_all
FROM unnest(string_to_array(:tables::text, ' ')) name JOIN pg_class c ON c.oid = to_regclass(name) CROSS JOIN LATERAL (
  SELECT count(DISTINCT command) FILTER (WHERE p.polpermissive AND condition <> 'false') = 4
      AND count(*) FILTER (WHERE NOT p.polpermissive AND condition = 'false') = 0 AS shows_some,
    count(DISTINCT command) FILTER (WHERE p.polpermissive AND condition = 'true') = 4
      AND count(*) FILTER (WHERE NOT p.polpermissive AND condition <> 'true') = 0 AS shows_all
  FROM pg_policy p, unnest(ARRAY['r', 'a', 'w', 'd']) command, coalesce(pg_get_expr(p.polqual, p.polrelid), 'true') condition
  WHERE p.polrelid = c.oid AND p.polcmd::text IN ('*', command)
    AND EXISTS (SELECT FROM unnest(p.polroles) r WHERE CASE r WHEN 0 THEN true ELSE pg_has_role(r, 'USAGE') END)) x
WHERE c.relrowsecurity AND row_security_active(c.oid)

-- name: lagging_sequences
-- Lists the store's sequences whose value is lower than a number that the stored rows already use, each with the
-- highest number in use. A concurrent publish cannot cause a false result: the rows come from the statement's snapshot,
-- and each sequence is read later, when it can only be higher. Finding the events' highest sequence number takes a full
-- scan. Without the part `thorough`, the statement does that only if the sequence was never used, or if it is already
-- behind the deliveries or the sessions.
WITH numbers AS MATERIALIZED (
  SELECT pg_sequence_last_value({numbers_literal}) AS last,
    greatest((SELECT max(id) FROM {deliveries}), (SELECT max(epoch) FROM {sessions})) AS used
  WHERE has_sequence_privilege({numbers_literal}, 'USAGE') AND current_setting('transaction_read_only') = 'off'
), highest AS MATERIALIZED (
  SELECT last, greatest(used, (SELECT max(sequence) FROM {events})) AS used FROM numbers{^thorough} WHERE last IS NULL OR last < used{/thorough}
), actions AS MATERIALIZED (
  SELECT s AS name FROM pg_get_serial_sequence('{actions}', 'number') s
  WHERE has_sequence_privilege(s, 'UPDATE') AND has_sequence_privilege(s, 'USAGE') AND current_setting('transaction_read_only') = 'off'
)
SELECT {numbers_literal}::text, used FROM highest WHERE coalesce(last, 0) < used
UNION ALL
SELECT name, used FROM actions, (SELECT max(number) AS used FROM {actions}) a WHERE coalesce(pg_sequence_last_value(name), 0) < used
UNION ALL
SELECT s::text, 1 FROM to_regclass('{subscriptions_version}') s
WHERE CASE WHEN has_sequence_privilege(s, 'UPDATE') AND current_setting('transaction_read_only') = 'off' THEN pg_sequence_last_value(s) IS NULL END

-- name: advance_sequence
-- Advances a sequence that is behind the stored rows past `highest`, the highest number in use. The margin of 100000
-- covers the numbers that publishers allocate meanwhile. Under the advisory lock, a second process sees that the
-- sequence is already advanced. Otherwise its `setval` could move the sequence back over numbers that were allocated in
-- between.
WITH locked AS MATERIALIZED (SELECT pg_advisory_xact_lock({lock_class}::bigint))
SELECT setval(:sequence::text::regclass, :highest::bigint + 100000) FROM locked
WHERE coalesce(pg_sequence_last_value(:sequence::text::regclass), 0) < :highest::bigint
