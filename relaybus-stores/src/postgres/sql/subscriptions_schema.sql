CREATE TABLE IF NOT EXISTS {subscriptions} (
  type text COLLATE "C" NOT NULL,
  handler smallint NOT NULL,
  ready boolean NOT NULL DEFAULT false,
  seen_at timestamptz NOT NULL DEFAULT now(),
  PRIMARY KEY (type, handler)
);
CREATE SEQUENCE IF NOT EXISTS {subscriptions_version};
INSERT INTO {meta} (name, value) VALUES ('subscriptions', 0) ON CONFLICT (name) DO NOTHING;
DO $$
DECLARE granted record;
BEGIN
  PERFORM nextval({subscriptions_version_literal});
  -- Running services use the new table and sequence at once, so their roles need privileges on both. Copy the
  -- privileges of the events table to the new table, and those of the `numbers` sequence to the new sequence.
  FOR granted IN
    SELECT o.target, o.kind, a.privilege_type, CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END AS grantee
    FROM (VALUES ('{events}', 'TABLE {subscriptions}', 'r'), ('{numbers}', 'SEQUENCE {subscriptions_version}', 's')) o (origin, target, kind)
    JOIN pg_class c ON c.oid = o.origin::regclass, aclexplode(coalesce(c.relacl, acldefault(o.kind::"char", c.relowner))) a
  LOOP
    EXECUTE format('GRANT SELECT, %s ON %s TO %s', granted.privilege_type, granted.target, granted.grantee);
  END LOOP;
END $$
