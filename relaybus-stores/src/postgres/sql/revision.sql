-- Statements that add settings to `meta`, and that check privileges, row-level security and the sequences.

-- name: add_setting
INSERT INTO {meta} (name, value) VALUES (:name::text, :value::bigint) ON CONFLICT (name) DO NOTHING

-- name: exposed_tables
-- Lists the tables whose rows `PUBLIC` or an anonymous role can read or write, with that role. Under row-level security,
-- a command counts only if a policy allows it unconditionally, and no policy restricts it.
SELECT DISTINCT format('%I.%I', n.nspname, c.relname), r.name
FROM unnest(string_to_array(:tables::text, ' ')) t JOIN pg_class c ON c.oid = to_regclass(t) AND c.relkind = 'r'
  JOIN pg_namespace n ON n.oid = c.relnamespace,
  (SELECT 'public' AS name, 0::oid AS id, false AS bypasses UNION ALL
    SELECT rolname::text, oid, rolbypassrls FROM pg_roles WHERE rolname = ANY (string_to_array(:roles::text, ' ')) AND rolname <> current_user) r,
  (VALUES ('r', 'SELECT'), ('a', 'INSERT'), ('w', 'UPDATE'), ('d', 'DELETE')) k (command, privilege)
WHERE r.id <> c.relowner AND has_schema_privilege(r.name::name, n.oid, 'USAGE')
  AND CASE k.command WHEN 'd' THEN has_table_privilege(r.name::name, c.oid, k.privilege) ELSE has_any_column_privilege(r.name::name, c.oid, k.privilege) END
  AND (NOT c.relrowsecurity OR r.bypasses OR (
    SELECT bool_or(p.polpermissive AND condition = 'true') AND bool_and(p.polpermissive OR condition = 'true')
    FROM pg_policy p, pg_get_expr(coalesce(p.polqual, p.polwithcheck), p.polrelid) condition
    WHERE p.polrelid = c.oid AND p.polcmd::text IN ('*', k.command)
      AND EXISTS (SELECT FROM unnest(p.polroles) g WHERE CASE WHEN g = 0 THEN true WHEN r.id = 0 THEN false ELSE pg_has_role(r.id, g, 'USAGE') END)))
ORDER BY 1, 2

-- name: row_security
-- Lists the tables on which row-level security applies to this role. `shows_all` is whether the policies allow every row
-- unconditionally, for each of SELECT, INSERT, UPDATE and DELETE.
SELECT c.oid::regclass::text, x.shows_all
FROM unnest(string_to_array(:tables::text, ' ')) name JOIN pg_class c ON c.oid = to_regclass(name) CROSS JOIN LATERAL (
  SELECT count(DISTINCT command) FILTER (WHERE p.polpermissive AND condition = 'true') = 4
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

-- name: unchecked_identity
-- Returns a number that identifies this server and this copy of the tables, unless the sequences were checked here.
SELECT identity FROM (SELECT system_identifier # {numbers_literal}::regclass::oid::bigint AS identity FROM pg_control_system()) i
WHERE identity IS DISTINCT FROM (SELECT value FROM {meta} WHERE name = 'identity') AND current_setting('transaction_read_only') = 'off'

-- name: record_identity
-- On a subscriber, the row would also collide with the publisher's. Without the privileges, `lagging_sequences` checks nothing.
INSERT INTO {meta} (name, value) SELECT 'identity', :identity::bigint
WHERE has_sequence_privilege({numbers_literal}, 'USAGE') AND NOT EXISTS (SELECT FROM pg_subscription_rel WHERE srrelid = '{meta}'::regclass)
ON CONFLICT (name) DO UPDATE SET value = EXCLUDED.value

-- name: advance_sequence
-- Advances a sequence that is behind the stored rows past `highest`, the highest number in use. The margin of 100000
-- covers the numbers that publishers allocate meanwhile. Under the advisory lock, a second process sees that the
-- sequence is already advanced. Otherwise its `setval` could move the sequence back over numbers that were allocated in
-- between.
WITH locked AS MATERIALIZED (SELECT pg_advisory_xact_lock({lock_class}::bigint))
SELECT setval(:sequence::text::regclass, :highest::bigint + 100000) FROM locked
WHERE coalesce(pg_sequence_last_value(:sequence::text::regclass), 0) < :highest::bigint
