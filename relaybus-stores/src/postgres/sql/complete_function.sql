CREATE OR REPLACE FUNCTION {complete}(handler_id smallint, ids bigint[], due timestamptz[], tokens integer[], keyed boolean[],
  completed timestamptz, late_before timestamptz, history boolean) RETURNS void LANGUAGE plpgsql
  SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
DECLARE found_ids bigint[]; events bytea[]; counts integer[]; times timestamptz[]; deleted integer;
BEGIN
  IF current_setting('relaybus.transaction', true) IS DISTINCT FROM 'open' THEN
    RAISE SQLSTATE 'RB001' USING MESSAGE = 'the transaction that relaybus began has already ended';
  END IF;
  -- The first two statements serve the usual case, and are much cheaper to start.
  IF cardinality(ids) = 1 AND late_before IS NULL AND NOT history THEN
    IF keyed[1] THEN
      DELETE FROM {deliveries} d WHERE d.handler = handler_id AND d.available_at = due[1] AND d.id = ids[1]
        AND d.claims = tokens[1] AND NOT d.dead AND d.key IS NOT NULL;
    ELSE
      DELETE FROM {deliveries} d WHERE d.handler = handler_id AND d.available_at = due[1] AND d.id = ids[1]
        AND d.claims = tokens[1] AND NOT d.dead AND d.key IS NULL;
    END IF;
    GET DIAGNOSTICS deleted = ROW_COUNT;
  ELSE
    WITH done AS (
      DELETE FROM {deliveries} d USING unnest(ids, due, tokens, keyed) AS t(id, at, claims, has_key) CROSS JOIN LATERAL (
        SELECT k.ctid AS tid FROM {deliveries} k
        WHERE t.has_key AND k.handler = handler_id AND k.available_at = t.at AND k.id = t.id AND NOT k.dead AND k.key IS NOT NULL
        UNION ALL SELECT u.ctid FROM {deliveries} u
        WHERE NOT t.has_key AND u.handler = handler_id AND u.available_at = t.at AND u.id = t.id AND NOT u.dead AND u.key IS NULL
        LIMIT 1) x
      WHERE d.ctid = x.tid AND d.claims = t.claims
      RETURNING d.id, d.event_id, d.attempts, d.available_at
    )
    SELECT count(*), array_agg(id), array_agg(event_id), array_agg(attempts), array_agg(available_at)
    INTO deleted, found_ids, events, counts, times FROM done;
  END IF;
  IF deleted <> cardinality(ids) THEN
    RAISE SQLSTATE 'RB002' USING MESSAGE = 'the worker no longer holds the lease of a delivery';
  END IF;
  IF late_before IS NOT NULL THEN
    INSERT INTO {completions} AS c (event_id, completed_at)
    SELECT x.id, completed FROM unnest(events) AS x(id)
    WHERE (SELECT e.created_at FROM {events} e WHERE e.id = x.id) < late_before ORDER BY x.id
    ON CONFLICT (event_id) DO UPDATE SET completed_at = greatest(c.completed_at, EXCLUDED.completed_at);
  END IF;
  IF history THEN
    INSERT INTO {completed} (id, handler, attempts, available_at, completed_at, event_id)
    SELECT x.id, handler_id, x.attempts, x.at, completed, x.event FROM unnest(found_ids, counts, times, events) AS x(id, attempts, at, event)
    ON CONFLICT (event_id, handler) DO NOTHING;
  END IF;
END $$
