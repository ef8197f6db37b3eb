CREATE OR REPLACE PROCEDURE {complete_one}(delivery bigint, due timestamptz, token integer) LANGUAGE plpgsql
  SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
  IF current_setting('relaybus.transaction', true) IS DISTINCT FROM 'open' THEN
    RAISE SQLSTATE 'RB001' USING MESSAGE = 'the transaction that relaybus began has already ended';
  END IF;
  -- The due time tells deliveries apart if a failover has issued an id twice.
  DELETE FROM {deliveries} d WHERE d.id = delivery AND d.available_at = due AND d.claims = token AND NOT d.dead;
  IF NOT FOUND THEN
    RAISE SQLSTATE 'RB002' USING MESSAGE = 'the worker no longer holds the lease of a delivery';
  END IF;
END $$
