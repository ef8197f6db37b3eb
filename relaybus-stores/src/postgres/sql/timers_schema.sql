CREATE TABLE IF NOT EXISTS {timers} (
  name text COLLATE "C" PRIMARY KEY,
  due_at timestamptz NOT NULL,
  first_set_at timestamptz NOT NULL,
  body text,
  replaced boolean NOT NULL
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000);
CREATE INDEX IF NOT EXISTS {timers_due} ON {timers} (due_at, name) WHERE name <> '';
DO $$
DECLARE granted record;
BEGIN
  -- Running services use the new table at once, so it gets the privileges of the events, which hold payloads too.
  FOR granted IN
    SELECT a.privilege_type, CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END AS grantee
    FROM pg_class c, aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) a WHERE c.oid = '{events}'::regclass
  LOOP
    EXECUTE format('GRANT %s ON %s TO %s', granted.privilege_type, '{timers}', granted.grantee);
  END LOOP;
END $$
