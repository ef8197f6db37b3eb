CREATE OR REPLACE FUNCTION {complete}(handler_id smallint, ids bigint[], due timestamptz[], tokens integer[], keyed boolean[],
  completed timestamptz, late_before timestamptz, history boolean) RETURNS void LANGUAGE plpgsql
  SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
DECLARE events bytea[]; counts integer[];
BEGIN
  IF current_setting('relaybus.transaction', true) IS DISTINCT FROM 'open' THEN
    RAISE SQLSTATE 'RB001' USING MESSAGE = 'the transaction that relaybus began has already ended';
  END IF;
  FOR i IN 1 .. cardinality(ids) LOOP
    DECLARE event bytea; count integer;
    BEGIN
      IF keyed[i] THEN
        DELETE FROM {deliveries} d WHERE d.handler = handler_id AND d.available_at = due[i] AND d.id = ids[i]
          AND d.claims = tokens[i] AND NOT d.dead AND d.key IS NOT NULL RETURNING d.event_id, d.attempts INTO event, count;
      ELSE
        DELETE FROM {deliveries} d WHERE d.handler = handler_id AND d.available_at = due[i] AND d.id = ids[i]
          AND d.claims = tokens[i] AND NOT d.dead AND d.key IS NULL RETURNING d.event_id, d.attempts INTO event, count;
      END IF;
      IF NOT FOUND THEN
        RAISE SQLSTATE 'RB002' USING MESSAGE = 'the worker no longer holds the lease of delivery ' || ids[i];
      END IF;
      events[i] := event;
      counts[i] := count;
    END;
  END LOOP;
  IF late_before IS NOT NULL THEN
    INSERT INTO {completions} AS c (event_id, completed_at)
    SELECT x.id, completed FROM unnest(events) AS x(id)
    WHERE (SELECT e.created_at FROM {events} e WHERE e.id = x.id) < late_before ORDER BY x.id
    ON CONFLICT (event_id) DO UPDATE SET completed_at = greatest(c.completed_at, EXCLUDED.completed_at);
  END IF;
  IF history THEN
    INSERT INTO {completed} (id, handler, attempts, available_at, completed_at, event_id)
    SELECT x.id, handler_id, x.attempts, x.due, completed, x.event FROM unnest(ids, counts, due, events) AS x(id, attempts, due, event)
    ON CONFLICT (event_id, handler) DO NOTHING;
  END IF;
END $$
