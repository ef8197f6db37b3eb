CREATE TABLE IF NOT EXISTS {rate_limits} (
  handler smallint NOT NULL,
  tenant text NOT NULL,
  until timestamptz NOT NULL,
  PRIMARY KEY (handler, tenant)
);
DO $$
DECLARE granted record;
BEGIN
  -- Running services use the new table at once, so it gets the privileges of the table of pauses.
  FOR granted IN
    SELECT a.privilege_type, CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END AS grantee
    FROM pg_class c, aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) a WHERE c.oid = '{pauses}'::regclass
  LOOP
    EXECUTE format('GRANT %s ON %s TO %s', granted.privilege_type, '{rate_limits}', granted.grantee);
  END LOOP;
END $$
