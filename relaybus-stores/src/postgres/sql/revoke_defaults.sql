DO $$
DECLARE
  created regclass[] := ARRAY(SELECT to_regclass(o) FROM unnest(nullif(current_setting('relaybus.new_objects', true), '')::text[]) o);
  granted record;
BEGIN
  -- Default privileges must not open new tables and sequences to everyone, or to the roles of an HTTP API. A role that
  -- already has access to existing events keeps its grants, because running services use the new objects at once.
  FOR granted IN
    SELECT DISTINCT c.oid::regclass AS object, CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END AS grantee
    FROM pg_class c, aclexplode(c.relacl) a
    WHERE (c.oid = ANY (created) OR c.oid IN (SELECT objid FROM pg_depend WHERE classid = 'pg_class'::regclass AND refobjid = ANY (created) AND deptype = 'i'))
      AND a.grantee <> c.relowner AND (a.grantee = 0 OR a.grantee::regrole::text IN ('anon', 'web_anon', 'anonymous', 'authenticated'))
      AND NOT EXISTS (SELECT FROM pg_class e, aclexplode(e.relacl) kept
        WHERE e.oid = '{events}'::regclass AND kept.grantee = a.grantee AND array_position(created, e.oid::regclass) IS NULL)
  LOOP
    EXECUTE format('REVOKE ALL ON %s FROM %s', granted.object, granted.grantee);
  END LOOP;
END $$
