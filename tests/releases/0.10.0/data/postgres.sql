
SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;

CREATE FUNCTION public.features_complete(handler_id smallint, ids bigint[], due timestamp with time zone[], tokens integer[], keyed boolean[], completed timestamp with time zone, late_before timestamp with time zone, history boolean) RETURNS void
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE found_ids bigint[]; events bytea[]; counts integer[]; times timestamptz[]; deleted integer;
BEGIN
  IF current_setting('relaybus.transaction', true) IS DISTINCT FROM 'open' THEN
    RAISE SQLSTATE 'RB001' USING MESSAGE = 'the transaction that relaybus began has already ended';
  END IF;
  -- The first two statements serve the usual case, and are much cheaper to start.
  IF cardinality(ids) = 1 AND late_before IS NULL AND NOT history THEN
    IF keyed[1] THEN
      DELETE FROM "public"."features_deliveries" d WHERE d.handler = handler_id AND d.available_at = due[1] AND d.id = ids[1]
        AND d.claims = tokens[1] AND NOT d.dead AND d.key IS NOT NULL;
    ELSE
      DELETE FROM "public"."features_deliveries" d WHERE d.handler = handler_id AND d.available_at = due[1] AND d.id = ids[1]
        AND d.claims = tokens[1] AND NOT d.dead AND d.key IS NULL;
    END IF;
    GET DIAGNOSTICS deleted = ROW_COUNT;
  ELSE
    WITH done AS (
      DELETE FROM "public"."features_deliveries" d USING unnest(ids, due, tokens, keyed) AS t(id, at, claims, has_key) CROSS JOIN LATERAL (
        SELECT k.ctid AS tid FROM "public"."features_deliveries" k
        WHERE t.has_key AND k.handler = handler_id AND k.available_at = t.at AND k.id = t.id AND NOT k.dead AND k.key IS NOT NULL
        UNION ALL SELECT u.ctid FROM "public"."features_deliveries" u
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
    INSERT INTO "public"."features_event_completions" AS c (event_id, completed_at)
    SELECT x.id, completed FROM unnest(events) AS x(id)
    WHERE (SELECT e.created_at FROM "public"."features_events" e WHERE e.id = x.id) < late_before ORDER BY x.id
    ON CONFLICT (event_id) DO UPDATE SET completed_at = greatest(c.completed_at, EXCLUDED.completed_at);
  END IF;
  IF history THEN
    INSERT INTO "public"."features_completed_deliveries" (id, handler, attempts, available_at, completed_at, event_id)
    SELECT x.id, handler_id, x.attempts, x.at, completed, x.event FROM unnest(found_ids, counts, times, events) AS x(id, attempts, at, event)
    ON CONFLICT (event_id, handler) DO NOTHING;
  END IF;
END $$;

CREATE FUNCTION public.features_complete_by_id(handler_id integer, token integer, due timestamp with time zone, delivery bigint) RETURNS void
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
  IF current_setting('relaybus.transaction', true) IS DISTINCT FROM 'open' THEN
    RAISE SQLSTATE 'RB001' USING MESSAGE = 'the transaction that relaybus began has already ended';
  END IF;
  DELETE FROM "public"."features_deliveries" d
  WHERE d.id = delivery AND d.claims = token AND NOT d.dead AND d.handler = handler_id AND d.available_at = due;
  IF NOT FOUND THEN
    RAISE SQLSTATE 'RB002' USING MESSAGE = 'the worker no longer holds the lease of a delivery';
  END IF;
END $$;

CREATE FUNCTION public.features_complete_by_id_v2(timeline integer, handler_id integer, token integer, due timestamp with time zone, delivery bigint) RETURNS void
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
  IF current_setting('relaybus.transaction', true) IS DISTINCT FROM 'open' THEN
    RAISE SQLSTATE 'RB001' USING MESSAGE = 'the transaction that relaybus began has already ended';
  END IF;
  DELETE FROM "public"."features_deliveries" d
  WHERE d.id = delivery AND d.claims = token AND NOT d.dead AND d.handler = handler_id AND d.available_at = due;
  IF timeline <> ('x' || left(pg_walfile_name('0/1'), 8))::bit(32)::integer OR NOT FOUND THEN
    RAISE SQLSTATE 'RB002' USING MESSAGE = 'the worker no longer holds the lease of a delivery';
  END IF;
END $$;

CREATE FUNCTION public.features_complete_by_ids(handler_id integer, token integer, last_due timestamp with time zone, ids bigint[]) RETURNS void
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE deleted integer;
BEGIN
  IF current_setting('relaybus.transaction', true) IS DISTINCT FROM 'open' THEN
    RAISE SQLSTATE 'RB001' USING MESSAGE = 'the transaction that relaybus began has already ended';
  END IF;
  DELETE FROM "public"."features_deliveries" d
  WHERE d.id = ANY(ids) AND d.claims = token AND NOT d.dead AND d.handler = handler_id AND d.available_at <= last_due;
  GET DIAGNOSTICS deleted = ROW_COUNT;
  IF deleted <> cardinality(ids) THEN
    RAISE SQLSTATE 'RB002' USING MESSAGE = 'the worker no longer holds the lease of a delivery';
  END IF;
END $$;

CREATE FUNCTION public.features_complete_by_ids_v2(timeline integer, handler_id integer, token integer, last_due timestamp with time zone, ids bigint[]) RETURNS void
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE deleted integer;
BEGIN
  IF current_setting('relaybus.transaction', true) IS DISTINCT FROM 'open' THEN
    RAISE SQLSTATE 'RB001' USING MESSAGE = 'the transaction that relaybus began has already ended';
  END IF;
  DELETE FROM "public"."features_deliveries" d
  WHERE d.id = ANY(ids) AND d.claims = token AND NOT d.dead AND d.handler = handler_id AND d.available_at <= last_due;
  GET DIAGNOSTICS deleted = ROW_COUNT;
  IF timeline <> ('x' || left(pg_walfile_name('0/1'), 8))::bit(32)::integer OR deleted <> cardinality(ids) THEN
    RAISE SQLSTATE 'RB002' USING MESSAGE = 'the worker no longer holds the lease of a delivery';
  END IF;
END $$;

CREATE FUNCTION public.features_complete_v2(timeline integer, handler_id smallint, ids bigint[], due timestamp with time zone[], tokens integer[], keyed boolean[], completed timestamp with time zone, late_before timestamp with time zone, history boolean) RETURNS void
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE found_ids bigint[]; events bytea[]; counts integer[]; times timestamptz[]; deleted integer;
BEGIN
  IF current_setting('relaybus.transaction', true) IS DISTINCT FROM 'open' THEN
    RAISE SQLSTATE 'RB001' USING MESSAGE = 'the transaction that relaybus began has already ended';
  END IF;
  -- The first two statements serve the usual case, and are much cheaper to start.
  IF cardinality(ids) = 1 AND late_before IS NULL AND NOT history THEN
    IF keyed[1] THEN
      DELETE FROM "public"."features_deliveries" d WHERE d.handler = handler_id AND d.available_at = due[1] AND d.id = ids[1]
        AND d.claims = tokens[1] AND NOT d.dead AND d.key IS NOT NULL;
    ELSE
      DELETE FROM "public"."features_deliveries" d WHERE d.handler = handler_id AND d.available_at = due[1] AND d.id = ids[1]
        AND d.claims = tokens[1] AND NOT d.dead AND d.key IS NULL;
    END IF;
    GET DIAGNOSTICS deleted = ROW_COUNT;
  ELSE
    WITH done AS (
      DELETE FROM "public"."features_deliveries" d USING unnest(ids, due, tokens, keyed) AS t(id, at, claims, has_key) CROSS JOIN LATERAL (
        SELECT k.ctid AS tid FROM "public"."features_deliveries" k
        WHERE t.has_key AND k.handler = handler_id AND k.available_at = t.at AND k.id = t.id AND NOT k.dead AND k.key IS NOT NULL
        UNION ALL SELECT u.ctid FROM "public"."features_deliveries" u
        WHERE NOT t.has_key AND u.handler = handler_id AND u.available_at = t.at AND u.id = t.id AND NOT u.dead AND u.key IS NULL
        LIMIT 1) x
      WHERE d.ctid = x.tid AND d.claims = t.claims
      RETURNING d.id, d.event_id, d.attempts, d.available_at
    )
    SELECT count(*), array_agg(id), array_agg(event_id), array_agg(attempts), array_agg(available_at)
    INTO deleted, found_ids, events, counts, times FROM done;
  END IF;
  IF timeline <> ('x' || left(pg_walfile_name('0/1'), 8))::bit(32)::integer OR deleted <> cardinality(ids) THEN
    RAISE SQLSTATE 'RB002' USING MESSAGE = 'the worker no longer holds the lease of a delivery';
  END IF;
  IF late_before IS NOT NULL THEN
    INSERT INTO "public"."features_event_completions" AS c (event_id, completed_at)
    SELECT x.id, completed FROM unnest(events) AS x(id)
    WHERE (SELECT e.created_at FROM "public"."features_events" e WHERE e.id = x.id) < late_before ORDER BY x.id
    ON CONFLICT (event_id) DO UPDATE SET completed_at = greatest(c.completed_at, EXCLUDED.completed_at);
  END IF;
  IF history THEN
    INSERT INTO "public"."features_completed_deliveries" (id, handler, attempts, available_at, completed_at, event_id)
    SELECT x.id, handler_id, x.attempts, x.at, completed, x.event FROM unnest(found_ids, counts, times, events) AS x(id, attempts, at, event)
    ON CONFLICT (event_id, handler) DO NOTHING;
  END IF;
END $$;

CREATE FUNCTION public.features_encode_id(text) RETURNS bytea
    LANGUAGE plpgsql IMMUTABLE STRICT
    AS $_$
BEGIN
  IF length($1) = 36 AND $1 LIKE '________-____-____-____-____________'
    AND length(replace($1, '-', '')) = 32 AND ltrim($1, '0123456789abcdef-') = '' THEN
    RETURN uuid_send($1::uuid);
  END IF;
  RETURN decode(CASE octet_length($1) WHEN 15 THEN '0000' ELSE '00' END, 'hex') || convert_to($1, 'UTF8');
END $_$;

CREATE FUNCTION public.features_hash(text) RETURNS bigint
    LANGUAGE plpgsql IMMUTABLE STRICT
    AS $_$
DECLARE bytes bytea := convert_to($1, 'UTF8'); high bigint := 3421674724; low bigint := 2216829733;
BEGIN
  -- 64-bit FNV-1a, in two halves because bigint does not wrap around.
  FOR i IN 0 .. length(bytes) - 1 LOOP
    low := low # get_byte(bytes, i);
    high := (high * 435 + (low << 8) + ((low * 435) >> 32)) & 4294967295;
    low := (low * 435) & 4294967295;
  END LOOP;
  RETURN (high << 32) | low;
END $_$;

CREATE FUNCTION public.features_publish(type text, payload json, key text DEFAULT NULL::text, id text DEFAULT NULL::text, source text DEFAULT 'sql'::text, headers json DEFAULT NULL::json, wake boolean DEFAULT true) RETURNS text
    LANGUAGE plpgsql
    AS $_$
#variable_conflict use_variable
DECLARE
  fault text; alias text; original text; stored_id bytea; known record; takers smallint[];
  bytes bigint := octet_length(payload::text) + coalesce(octet_length(headers::text), 0);
  hash bigint; lane bigint; key_slot int; takes_row boolean := true; number bigint;
BEGIN
  IF type IS NULL OR length(type) > 255 OR type COLLATE "C" !~ '^[A-Za-z0-9._:/-]+$' THEN
    fault := 'the type must have 1 to 255 letters, digits or characters from . _ : / -';
  ELSIF payload IS NULL THEN fault := 'the payload is NULL: pass a JSON value';
  ELSIF bytes > 268435456 THEN fault := 'the event is larger than 268435456 bytes: store large data elsewhere';
  ELSIF octet_length(key) NOT BETWEEN 1 AND 65536 THEN fault := 'the key must have 1 to 65536 bytes: pass NULL for no key';
  ELSIF octet_length(id) NOT BETWEEN 1 AND 1024 THEN fault := 'the id must have 1 to 1024 bytes: pass NULL to generate one';
  ELSIF source IS NULL OR source = '' THEN fault := 'the source is empty: pass the name of the publishing service';
  ELSIF json_typeof(headers) <> 'object' THEN fault := 'the headers must be a JSON object: pass NULL for no headers';
  ELSIF headers IS NOT NULL THEN
    SELECT 'every header must have a name and a string value: cast the value to text' INTO fault
    FROM json_each(headers) h WHERE h.key = '' OR json_typeof(h.value) <> 'string' LIMIT 1;
  END IF;
  IF fault IS NOT NULL THEN
    RAISE invalid_parameter_value USING MESSAGE = 'RELAYBUS_EVENT_VALIDATION: ' || fault;
  END IF;
  IF strpos(payload::text, chr(92) || 'u') > 0 THEN
    -- Fails for an escaped NUL or a lone surrogate, which no publisher may store.
    PERFORM payload::jsonb;
  END IF;

  IF id IS NULL THEN
    -- A version 7 UUID.
    id := encode(set_bit(set_bit(overlay(uuid_send(gen_random_uuid()) PLACING
      substr(int8send((date_part('epoch', clock_timestamp()) * 1000)::bigint), 3) FROM 1), 52, 1), 53, 1), 'hex')::uuid;
  ELSE
    alias := CASE WHEN octet_length(id) > 1007 THEN lpad(to_hex("public"."features_hash"(id)), 16, '0') ELSE id END
      || '@' || lpad(to_hex("public"."features_hash"(source)), 16, '0');
  END IF;

  -- Before the subscriptions are read, so that a worker that subscribes now waits for this transaction.
  LOCK "public"."features_events" IN ROW EXCLUSIVE MODE;
  IF key IS NOT NULL THEN
    -- The same key locks as the Rust publishers take.
    hash := "public"."features_hash"(key);
    key_slot := (hash # (hash >> 32)) & 2147483647;
    IF set_config('relaybus.keys', (coalesce(nullif(current_setting('relaybus.keys', true), ''), '0')::int + 1)::text, true)::int <= 128 THEN
      PERFORM pg_advisory_xact_lock(101208310, key_slot);
      takes_row := NOT CASE WHEN pg_try_advisory_lock(101208310, -1) THEN pg_advisory_unlock(101208310, -1) ELSE false END;
    ELSE
      PERFORM pg_advisory_xact_lock_shared(101208310, -1);
      IF EXISTS (SELECT 1 FROM "public"."features_busy_keys" b WHERE b.slot = key_slot AND b.owner = pg_current_xact_id()) THEN takes_row := false;
      ELSIF pg_try_advisory_lock(101208310, key_slot) THEN PERFORM pg_advisory_unlock(101208310, key_slot);
      ELSE PERFORM pg_advisory_xact_lock(101208310, key_slot);
      END IF;
    END IF;
    IF takes_row THEN
      INSERT INTO "public"."features_busy_keys" VALUES (key_slot, pg_current_xact_id()) ON CONFLICT (slot) DO UPDATE SET owner = EXCLUDED.owner;
    END IF;
    number := nextval('"public"."features_numbers"'::regclass);
  END IF;
  IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
    -- Fails with SQLSTATE 40001 if the subscriptions have changed since this transaction's snapshot.
    INSERT INTO "public"."features_meta" VALUES ('subscriptions', 0) ON CONFLICT DO NOTHING;
  END IF;

  -- An event whose id belongs to another source is stored under its alias.
  IF alias IS NOT NULL THEN
    stored_id := "public"."features_encode_id"(alias);
    IF EXISTS (SELECT 1 FROM "public"."features_events" e WHERE e.id = stored_id) THEN original := id; id := alias; END IF;
  END IF;
  LOOP
    stored_id := "public"."features_encode_id"(id);
    INSERT INTO "public"."features_events" AS e (id, created_at, sequence, handlers, type, source, key, correlation_id, headers, payload)
    VALUES (stored_id, statement_timestamp(), number, ARRAY(SELECT s.handler FROM "public"."features_subscriptions" s WHERE s.type = type COLLATE "C"),
      type, source, key, "public"."features_encode_id"(original),
      CASE WHEN original IS NULL THEN headers
        ELSE (coalesce(headers::jsonb, jsonb_build_object()) || jsonb_build_object('relaybus-original-id', original))::json END, payload)
    ON CONFLICT DO NOTHING RETURNING e.handlers INTO takers;
    EXIT WHEN FOUND;
    SELECT e.type, e.source INTO known FROM "public"."features_events" e WHERE e.id = stored_id;
    CONTINUE WHEN NOT FOUND;
    IF known.source <> source AND original IS NULL AND alias IS NOT NULL THEN original := id; id := alias;
    ELSIF known.type = type THEN RETURN id;
    ELSE RAISE unique_violation USING MESSAGE = format(
      'RELAYBUS_EVENT_ID_CONFLICT: the id %L belongs to an event of type %L: give each event its own id', id, known.type);
    END IF;
  END LOOP;

  lane := coalesce(hash, "public"."features_hash"(id));
  lane := lane # (lane >> 32);
  lane := lane # (lane >> 16);
  lane := (lane # (lane >> 8)) & 255;
  -- The first statement is planned only on tables that have scheduling.
  IF headers IS NOT NULL AND to_regclass('"public"."features_rate_limits"') IS NOT NULL THEN
    INSERT INTO "public"."features_deliveries" (id, available_at, sequence, key, lane, handler, event_id, size, queue, tenant)
    SELECT nextval('"public"."features_numbers"'::regclass), statement_timestamp(), number, hash, lane, h, stored_id, nullif(greatest(bytes, 4096), 4096),
      CASE lower(replace(trim(headers ->> 'relaybus-priority'), 'I', 'i')) WHEN 'high' THEN '0' WHEN 'low' THEN '2' || coalesce(substr(headers ->> 'relaybus-tenant', 1, 200), '') ELSE '1' || coalesce(substr(headers ->> 'relaybus-tenant', 1, 200), '') END, CASE lower(replace(trim(headers ->> 'relaybus-priority'), 'I', 'i')) WHEN 'high' THEN coalesce(substr(headers ->> 'relaybus-tenant', 1, 200), '') END
    FROM unnest(takers) h;
  ELSE
    INSERT INTO "public"."features_deliveries" (id, available_at, sequence, key, lane, handler, event_id, size)
    SELECT nextval('"public"."features_numbers"'::regclass), statement_timestamp(), number, hash, lane, h, stored_id, nullif(greatest(bytes, 4096), 4096)
    FROM unnest(takers) h;
  END IF;
  IF FOUND AND wake THEN PERFORM pg_notify('public.features_deliveries', ''); END IF;
  RETURN id;
END $_$;

CREATE FUNCTION public.relaybus_complete(handler_id smallint, ids bigint[], due timestamp with time zone[], tokens integer[], keyed boolean[], completed timestamp with time zone, late_before timestamp with time zone, history boolean) RETURNS void
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE found_ids bigint[]; events bytea[]; counts integer[]; times timestamptz[]; deleted integer;
BEGIN
  IF current_setting('relaybus.transaction', true) IS DISTINCT FROM 'open' THEN
    RAISE SQLSTATE 'RB001' USING MESSAGE = 'the transaction that relaybus began has already ended';
  END IF;
  -- The first two statements serve the usual case, and are much cheaper to start.
  IF cardinality(ids) = 1 AND late_before IS NULL AND NOT history THEN
    IF keyed[1] THEN
      DELETE FROM "public"."relaybus_deliveries" d WHERE d.handler = handler_id AND d.available_at = due[1] AND d.id = ids[1]
        AND d.claims = tokens[1] AND NOT d.dead AND d.key IS NOT NULL;
    ELSE
      DELETE FROM "public"."relaybus_deliveries" d WHERE d.handler = handler_id AND d.available_at = due[1] AND d.id = ids[1]
        AND d.claims = tokens[1] AND NOT d.dead AND d.key IS NULL;
    END IF;
    GET DIAGNOSTICS deleted = ROW_COUNT;
  ELSE
    WITH done AS (
      DELETE FROM "public"."relaybus_deliveries" d USING unnest(ids, due, tokens, keyed) AS t(id, at, claims, has_key) CROSS JOIN LATERAL (
        SELECT k.ctid AS tid FROM "public"."relaybus_deliveries" k
        WHERE t.has_key AND k.handler = handler_id AND k.available_at = t.at AND k.id = t.id AND NOT k.dead AND k.key IS NOT NULL
        UNION ALL SELECT u.ctid FROM "public"."relaybus_deliveries" u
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
    INSERT INTO "public"."relaybus_event_completions" AS c (event_id, completed_at)
    SELECT x.id, completed FROM unnest(events) AS x(id)
    WHERE (SELECT e.created_at FROM "public"."relaybus_events" e WHERE e.id = x.id) < late_before ORDER BY x.id
    ON CONFLICT (event_id) DO UPDATE SET completed_at = greatest(c.completed_at, EXCLUDED.completed_at);
  END IF;
  IF history THEN
    INSERT INTO "public"."relaybus_completed_deliveries" (id, handler, attempts, available_at, completed_at, event_id)
    SELECT x.id, handler_id, x.attempts, x.at, completed, x.event FROM unnest(found_ids, counts, times, events) AS x(id, attempts, at, event)
    ON CONFLICT (event_id, handler) DO NOTHING;
  END IF;
END $$;

CREATE FUNCTION public.relaybus_complete_by_id(handler_id integer, token integer, due timestamp with time zone, delivery bigint) RETURNS void
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
  IF current_setting('relaybus.transaction', true) IS DISTINCT FROM 'open' THEN
    RAISE SQLSTATE 'RB001' USING MESSAGE = 'the transaction that relaybus began has already ended';
  END IF;
  DELETE FROM "public"."relaybus_deliveries" d
  WHERE d.id = delivery AND d.claims = token AND NOT d.dead AND d.handler = handler_id AND d.available_at = due;
  IF NOT FOUND THEN
    RAISE SQLSTATE 'RB002' USING MESSAGE = 'the worker no longer holds the lease of a delivery';
  END IF;
END $$;

CREATE FUNCTION public.relaybus_complete_by_id_v2(timeline integer, handler_id integer, token integer, due timestamp with time zone, delivery bigint) RETURNS void
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
  IF current_setting('relaybus.transaction', true) IS DISTINCT FROM 'open' THEN
    RAISE SQLSTATE 'RB001' USING MESSAGE = 'the transaction that relaybus began has already ended';
  END IF;
  DELETE FROM "public"."relaybus_deliveries" d
  WHERE d.id = delivery AND d.claims = token AND NOT d.dead AND d.handler = handler_id AND d.available_at = due;
  IF timeline <> ('x' || left(pg_walfile_name('0/1'), 8))::bit(32)::integer OR NOT FOUND THEN
    RAISE SQLSTATE 'RB002' USING MESSAGE = 'the worker no longer holds the lease of a delivery';
  END IF;
END $$;

CREATE FUNCTION public.relaybus_complete_by_ids(handler_id integer, token integer, last_due timestamp with time zone, ids bigint[]) RETURNS void
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE deleted integer;
BEGIN
  IF current_setting('relaybus.transaction', true) IS DISTINCT FROM 'open' THEN
    RAISE SQLSTATE 'RB001' USING MESSAGE = 'the transaction that relaybus began has already ended';
  END IF;
  DELETE FROM "public"."relaybus_deliveries" d
  WHERE d.id = ANY(ids) AND d.claims = token AND NOT d.dead AND d.handler = handler_id AND d.available_at <= last_due;
  GET DIAGNOSTICS deleted = ROW_COUNT;
  IF deleted <> cardinality(ids) THEN
    RAISE SQLSTATE 'RB002' USING MESSAGE = 'the worker no longer holds the lease of a delivery';
  END IF;
END $$;

CREATE FUNCTION public.relaybus_complete_by_ids_v2(timeline integer, handler_id integer, token integer, last_due timestamp with time zone, ids bigint[]) RETURNS void
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE deleted integer;
BEGIN
  IF current_setting('relaybus.transaction', true) IS DISTINCT FROM 'open' THEN
    RAISE SQLSTATE 'RB001' USING MESSAGE = 'the transaction that relaybus began has already ended';
  END IF;
  DELETE FROM "public"."relaybus_deliveries" d
  WHERE d.id = ANY(ids) AND d.claims = token AND NOT d.dead AND d.handler = handler_id AND d.available_at <= last_due;
  GET DIAGNOSTICS deleted = ROW_COUNT;
  IF timeline <> ('x' || left(pg_walfile_name('0/1'), 8))::bit(32)::integer OR deleted <> cardinality(ids) THEN
    RAISE SQLSTATE 'RB002' USING MESSAGE = 'the worker no longer holds the lease of a delivery';
  END IF;
END $$;

CREATE FUNCTION public.relaybus_complete_v2(timeline integer, handler_id smallint, ids bigint[], due timestamp with time zone[], tokens integer[], keyed boolean[], completed timestamp with time zone, late_before timestamp with time zone, history boolean) RETURNS void
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE found_ids bigint[]; events bytea[]; counts integer[]; times timestamptz[]; deleted integer;
BEGIN
  IF current_setting('relaybus.transaction', true) IS DISTINCT FROM 'open' THEN
    RAISE SQLSTATE 'RB001' USING MESSAGE = 'the transaction that relaybus began has already ended';
  END IF;
  -- The first two statements serve the usual case, and are much cheaper to start.
  IF cardinality(ids) = 1 AND late_before IS NULL AND NOT history THEN
    IF keyed[1] THEN
      DELETE FROM "public"."relaybus_deliveries" d WHERE d.handler = handler_id AND d.available_at = due[1] AND d.id = ids[1]
        AND d.claims = tokens[1] AND NOT d.dead AND d.key IS NOT NULL;
    ELSE
      DELETE FROM "public"."relaybus_deliveries" d WHERE d.handler = handler_id AND d.available_at = due[1] AND d.id = ids[1]
        AND d.claims = tokens[1] AND NOT d.dead AND d.key IS NULL;
    END IF;
    GET DIAGNOSTICS deleted = ROW_COUNT;
  ELSE
    WITH done AS (
      DELETE FROM "public"."relaybus_deliveries" d USING unnest(ids, due, tokens, keyed) AS t(id, at, claims, has_key) CROSS JOIN LATERAL (
        SELECT k.ctid AS tid FROM "public"."relaybus_deliveries" k
        WHERE t.has_key AND k.handler = handler_id AND k.available_at = t.at AND k.id = t.id AND NOT k.dead AND k.key IS NOT NULL
        UNION ALL SELECT u.ctid FROM "public"."relaybus_deliveries" u
        WHERE NOT t.has_key AND u.handler = handler_id AND u.available_at = t.at AND u.id = t.id AND NOT u.dead AND u.key IS NULL
        LIMIT 1) x
      WHERE d.ctid = x.tid AND d.claims = t.claims
      RETURNING d.id, d.event_id, d.attempts, d.available_at
    )
    SELECT count(*), array_agg(id), array_agg(event_id), array_agg(attempts), array_agg(available_at)
    INTO deleted, found_ids, events, counts, times FROM done;
  END IF;
  IF timeline <> ('x' || left(pg_walfile_name('0/1'), 8))::bit(32)::integer OR deleted <> cardinality(ids) THEN
    RAISE SQLSTATE 'RB002' USING MESSAGE = 'the worker no longer holds the lease of a delivery';
  END IF;
  IF late_before IS NOT NULL THEN
    INSERT INTO "public"."relaybus_event_completions" AS c (event_id, completed_at)
    SELECT x.id, completed FROM unnest(events) AS x(id)
    WHERE (SELECT e.created_at FROM "public"."relaybus_events" e WHERE e.id = x.id) < late_before ORDER BY x.id
    ON CONFLICT (event_id) DO UPDATE SET completed_at = greatest(c.completed_at, EXCLUDED.completed_at);
  END IF;
  IF history THEN
    INSERT INTO "public"."relaybus_completed_deliveries" (id, handler, attempts, available_at, completed_at, event_id)
    SELECT x.id, handler_id, x.attempts, x.at, completed, x.event FROM unnest(found_ids, counts, times, events) AS x(id, attempts, at, event)
    ON CONFLICT (event_id, handler) DO NOTHING;
  END IF;
END $$;

CREATE FUNCTION public.relaybus_encode_id(text) RETURNS bytea
    LANGUAGE plpgsql IMMUTABLE STRICT
    AS $_$
BEGIN
  IF length($1) = 36 AND $1 LIKE '________-____-____-____-____________'
    AND length(replace($1, '-', '')) = 32 AND ltrim($1, '0123456789abcdef-') = '' THEN
    RETURN uuid_send($1::uuid);
  END IF;
  RETURN decode(CASE octet_length($1) WHEN 15 THEN '0000' ELSE '00' END, 'hex') || convert_to($1, 'UTF8');
END $_$;

CREATE FUNCTION public.relaybus_hash(text) RETURNS bigint
    LANGUAGE plpgsql IMMUTABLE STRICT
    AS $_$
DECLARE bytes bytea := convert_to($1, 'UTF8'); high bigint := 3421674724; low bigint := 2216829733;
BEGIN
  -- 64-bit FNV-1a, in two halves because bigint does not wrap around.
  FOR i IN 0 .. length(bytes) - 1 LOOP
    low := low # get_byte(bytes, i);
    high := (high * 435 + (low << 8) + ((low * 435) >> 32)) & 4294967295;
    low := (low * 435) & 4294967295;
  END LOOP;
  RETURN (high << 32) | low;
END $_$;

CREATE FUNCTION public.relaybus_publish(type text, payload json, key text DEFAULT NULL::text, id text DEFAULT NULL::text, source text DEFAULT 'sql'::text, headers json DEFAULT NULL::json, wake boolean DEFAULT true) RETURNS text
    LANGUAGE plpgsql
    AS $_$
#variable_conflict use_variable
DECLARE
  fault text; alias text; original text; stored_id bytea; known record; takers smallint[];
  bytes bigint := octet_length(payload::text) + coalesce(octet_length(headers::text), 0);
  hash bigint; lane bigint; key_slot int; takes_row boolean := true; number bigint;
BEGIN
  IF type IS NULL OR length(type) > 255 OR type COLLATE "C" !~ '^[A-Za-z0-9._:/-]+$' THEN
    fault := 'the type must have 1 to 255 letters, digits or characters from . _ : / -';
  ELSIF payload IS NULL THEN fault := 'the payload is NULL: pass a JSON value';
  ELSIF bytes > 268435456 THEN fault := 'the event is larger than 268435456 bytes: store large data elsewhere';
  ELSIF octet_length(key) NOT BETWEEN 1 AND 65536 THEN fault := 'the key must have 1 to 65536 bytes: pass NULL for no key';
  ELSIF octet_length(id) NOT BETWEEN 1 AND 1024 THEN fault := 'the id must have 1 to 1024 bytes: pass NULL to generate one';
  ELSIF source IS NULL OR source = '' THEN fault := 'the source is empty: pass the name of the publishing service';
  ELSIF json_typeof(headers) <> 'object' THEN fault := 'the headers must be a JSON object: pass NULL for no headers';
  ELSIF headers IS NOT NULL THEN
    SELECT 'every header must have a name and a string value: cast the value to text' INTO fault
    FROM json_each(headers) h WHERE h.key = '' OR json_typeof(h.value) <> 'string' LIMIT 1;
  END IF;
  IF fault IS NOT NULL THEN
    RAISE invalid_parameter_value USING MESSAGE = 'RELAYBUS_EVENT_VALIDATION: ' || fault;
  END IF;
  IF strpos(payload::text, chr(92) || 'u') > 0 THEN
    -- Fails for an escaped NUL or a lone surrogate, which no publisher may store.
    PERFORM payload::jsonb;
  END IF;

  IF id IS NULL THEN
    -- A version 7 UUID.
    id := encode(set_bit(set_bit(overlay(uuid_send(gen_random_uuid()) PLACING
      substr(int8send((date_part('epoch', clock_timestamp()) * 1000)::bigint), 3) FROM 1), 52, 1), 53, 1), 'hex')::uuid;
  ELSE
    alias := CASE WHEN octet_length(id) > 1007 THEN lpad(to_hex("public"."relaybus_hash"(id)), 16, '0') ELSE id END
      || '@' || lpad(to_hex("public"."relaybus_hash"(source)), 16, '0');
  END IF;

  -- Before the subscriptions are read, so that a worker that subscribes now waits for this transaction.
  LOCK "public"."relaybus_events" IN ROW EXCLUSIVE MODE;
  IF key IS NOT NULL THEN
    -- The same key locks as the Rust publishers take.
    hash := "public"."relaybus_hash"(key);
    key_slot := (hash # (hash >> 32)) & 2147483647;
    IF set_config('relaybus.keys', (coalesce(nullif(current_setting('relaybus.keys', true), ''), '0')::int + 1)::text, true)::int <= 128 THEN
      PERFORM pg_advisory_xact_lock(485426669, key_slot);
      takes_row := NOT CASE WHEN pg_try_advisory_lock(485426669, -1) THEN pg_advisory_unlock(485426669, -1) ELSE false END;
    ELSE
      PERFORM pg_advisory_xact_lock_shared(485426669, -1);
      IF EXISTS (SELECT 1 FROM "public"."relaybus_busy_keys" b WHERE b.slot = key_slot AND b.owner = pg_current_xact_id()) THEN takes_row := false;
      ELSIF pg_try_advisory_lock(485426669, key_slot) THEN PERFORM pg_advisory_unlock(485426669, key_slot);
      ELSE PERFORM pg_advisory_xact_lock(485426669, key_slot);
      END IF;
    END IF;
    IF takes_row THEN
      INSERT INTO "public"."relaybus_busy_keys" VALUES (key_slot, pg_current_xact_id()) ON CONFLICT (slot) DO UPDATE SET owner = EXCLUDED.owner;
    END IF;
    number := nextval('"public"."relaybus_numbers"'::regclass);
  END IF;
  IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
    -- Fails with SQLSTATE 40001 if the subscriptions have changed since this transaction's snapshot.
    INSERT INTO "public"."relaybus_meta" VALUES ('subscriptions', 0) ON CONFLICT DO NOTHING;
  END IF;

  -- An event whose id belongs to another source is stored under its alias.
  IF alias IS NOT NULL THEN
    stored_id := "public"."relaybus_encode_id"(alias);
    IF EXISTS (SELECT 1 FROM "public"."relaybus_events" e WHERE e.id = stored_id) THEN original := id; id := alias; END IF;
  END IF;
  LOOP
    stored_id := "public"."relaybus_encode_id"(id);
    INSERT INTO "public"."relaybus_events" AS e (id, created_at, sequence, handlers, type, source, key, correlation_id, headers, payload)
    VALUES (stored_id, statement_timestamp(), number, ARRAY(SELECT s.handler FROM "public"."relaybus_subscriptions" s WHERE s.type = type COLLATE "C"),
      type, source, key, "public"."relaybus_encode_id"(original),
      CASE WHEN original IS NULL THEN headers
        ELSE (coalesce(headers::jsonb, jsonb_build_object()) || jsonb_build_object('relaybus-original-id', original))::json END, payload)
    ON CONFLICT DO NOTHING RETURNING e.handlers INTO takers;
    EXIT WHEN FOUND;
    SELECT e.type, e.source INTO known FROM "public"."relaybus_events" e WHERE e.id = stored_id;
    CONTINUE WHEN NOT FOUND;
    IF known.source <> source AND original IS NULL AND alias IS NOT NULL THEN original := id; id := alias;
    ELSIF known.type = type THEN RETURN id;
    ELSE RAISE unique_violation USING MESSAGE = format(
      'RELAYBUS_EVENT_ID_CONFLICT: the id %L belongs to an event of type %L: give each event its own id', id, known.type);
    END IF;
  END LOOP;

  lane := coalesce(hash, "public"."relaybus_hash"(id));
  lane := lane # (lane >> 32);
  lane := lane # (lane >> 16);
  lane := (lane # (lane >> 8)) & 255;
  -- The first statement is planned only on tables that have scheduling.
  IF headers IS NOT NULL AND to_regclass('"public"."relaybus_rate_limits"') IS NOT NULL THEN
    INSERT INTO "public"."relaybus_deliveries" (id, available_at, sequence, key, lane, handler, event_id, size, queue, tenant)
    SELECT nextval('"public"."relaybus_numbers"'::regclass), statement_timestamp(), number, hash, lane, h, stored_id, nullif(greatest(bytes, 4096), 4096),
      CASE lower(replace(trim(headers ->> 'relaybus-priority'), 'I', 'i')) WHEN 'high' THEN '0' WHEN 'low' THEN '2' || coalesce(substr(headers ->> 'relaybus-tenant', 1, 200), '') ELSE '1' || coalesce(substr(headers ->> 'relaybus-tenant', 1, 200), '') END, CASE lower(replace(trim(headers ->> 'relaybus-priority'), 'I', 'i')) WHEN 'high' THEN coalesce(substr(headers ->> 'relaybus-tenant', 1, 200), '') END
    FROM unnest(takers) h;
  ELSE
    INSERT INTO "public"."relaybus_deliveries" (id, available_at, sequence, key, lane, handler, event_id, size)
    SELECT nextval('"public"."relaybus_numbers"'::regclass), statement_timestamp(), number, hash, lane, h, stored_id, nullif(greatest(bytes, 4096), 4096)
    FROM unnest(takers) h;
  END IF;
  IF FOUND AND wake THEN PERFORM pg_notify('public.relaybus_deliveries', ''); END IF;
  RETURN id;
END $_$;

SET default_tablespace = '';

SET default_table_access_method = heap;

CREATE TABLE public.features_actions (
    number bigint NOT NULL,
    hits bigint DEFAULT 0 NOT NULL,
    steps bigint DEFAULT 0 NOT NULL,
    finished boolean DEFAULT false NOT NULL,
    plan text NOT NULL COLLATE pg_catalog."C",
    body text DEFAULT ''::text NOT NULL
);

ALTER TABLE public.features_actions ALTER COLUMN number ADD GENERATED BY DEFAULT AS IDENTITY (
    SEQUENCE NAME public.features_actions_number_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);

CREATE UNLOGGED TABLE public.features_busy_keys (
    slot integer NOT NULL,
    owner xid8 NOT NULL
);

CREATE TABLE public.features_deliveries (
    id bigint NOT NULL,
    available_at timestamp with time zone NOT NULL,
    sequence bigint,
    key bigint,
    updated_at timestamp with time zone,
    claims integer DEFAULT 0 NOT NULL,
    attempts integer DEFAULT 0 NOT NULL,
    lane smallint NOT NULL,
    handler smallint NOT NULL,
    dead boolean DEFAULT false NOT NULL,
    event_id bytea NOT NULL,
    last_error json,
    size integer,
    error_id integer,
    failures text[],
    parked boolean,
    queue text DEFAULT '1'::text NOT NULL COLLATE pg_catalog."C",
    tenant text
)
WITH (autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='5000', autovacuum_vacuum_cost_delay='0');

CREATE TABLE public.features_event_completions (
    event_id bytea NOT NULL,
    completed_at timestamp with time zone NOT NULL
);

CREATE TABLE public.features_events (
    id bytea NOT NULL,
    created_at timestamp with time zone NOT NULL,
    occurred_at timestamp with time zone,
    sequence bigint,
    handlers smallint[] NOT NULL,
    type text NOT NULL,
    source text NOT NULL,
    key text,
    correlation_id bytea,
    causation_id bytea,
    headers json,
    payload json NOT NULL,
    due_at timestamp with time zone
);

CREATE TABLE public.features_handlers (
    id smallint NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    owners bytea NOT NULL,
    epoch bigint DEFAULT 0 NOT NULL,
    CONSTRAINT features_handlers_owners_check CHECK ((length(owners) = 256))
)
WITH (fillfactor='50');

CREATE TABLE public.features_meta (
    name text NOT NULL,
    value bigint NOT NULL
);

CREATE SEQUENCE public.features_numbers
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;

CREATE TABLE public.features_pauses (
    handler smallint NOT NULL,
    tenant integer DEFAULT 0 NOT NULL,
    key bigint DEFAULT 0 NOT NULL,
    since timestamp with time zone NOT NULL,
    until timestamp with time zone DEFAULT 'infinity'::timestamp with time zone NOT NULL,
    name text,
    actor text NOT NULL,
    reason text NOT NULL
);

CREATE TABLE public.features_rate_limits (
    handler smallint NOT NULL,
    tenant text NOT NULL,
    until timestamp with time zone NOT NULL
);

CREATE TABLE public.features_reports (
    at timestamp with time zone NOT NULL,
    kind smallint NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    body text NOT NULL
);

CREATE TABLE public.features_sessions (
    owner text NOT NULL COLLATE pg_catalog."C",
    no smallint NOT NULL,
    epoch bigint NOT NULL,
    turn bigint DEFAULT 0 NOT NULL,
    lease_expires_at timestamp with time zone NOT NULL,
    scan_to timestamp with time zone DEFAULT '-infinity'::timestamp with time zone NOT NULL,
    handlers smallint[] NOT NULL,
    wants boolean DEFAULT false NOT NULL,
    in_flight bigint[] DEFAULT '{}'::bigint[] NOT NULL,
    life bigint,
    clock integer,
    ahead bigint DEFAULT 0 NOT NULL,
    lease integer,
    CONSTRAINT features_sessions_no_check CHECK (((no >= 1) AND (no <= 255)))
)
WITH (fillfactor='20');
ALTER TABLE ONLY public.features_sessions ALTER COLUMN in_flight SET STORAGE MAIN;

CREATE TABLE public.features_subscriptions (
    type text NOT NULL COLLATE pg_catalog."C",
    handler smallint NOT NULL,
    ready boolean DEFAULT false NOT NULL,
    seen_at timestamp with time zone DEFAULT now() NOT NULL
);

CREATE SEQUENCE public.features_subscriptions_version
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;

CREATE TABLE public.features_timers (
    name text NOT NULL COLLATE pg_catalog."C",
    due_at timestamp with time zone NOT NULL,
    first_set_at timestamp with time zone NOT NULL,
    body text,
    replaced boolean NOT NULL
)
WITH (autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='5000');

CREATE TABLE public.relaybus_actions (
    number bigint NOT NULL,
    hits bigint DEFAULT 0 NOT NULL,
    steps bigint DEFAULT 0 NOT NULL,
    finished boolean DEFAULT false NOT NULL,
    plan text NOT NULL COLLATE pg_catalog."C",
    body text DEFAULT ''::text NOT NULL
);

ALTER TABLE public.relaybus_actions ALTER COLUMN number ADD GENERATED BY DEFAULT AS IDENTITY (
    SEQUENCE NAME public.relaybus_actions_number_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);

CREATE UNLOGGED TABLE public.relaybus_busy_keys (
    slot integer NOT NULL,
    owner xid8 NOT NULL
);

CREATE TABLE public.relaybus_completed_deliveries (
    id bigint NOT NULL,
    handler smallint NOT NULL,
    attempts integer NOT NULL,
    available_at timestamp with time zone NOT NULL,
    completed_at timestamp with time zone NOT NULL,
    event_id bytea NOT NULL
);

CREATE TABLE public.relaybus_deliveries (
    id bigint NOT NULL,
    available_at timestamp with time zone NOT NULL,
    sequence bigint,
    key bigint,
    updated_at timestamp with time zone,
    claims integer DEFAULT 0 NOT NULL,
    attempts integer DEFAULT 0 NOT NULL,
    lane smallint NOT NULL,
    handler smallint NOT NULL,
    dead boolean DEFAULT false NOT NULL,
    event_id bytea NOT NULL,
    last_error json,
    size integer,
    error_id integer,
    failures text[],
    parked boolean
)
WITH (autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='5000', autovacuum_vacuum_cost_delay='0');

CREATE TABLE public.relaybus_event_completions (
    event_id bytea NOT NULL,
    completed_at timestamp with time zone NOT NULL
);

CREATE TABLE public.relaybus_events (
    id bytea NOT NULL,
    created_at timestamp with time zone NOT NULL,
    occurred_at timestamp with time zone,
    sequence bigint,
    handlers smallint[] NOT NULL,
    type text NOT NULL,
    source text NOT NULL,
    key text,
    correlation_id bytea,
    causation_id bytea,
    headers json,
    payload json NOT NULL,
    due_at timestamp with time zone
);

CREATE TABLE public.relaybus_handlers (
    id smallint NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    owners bytea NOT NULL,
    epoch bigint DEFAULT 0 NOT NULL,
    CONSTRAINT relaybus_handlers_owners_check CHECK ((length(owners) = 256))
)
WITH (fillfactor='50');

CREATE TABLE public.relaybus_meta (
    name text NOT NULL,
    value bigint NOT NULL
);

CREATE SEQUENCE public.relaybus_numbers
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;

CREATE TABLE public.relaybus_pauses (
    handler smallint NOT NULL,
    tenant integer DEFAULT 0 NOT NULL,
    key bigint DEFAULT 0 NOT NULL,
    since timestamp with time zone NOT NULL,
    until timestamp with time zone DEFAULT 'infinity'::timestamp with time zone NOT NULL,
    name text,
    actor text NOT NULL,
    reason text NOT NULL
);

CREATE TABLE public.relaybus_reports (
    at timestamp with time zone NOT NULL,
    kind smallint NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    body text NOT NULL
);

CREATE TABLE public.relaybus_sessions (
    owner text NOT NULL COLLATE pg_catalog."C",
    no smallint NOT NULL,
    epoch bigint NOT NULL,
    turn bigint DEFAULT 0 NOT NULL,
    lease_expires_at timestamp with time zone NOT NULL,
    scan_to timestamp with time zone DEFAULT '-infinity'::timestamp with time zone NOT NULL,
    handlers smallint[] NOT NULL,
    wants boolean DEFAULT false NOT NULL,
    in_flight bigint[] DEFAULT '{}'::bigint[] NOT NULL,
    life bigint,
    clock integer,
    ahead bigint DEFAULT 0 NOT NULL,
    lease integer,
    CONSTRAINT relaybus_sessions_no_check CHECK (((no >= 1) AND (no <= 255)))
)
WITH (fillfactor='20');
ALTER TABLE ONLY public.relaybus_sessions ALTER COLUMN in_flight SET STORAGE MAIN;

CREATE TABLE public.relaybus_subscriptions (
    type text NOT NULL COLLATE pg_catalog."C",
    handler smallint NOT NULL,
    ready boolean DEFAULT false NOT NULL,
    seen_at timestamp with time zone DEFAULT now() NOT NULL
);

CREATE SEQUENCE public.relaybus_subscriptions_version
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;

INSERT INTO public.features_actions VALUES (6, 1, 2, false, 'd80683260e12c421b2ca67dae7ad9dbc', '{"plan":"d80683260e12c421b2ca67dae7ad9dbc","plannedAt":1798986824637275,"action":{"do":"backfill","handler":"relaybus.transport:broker:refunds","since":null},"planned":0,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"new route","at":1798986824669428,"updatedAt":1798986829534208,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"scanning","types":["refund.issued.v1"],"sources":["writer"],"ownsPause":true,"uncounted":1,"passBeganAt":null}');
INSERT INTO public.features_actions VALUES (7, 0, 2, true, '0fdd333ecb276b1ec28b27578e0ce702', '{"plan":"0fdd333ecb276b1ec28b27578e0ce702","plannedAt":1798986831719858,"action":{"do":"cancelTimer","name":"cancelled"},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"paid","at":1798986831720246,"updatedAt":1798986831733331,"place":null,"selected":1,"lastDueAt":null,"tried":[],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO public.features_actions VALUES (1, 0, 5, true, '34b3eb1352a4649438fba76810fcd4c6', '{"plan":"34b3eb1352a4649438fba76810fcd4c6","plannedAt":1798986815099105,"action":{"do":"unsubscribe","handler":"retired","eventType":null,"discard":true},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1798986815118339,"updatedAt":1798986815184998,"place":null,"selected":1,"lastDueAt":null,"tried":[],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":0}');
INSERT INTO public.features_actions VALUES (2, 1, 1, true, '065249a5ce32c8a23521b7f298b4cf94', '{"plan":"065249a5ce32c8a23521b7f298b4cf94","plannedAt":1798986815261534,"action":{"do":"runRetries","selection":{"handler":"accounts","error":null,"message":"503","eventType":null,"key":null,"since":null,"until":null},"first":null,"spread":null},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1798986815283209,"updatedAt":1798986815284546,"place":null,"selected":1,"lastDueAt":1798986815284546,"tried":["accounts#given-up"],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO public.features_actions VALUES (3, 1, 1, true, '4b434da639fc7564dfd1548eaa4b4c58', '{"plan":"4b434da639fc7564dfd1548eaa4b4c58","plannedAt":1798986815337872,"action":{"do":"giveUpRetries","selection":{"handler":"accounts","error":null,"message":"503","eventType":null,"key":null,"since":null,"until":null}},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1798986815347704,"updatedAt":1798986815348003,"place":null,"selected":1,"lastDueAt":null,"tried":[],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO public.features_actions VALUES (4, 1, 1, false, 'd0eac4894fd22650d7da486dc8ee743c', '{"plan":"d0eac4894fd22650d7da486dc8ee743c","plannedAt":1798986815503647,"action":{"do":"backfill","handler":"projection","since":null},"planned":0,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"new projection","at":1798986818521927,"updatedAt":1798986818730410,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"paused","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO public.features_actions VALUES (5, 3, 4, true, '8e1487d416f027051eaf44d4f7fc9eed', '{"plan":"8e1487d416f027051eaf44d4f7fc9eed","plannedAt":1798986820533410,"action":{"do":"backfill","handler":"archive","since":null},"planned":0,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1798986820562280,"updatedAt":1798986822629969,"place":null,"selected":28,"lastDueAt":null,"tried":[],"stage":"none","types":["secret.stored.v1"],"ownsPause":true,"uncounted":2,"skipped":2,"passBeganAt":null}');

INSERT INTO public.features_busy_keys VALUES (292356302, '3212');
INSERT INTO public.features_busy_keys VALUES (1238160222, '3235');

INSERT INTO public.features_deliveries VALUES (2, '2027-01-03 14:33:34.444477+00', NULL, NULL, '2027-01-03 14:33:34.554461+00', 1, 1, 203, 77, true, '\x00646561642d657261736564', '{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}', NULL, 275133076, '{"[1798986814554461,\"the handler gave up without a retry: account is closed\"]"}', NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (8, '2027-01-03 14:33:35.203673+00', 7, 1130581454484897968, '2027-01-03 14:33:35.243965+00', 1, 1, 14, 31317, true, '\x00646561642d7061726b6564', '{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}', NULL, -943723283, '{"[1798986815243965,\"the handler gave up without a retry: account is closed\"]"}', true, '1', NULL);
INSERT INTO public.features_deliveries VALUES (10, '2027-01-03 14:33:35.205633+00', 9, 1130581454484897968, NULL, 1, 0, 14, 31317, false, '\x0000626568696e642d7061726b65642d31', NULL, NULL, 1, NULL, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (12, '2027-01-03 14:33:35.206333+00', 11, 1130581454484897968, NULL, 1, 0, 14, 31317, false, '\x0000626568696e642d7061726b65642d32', NULL, NULL, 1, NULL, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (13, '4025-09-05 14:33:35.24391+00', NULL, NULL, '2027-01-03 14:33:35.243965+00', 1, 0, 51, 31317, false, '\x00706f7374706f6e6564', '{"name":"PostponedError","message":"the handler postponed the delivery by 63072000000s","code":"RELAYBUS_POSTPONED"}', NULL, NULL, '{"[1798986815243965,\"the handler postponed the delivery by 63072000000s\"]"}', NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (16, '2027-01-03 14:33:35.209576+00', NULL, NULL, NULL, 1, 0, 27, 8666, false, '\x0074656e616e742d6c696d69746564', NULL, NULL, NULL, NULL, NULL, '1acmé', NULL);
INSERT INTO public.features_deliveries VALUES (15, '2027-01-03 14:33:35.209011+00', NULL, NULL, NULL, 2, 0, 11, 22739, false, '\x006c696d69746564', NULL, NULL, NULL, NULL, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (14, '2358-07-25 10:09:11.433641+00', NULL, NULL, '2027-01-03 14:33:35.348003+00', 4, 2, 153, 31317, true, '\x00676976656e2d7570', '{"name":"Error","message":"bank answered 503"}', NULL, -1763615097, '{"[1798986815243965,\"bank answered 503\"]","[1798986815328804,\"bank answered 503\"]"}', NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (19, '2027-01-03 14:33:35.358603+00', NULL, NULL, NULL, 0, 0, 182, 8666, false, '\x006f746865722d74656e616e74', NULL, NULL, NULL, NULL, NULL, '1globex', NULL);
INSERT INTO public.features_deliveries VALUES (21, '2027-01-03 14:33:35.359542+00', 20, 4652337650770631594, NULL, 0, 0, 94, 3905, false, '\x006e6f74652d33', NULL, NULL, NULL, NULL, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (22, '2027-01-03 14:33:35.360121+00', NULL, NULL, NULL, 0, 0, 164, 77, false, '\x007365616c6564', NULL, NULL, NULL, NULL, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (23, '2027-01-03 14:33:35.360719+00', NULL, NULL, NULL, 0, 0, 198, 31317, false, '\x007368617265642d6964', NULL, NULL, NULL, NULL, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (24, '2027-01-03 14:33:35.451487+00', NULL, NULL, NULL, 0, 0, 163, 31317, false, '\x007368617265642d69644030613234616436316332353632613535', NULL, NULL, NULL, NULL, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (26, '2027-01-03 14:33:35.49025+00', 25, -9050969604196334177, NULL, 0, 0, 66, 31317, false, '\x0066726f6d2d73716c', NULL, NULL, NULL, NULL, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (27, '2027-01-03 14:33:35.495002+00', NULL, NULL, NULL, 0, 0, 236, 31165, false, '\x006c6f772d31', NULL, NULL, NULL, NULL, NULL, '2acmé', NULL);
INSERT INTO public.features_deliveries VALUES (28, '2027-01-03 14:33:35.498375+00', NULL, NULL, NULL, 0, 0, 34, 31165, false, '\x006c6f772d32', NULL, NULL, NULL, NULL, NULL, '2acmé', NULL);
INSERT INTO public.features_deliveries VALUES (29, '2027-01-03 14:33:35.499107+00', NULL, NULL, NULL, 0, 0, 104, 31165, false, '\x006c6f772d33', NULL, NULL, NULL, NULL, NULL, '2acmé', NULL);
INSERT INTO public.features_deliveries VALUES (30, '2027-01-03 14:33:35.499707+00', NULL, NULL, NULL, 0, 0, 112, 31165, false, '\x006c6f772d34', NULL, NULL, NULL, NULL, NULL, '2acmé', NULL);
INSERT INTO public.features_deliveries VALUES (31, '2027-01-03 14:33:35.500263+00', NULL, NULL, NULL, 0, 0, 162, 31165, false, '\x0062756c6b2d31', NULL, NULL, NULL, NULL, NULL, '1acmé', NULL);
INSERT INTO public.features_deliveries VALUES (32, '2027-01-03 14:33:35.501053+00', NULL, NULL, NULL, 0, 0, 218, 31165, false, '\x0062756c6b2d32', NULL, NULL, NULL, NULL, NULL, '1acmé', NULL);
INSERT INTO public.features_deliveries VALUES (33, '2027-01-03 14:33:35.501569+00', NULL, NULL, NULL, 0, 0, 6, 31165, false, '\x0062756c6b2d33', NULL, NULL, NULL, NULL, NULL, '1acmé', NULL);
INSERT INTO public.features_deliveries VALUES (34, '2027-01-03 14:33:35.502026+00', NULL, NULL, NULL, 0, 0, 171, 31165, false, '\x0062756c6b2d34', NULL, NULL, NULL, NULL, NULL, '1acmé', NULL);
INSERT INTO public.features_deliveries VALUES (35, '2027-01-03 14:33:35.502553+00', NULL, NULL, NULL, 0, 0, 57, 31165, false, '\x0073696e676c652d31', NULL, NULL, NULL, NULL, NULL, '1globex', NULL);
INSERT INTO public.features_deliveries VALUES (36, '2027-01-03 14:33:35.503081+00', NULL, NULL, NULL, 0, 0, 159, 31165, false, '\x00686967682d31', NULL, NULL, NULL, NULL, NULL, '0', 'acmé');
INSERT INTO public.features_deliveries VALUES (46, '2027-01-03 14:33:44.633659+00', 45, -7724648102207923676, NULL, 0, 0, 136, 32034, false, '\x00726566756e642d726f75746564', NULL, NULL, NULL, NULL, NULL, '1', NULL);

INSERT INTO public.features_events VALUES ('\x00657261736564', '2027-01-03 14:33:34.442982+00', NULL, NULL, '{77}', 'secret.stored.v1', 'writer', NULL, NULL, NULL, '{"relaybus-erased":"true"}', '"erased"', NULL);
INSERT INTO public.features_events VALUES ('\x00646561642d657261736564', '2027-01-03 14:33:34.444477+00', NULL, NULL, '{77}', 'secret.stored.v1', 'writer', NULL, NULL, NULL, '{"relaybus-erased":"true"}', '"erased"', NULL);
INSERT INTO public.features_events VALUES ('\x006e6f74652d31', '2027-01-03 14:33:34.748265+00', NULL, 4, '{}', 'note.added.v1', 'writer', 'notes', NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.features_events VALUES ('\x006e6f74652d32', '2027-01-03 14:33:34.755851+00', NULL, 5, '{}', 'note.added.v1', 'writer', 'notes', NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.features_events VALUES ('\x006e6f74652d64656c61796564', '2027-01-03 14:33:34.757098+00', NULL, NULL, '{}', 'note.added.v1', 'writer', NULL, NULL, NULL, NULL, '{}', '4025-09-05 14:33:34.757098+00');
INSERT INTO public.features_events VALUES ('\x00646561642d7061726b6564', '2027-01-03 14:33:35.203673+00', NULL, 7, '{31317}', 'account.changed.v1', 'writer', 'parked', NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.features_events VALUES ('\x0000626568696e642d7061726b65642d31', '2027-01-03 14:33:35.205633+00', NULL, 9, '{31317}', 'account.changed.v1', 'writer', 'parked', NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.features_events VALUES ('\x0000626568696e642d7061726b65642d32', '2027-01-03 14:33:35.206333+00', NULL, 11, '{31317}', 'account.changed.v1', 'writer', 'parked', NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.features_events VALUES ('\x00706f7374706f6e6564', '2027-01-03 14:33:35.207652+00', NULL, NULL, '{31317}', 'account.changed.v1', 'writer', NULL, NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.features_events VALUES ('\x00676976656e2d7570', '2027-01-03 14:33:35.208383+00', NULL, NULL, '{31317}', 'account.changed.v1', 'writer', NULL, NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.features_events VALUES ('\x006c696d69746564', '2027-01-03 14:33:35.209011+00', NULL, NULL, '{22739}', 'call.requested.v1', 'writer', NULL, NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.features_events VALUES ('\x0074656e616e742d6c696d69746564', '2027-01-03 14:33:35.209576+00', NULL, NULL, '{8666}', 'text.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"normal","relaybus-tenant":"acmé"}', '{"account":"acmé"}', NULL);
INSERT INTO public.features_events VALUES ('\x006f746865722d74656e616e74', '2027-01-03 14:33:35.358603+00', NULL, NULL, '{8666}', 'text.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"normal","relaybus-tenant":"globex"}', '{"account":"globex"}', NULL);
INSERT INTO public.features_events VALUES ('\x006e6f74652d33', '2027-01-03 14:33:35.359542+00', NULL, 20, '{3905}', 'note.added.v1', 'writer', 'notes', NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.features_events VALUES ('\x007368617265642d6964', '2027-01-03 14:33:35.360719+00', NULL, NULL, '{31317}', 'account.changed.v1', 'writer', NULL, NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.features_events VALUES ('\x007368617265642d69644030613234616436316332353632613535', '2027-01-03 14:33:35.451487+00', NULL, NULL, '{31317}', 'account.changed.v1', 'other', NULL, '\x007368617265642d6964', NULL, '{"relaybus-original-id":"shared-id"}', '{}', NULL);
INSERT INTO public.features_events VALUES ('\x0066726f6d2d73716c', '2027-01-03 14:33:35.49025+00', NULL, 25, '{31317}', 'account.changed.v1', 'sql', 'sql', NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.features_events VALUES ('\x006c6f772d31', '2027-01-03 14:33:35.495002+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"low","relaybus-tenant":"acmé"}', '{"priority":"low","account":"acmé"}', NULL);
INSERT INTO public.features_events VALUES ('\x006c6f772d32', '2027-01-03 14:33:35.498375+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"low","relaybus-tenant":"acmé"}', '{"priority":"low","account":"acmé"}', NULL);
INSERT INTO public.features_events VALUES ('\x006c6f772d33', '2027-01-03 14:33:35.499107+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"low","relaybus-tenant":"acmé"}', '{"priority":"low","account":"acmé"}', NULL);
INSERT INTO public.features_events VALUES ('\x006c6f772d34', '2027-01-03 14:33:35.499707+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"low","relaybus-tenant":"acmé"}', '{"priority":"low","account":"acmé"}', NULL);
INSERT INTO public.features_events VALUES ('\x0062756c6b2d31', '2027-01-03 14:33:35.500263+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"normal","relaybus-tenant":"acmé"}', '{"priority":"normal","account":"acmé"}', NULL);
INSERT INTO public.features_events VALUES ('\x0062756c6b2d32', '2027-01-03 14:33:35.501053+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"normal","relaybus-tenant":"acmé"}', '{"priority":"normal","account":"acmé"}', NULL);
INSERT INTO public.features_events VALUES ('\x0062756c6b2d33', '2027-01-03 14:33:35.501569+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"normal","relaybus-tenant":"acmé"}', '{"priority":"normal","account":"acmé"}', NULL);
INSERT INTO public.features_events VALUES ('\x0062756c6b2d34', '2027-01-03 14:33:35.502026+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"normal","relaybus-tenant":"acmé"}', '{"priority":"normal","account":"acmé"}', NULL);
INSERT INTO public.features_events VALUES ('\x0073696e676c652d31', '2027-01-03 14:33:35.502553+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"normal","relaybus-tenant":"globex"}', '{"priority":"normal","account":"globex"}', NULL);
INSERT INTO public.features_events VALUES ('\x00686967682d31', '2027-01-03 14:33:35.503081+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"high","relaybus-tenant":"acmé"}', '{"priority":"high","account":"acmé"}', NULL);
INSERT INTO public.features_events VALUES ('\x007365616c6564', '2027-01-03 14:33:35.360121+00', NULL, NULL, '{77,8972}', 'secret.stored.v1', 'writer', NULL, NULL, NULL, '{"relaybus-sealed":"true"}', '"}\"😀 \"\\drow\"\\ s''ëoZ\":\"drow\"{"', NULL);
INSERT INTO public.features_events VALUES ('\x00726563757272696e673a7265706f72743a323032372d30312d30335431343a33333a34345a', '2027-01-03 14:33:44.086219+00', '2027-01-03 14:33:44+00', 41, '{8608}', 'report.due.v1', 'relaybus', 'recurring:report', NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.features_events VALUES ('\x0000726566756e642d7265636569766564', '2027-01-03 14:33:44.306211+00', '2027-01-03 14:33:44.249592+00', NULL, '{}', 'refund.issued.v1', 'partner', NULL, NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.features_events VALUES ('\x00726566756e642d6d6973736564', '2027-01-03 14:33:44.371778+00', NULL, 44, '{}', 'refund.issued.v1', 'writer', 'refunds', NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.features_events VALUES ('\x00726566756e642d726f75746564', '2027-01-03 14:33:44.633659+00', NULL, 45, '{32034}', 'refund.issued.v1', 'writer', 'refunds', NULL, NULL, NULL, '{}', NULL);

INSERT INTO public.features_handlers VALUES (23566, 'starting', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 0);
INSERT INTO public.features_handlers VALUES (8972, 'archive', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 2);
INSERT INTO public.features_handlers VALUES (77, 'vault', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 8);
INSERT INTO public.features_handlers VALUES (3905, 'projection', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 8);
INSERT INTO public.features_handlers VALUES (8666, 'texts', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 8);
INSERT INTO public.features_handlers VALUES (21320, 'retired', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 2);
INSERT INTO public.features_handlers VALUES (22739, 'calls', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 8);
INSERT INTO public.features_handlers VALUES (31165, 'mails', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 8);
INSERT INTO public.features_handlers VALUES (8608, 'reports', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 4);
INSERT INTO public.features_handlers VALUES (31317, 'accounts', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 8);
INSERT INTO public.features_handlers VALUES (32034, 'relaybus.transport:broker:refunds', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 0);

INSERT INTO public.features_meta VALUES ('slack_seconds', 3600);
INSERT INTO public.features_meta VALUES ('version', 3);
INSERT INTO public.features_meta VALUES ('revision', 5);
INSERT INTO public.features_meta VALUES ('session:relaybus-348b558c5c05f48b557f60c181b138cc', 5);
INSERT INTO public.features_meta VALUES ('subscriptions', 5);

INSERT INTO public.features_pauses VALUES (3905, 0, 0, '2027-01-03 14:33:38.521927+00', 'infinity', NULL, 'maria', 'a backfill is adding past events');
INSERT INTO public.features_pauses VALUES (32034, 0, 0, '2027-01-03 14:33:44.669428+00', 'infinity', NULL, 'maria', 'a backfill is adding past events');

INSERT INTO public.features_rate_limits VALUES (22739, '', '4025-09-05 15:33:35.243885+00');
INSERT INTO public.features_rate_limits VALUES (8666, 'acmé', '4025-09-05 15:33:35.249935+00');

INSERT INTO public.features_reports VALUES ('2027-01-03 14:33:44.57339+00', 2, '01ffc998', '{"id":"relaybus-01ffc998","service":"relaybus","version":null,"host":"vm","process":27437,"startedAt":1798986824564142,"seenAt":1798986824573390,"hasStopped":true,"slots":10,"running":0,"pollInterval":1.0,"lease":30.0,"handlers":{"relaybus.transport:broker:refunds":{"policy":{"events":["refund.issued.v1"],"isRoute":true,"isTransactional":false,"replays":false,"parks":false,"attempts":null,"initialDelay":1.0,"maxDelay":300.0,"timeout":30.0},"slots":600,"running":0,"free":600}},"longRuns":[]}');
INSERT INTO public.features_reports VALUES ('2027-01-03 14:33:35.089517+00', 2, 'a833bdcd', '{"id":"writer-a833bdcd","service":"writer","version":null,"host":"vm","process":27437,"startedAt":1798986815054010,"seenAt":1798986815089517,"hasStopped":true,"slots":10,"running":0,"pollInterval":1.0,"lease":30.0,"handlers":{"accounts":{"policy":{"events":["account.changed.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"calls":{"policy":{"events":["call.requested.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"mails":{"policy":{"events":["mail.requested.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"projection":{"policy":{"events":["note.added.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10,"missed":{"example":"note-delayed","eventType":"note.added.v1","since":1798983215054010}},"retired":{"policy":{"events":["call.requested.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"texts":{"policy":{"events":["text.requested.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"vault":{"policy":{"events":["secret.stored.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10}},"longRuns":[]}');
INSERT INTO public.features_reports VALUES ('2027-01-03 14:33:00+00', 5, 'cdebdc4a', '{"archive":{"handled":1,"failed":0,"dead":0,"deadByError":{},"wait":[0,0,0,0,0,0,0,0,0,0,1],"run":[1],"waiting":0,"oldest":0.0}}');
INSERT INTO public.features_reports VALUES ('2027-01-03 14:33:43.666553+00', 2, 'cdebdc4a', '{"id":"relaybus-cdebdc4a","service":"relaybus","version":null,"host":"vm","process":27437,"startedAt":1798986820533243,"seenAt":1798986823666553,"hasStopped":true,"slots":10,"running":0,"pollInterval":1.0,"lease":30.0,"handlers":{"archive":{"policy":{"events":["secret.stored.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":1.0,"maxDelay":600.0,"timeout":null,"globalConcurrency":3,"globalRate":"36000/h"},"slots":3,"running":0,"free":3,"progressed":true}},"longRuns":[]}');
INSERT INTO public.features_reports VALUES ('1970-01-01 00:00:00+00', 8, 'report', '{"name":"report","expression":"* * * * * *","timeZone":"Europe/Berlin","eventType":"report.due.v1","lastTick":1798986824000000,"nextTick":1798986825000000,"checkedAt":1798986824027672}');

INSERT INTO public.features_subscriptions VALUES ('account.changed.v1', 31317, true, '2027-01-03 14:33:35.045306+00');
INSERT INTO public.features_subscriptions VALUES ('call.requested.v1', 22739, true, '2027-01-03 14:33:35.045306+00');
INSERT INTO public.features_subscriptions VALUES ('mail.requested.v1', 31165, true, '2027-01-03 14:33:35.045306+00');
INSERT INTO public.features_subscriptions VALUES ('note.added.v1', 3905, true, '2027-01-03 14:33:35.045306+00');
INSERT INTO public.features_subscriptions VALUES ('secret.stored.v1', 77, true, '2027-01-03 14:33:35.045306+00');
INSERT INTO public.features_subscriptions VALUES ('text.requested.v1', 8666, true, '2027-01-03 14:33:35.045306+00');
INSERT INTO public.features_subscriptions VALUES ('parcel.shipped.v1', 23566, false, '2027-01-03 14:33:35.187429+00');
INSERT INTO public.features_subscriptions VALUES ('secret.stored.v1', 8972, true, '2027-01-03 14:33:40.523995+00');
INSERT INTO public.features_subscriptions VALUES ('refund.issued.v1', 32034, true, '2027-01-03 14:33:44.543337+00');

INSERT INTO public.features_timers VALUES ('trial:Zoë 😀', '2027-01-03 14:33:51.704919+00', '2027-01-03 14:33:51.704919+00', '{"version":1,"id":"01a2dbf8-9758-7055-b1f9-7934d8f6cfdc","isFreshId":true,"type":"account.changed.v1","formerly":[],"source":"setter","key":"trial","payload":"{}","headers":[["locale","fran\u00e7ais"]],"correlationId":"trial:Zo\u00eb \ud83d\ude00","causationId":"signup","occurredAt":1582977600123000,"handlers":[]}', false);
INSERT INTO public.features_timers VALUES ('moved', '2027-01-03 14:33:51.711004+00', '2027-01-03 14:33:51.701671+00', '{"version":1,"id":"01a2dbf8-975d-728e-9e7f-90a614205066","isFreshId":true,"type":"account.changed.v1","formerly":[],"source":"setter","key":"trial","payload":"{}","headers":[],"correlationId":"moved","causationId":null,"occurredAt":null,"handlers":[]}', true);
INSERT INTO public.features_timers VALUES ('sealed', '2027-01-03 14:33:51.71135+00', '2027-01-03 14:33:51.71135+00', '{"version":1,"id":"01a2dbf8-975e-737d-84dd-286e41e7beed","isFreshId":true,"type":"secret.stored.v1","formerly":[],"source":"setter","key":null,"payload":"\"}\\\"\ud83d\ude00 \\\"\\\\drow\\\"\\\\ s''\u00eboZ\\\":\\\"drow\\\"{\"","headers":[["relaybus-sealed","true"]],"correlationId":"01a2dbf8-975e-737d-84dd-286e41e7beed","causationId":null,"occurredAt":null,"handlers":[]}', false);
INSERT INTO public.features_timers VALUES ('scheduled', '2027-01-03 14:33:51.7123+00', '2027-01-03 14:33:51.7123+00', '{"version":1,"id":"01a2dbf8-975f-7110-9aad-1012cdce2956","isFreshId":true,"type":"mail.requested.v1","formerly":[],"source":"setter","key":null,"payload":"{\"priority\":\"high\",\"account\":\"acm\u00e9\"}","headers":[["relaybus-priority","high"],["relaybus-tenant","acm\u00e9"]],"correlationId":"01a2dbf8-975f-7110-9aad-1012cdce2956","causationId":null,"occurredAt":null,"handlers":[]}', false);
INSERT INTO public.features_timers VALUES ('unsubscribed', '2027-01-03 14:33:51.713761+00', '2027-01-03 14:33:51.713761+00', '{"version":1,"id":"01a2dbf8-9760-72b7-99dc-c552c00f1443","isFreshId":true,"type":"call.requested.v1","formerly":[],"source":"setter","key":null,"payload":"{}","headers":[],"correlationId":"01a2dbf8-9760-72b7-99dc-c552c00f1443","causationId":null,"occurredAt":null,"handlers":["callback"]}', false);
INSERT INTO public.features_timers VALUES ('later', '4025-09-05 14:33:51.715466+00', '2027-01-03 14:33:51.715466+00', '{"version":1,"id":"01a2dbf8-9762-7073-8e2e-509ec13b7f7e","isFreshId":true,"type":"account.changed.v1","formerly":[],"source":"setter","key":"trial","payload":"{}","headers":[],"correlationId":"later","causationId":null,"occurredAt":null,"handlers":[]}', false);
INSERT INTO public.features_timers VALUES ('debounced', '4025-09-05 14:33:51.717063+00', '2027-01-03 14:33:51.717063+00', '{"version":1,"id":"01a2dbf8-9764-718c-918d-37804b203c31","isFreshId":true,"type":"account.changed.v1","formerly":[],"source":"setter","key":"trial","payload":"{}","headers":[],"correlationId":"debounced","causationId":null,"occurredAt":null,"handlers":[]}', false);
INSERT INTO public.features_timers VALUES ('cancelled', '2027-01-03 14:33:51.73428+00', '2027-01-03 14:33:51.718516+00', NULL, true);

INSERT INTO public.relaybus_actions VALUES (1, 500, 1, false, '3afb3cd3ac6488607b33a8e3394210db', '{"plan":"3afb3cd3ac6488607b33a8e3394210db","plannedAt":1798986812803245,"action":{"do":"discard","selection":{"handler":"importer","error":null,"event":null,"eventType":null,"key":null,"since":null,"until":1798986812803245}},"planned":503,"deletes":503,"stopped":null,"actor":"maria","continuedBy":null,"reason":"bad import","at":1798986812824795,"updatedAt":1798986812825181,"place":"-1321453090_1798986812794812_500_500","selected":500,"lastDueAt":null,"tried":[],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO public.relaybus_actions VALUES (2, 1, 1, true, '181343a09c00db85d2c975770dc51106', '{"plan":"181343a09c00db85d2c975770dc51106","plannedAt":1798986813869632,"action":{"do":"pause","handler":"mailer","key":null},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"maintenance","at":1798986813908688,"updatedAt":1798986813915754,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO public.relaybus_actions VALUES (3, 1, 1, true, '1fb0558c8bf7f73fdee83dadb9930ca7', '{"plan":"1fb0558c8bf7f73fdee83dadb9930ca7","plannedAt":1798986813939768,"action":{"do":"pause","handler":"ledger","key":"paused"},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"maintenance","at":1798986813979235,"updatedAt":1798986813981779,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');

INSERT INTO public.relaybus_completed_deliveries VALUES (505, 4439, 0, '2027-01-03 14:33:33.776892+00', '2027-01-03 14:33:33.845647+00', '\x00636f6d706c657465642d756e6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (509, 26269, 0, '2027-01-03 14:33:33.782371+00', '2027-01-03 14:33:33.845647+00', '\x0000636f6d706c657465642d6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (510, 4439, 0, '2027-01-03 14:33:33.783442+00', '2027-01-03 14:33:33.84906+00', '\x0000696e626f782d636f6d706c65746564');
INSERT INTO public.relaybus_completed_deliveries VALUES (516, 26269, 0, '2027-01-03 14:33:33.785032+00', '2027-01-03 14:33:33.84906+00', '\x00646561642d6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (506, 26269, 0, '2027-01-03 14:33:33.776892+00', '2027-01-03 14:33:33.851168+00', '\x00636f6d706c657465642d756e6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (508, 4439, 0, '2027-01-03 14:33:33.782371+00', '2027-01-03 14:33:33.851168+00', '\x0000636f6d706c657465642d6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (511, 26269, 0, '2027-01-03 14:33:33.783442+00', '2027-01-03 14:33:33.853279+00', '\x0000696e626f782d636f6d706c65746564');
INSERT INTO public.relaybus_completed_deliveries VALUES (521, 26269, 0, '2027-01-03 14:33:33.786341+00', '2027-01-03 14:33:33.857271+00', '\x007265747279696e672d6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (524, 26269, 0, '2027-01-03 14:33:33.789601+00', '2027-01-03 14:33:33.859059+00', '\x0000626568696e642d7265747279696e67');
INSERT INTO public.relaybus_completed_deliveries VALUES (513, 26269, 0, '2027-01-03 14:33:33.784125+00', '2027-01-03 14:33:33.864899+00', '\x00646561642d756e6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (518, 26269, 0, '2027-01-03 14:33:33.785757+00', '2027-01-03 14:33:33.864899+00', '\x007265747279696e672d756e6b65796564');

INSERT INTO public.relaybus_deliveries VALUES (503, '2027-01-03 14:33:32.06349+00', NULL, NULL, '2027-01-03 14:33:32.798338+00', 1, 1, 53, 18940, true, '\x01a2dbf84a6573fd8bf69264336ee7e9', '{"name":"NonRetryableError","message":"the handler gave up without a retry: row is malformed","code":"RELAYBUS_NON_RETRYABLE"}', NULL, -1321453090, '{"[1798986812798338,\"the handler gave up without a retry: row is malformed\"]"}', NULL);
INSERT INTO public.relaybus_deliveries VALUES (501, '2027-01-03 14:33:32.06349+00', NULL, NULL, '2027-01-03 14:33:32.796624+00', 1, 1, 24, 18940, true, '\x01a2dbf84a6573fd8bf69264323e7d48', '{"name":"NonRetryableError","message":"the handler gave up without a retry: row is malformed","code":"RELAYBUS_NON_RETRYABLE"}', NULL, -1321453090, '{"[1798986812796624,\"the handler gave up without a retry: row is malformed\"]"}', NULL);
INSERT INTO public.relaybus_deliveries VALUES (502, '2027-01-03 14:33:32.06349+00', NULL, NULL, '2027-01-03 14:33:32.796624+00', 1, 1, 222, 18940, true, '\x01a2dbf84a6573fd8bf6926432df3417', '{"name":"NonRetryableError","message":"the handler gave up without a retry: row is malformed","code":"RELAYBUS_NON_RETRYABLE"}', NULL, -1321453090, '{"[1798986812796624,\"the handler gave up without a retry: row is malformed\"]"}', NULL);
INSERT INTO public.relaybus_deliveries VALUES (515, '2027-01-03 14:33:33.785032+00', 514, -6504285934939959961, '2027-01-03 14:33:33.853975+00', 1, 1, 161, 4439, true, '\x00646561642d6b65796564', '{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}', NULL, -511527012, '{"[1798986813853975,\"the handler gave up without a retry: account is closed\"]"}', NULL);
INSERT INTO public.relaybus_deliveries VALUES (520, '3357-06-08 18:14:28.591424+00', 519, 5241119995215517095, '2027-01-03 14:33:33.858033+00', 1, 1, 217, 4439, false, '\x007265747279696e672d6b65796564', '{"name":"Error","message":"bank answered 503"}', NULL, NULL, '{"[1798986813858033,\"bank answered 503\"]"}', NULL);
INSERT INTO public.relaybus_deliveries VALUES (523, '2027-01-03 14:33:33.789601+00', 522, 5241119995215517095, NULL, 1, 0, 217, 4439, false, '\x0000626568696e642d7265747279696e67', NULL, NULL, 1, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (512, '2027-01-03 14:33:33.784125+00', NULL, NULL, '2027-01-03 14:33:33.863179+00', 1, 1, 0, 4439, true, '\x00646561642d756e6b65796564', '{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}', NULL, -511527012, '{"[1798986813863179,\"the handler gave up without a retry: account is closed\"]"}', NULL);
INSERT INTO public.relaybus_deliveries VALUES (517, '3823-08-31 14:52:24.005429+00', NULL, NULL, '2027-01-03 14:33:33.863179+00', 1, 1, 228, 4439, false, '\x007265747279696e672d756e6b65796564', '{"name":"Error","message":"bank answered 503"}', NULL, NULL, '{"[1798986813863179,\"bank answered 503\"]"}', NULL);
INSERT INTO public.relaybus_deliveries VALUES (527, '2027-01-03 14:33:33.990391+00', 526, 6500018159172910507, NULL, 0, 0, 74, 4439, false, '\x007061757365642d31', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (528, '2027-01-03 14:33:33.990391+00', 526, 6500018159172910507, NULL, 0, 0, 74, 26269, false, '\x007061757365642d31', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (530, '2027-01-03 14:33:33.993141+00', 529, 6500018159172910507, NULL, 0, 0, 74, 4439, false, '\x007061757365642d32', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (531, '2027-01-03 14:33:33.993141+00', 529, 6500018159172910507, NULL, 0, 0, 74, 26269, false, '\x007061757365642d32', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (532, '2027-01-03 14:33:33.997621+00', NULL, NULL, NULL, 0, 0, 9, 4439, false, '\x00696e2d666c696768742d756e6b65796564', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (533, '2027-01-03 14:33:33.997621+00', NULL, NULL, NULL, 0, 0, 9, 26269, false, '\x00696e2d666c696768742d756e6b65796564', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (535, '2027-01-03 14:33:33.998315+00', 534, 6467105623198495495, NULL, 0, 0, 102, 4439, false, '\x0000696e2d666c696768742d6b65796564', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (536, '2027-01-03 14:33:33.998315+00', 534, 6467105623198495495, NULL, 0, 0, 102, 26269, false, '\x0000696e2d666c696768742d6b65796564', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (538, '2027-01-03 14:33:34.00102+00', 537, 6467105623198495495, NULL, 0, 0, 102, 4439, false, '\x00626568696e642d696e2d666c69676874', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (539, '2027-01-03 14:33:34.00102+00', 537, 6467105623198495495, NULL, 0, 0, 102, 26269, false, '\x00626568696e642d696e2d666c69676874', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (542, '2027-01-03 14:33:34.12201+00', 541, 5971387000928143420, NULL, 0, 0, 149, 4439, false, '\x0070656e64696e672d33', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (543, '2027-01-03 14:33:34.12201+00', 541, 5971387000928143420, NULL, 0, 0, 149, 26269, false, '\x0070656e64696e672d33', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (545, '2027-01-03 14:33:34.123146+00', 544, 5971387000928143420, NULL, 0, 0, 149, 4439, false, '\x0070656e64696e672d31', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (546, '2027-01-03 14:33:34.123146+00', 544, 5971387000928143420, NULL, 0, 0, 149, 26269, false, '\x0070656e64696e672d31', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (548, '2027-01-03 14:33:34.123996+00', 547, 5971387000928143420, NULL, 0, 0, 149, 4439, false, '\x0070656e64696e672d32', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (549, '2027-01-03 14:33:34.123996+00', 547, 5971387000928143420, NULL, 0, 0, 149, 26269, false, '\x0070656e64696e672d32', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (550, '2027-01-03 14:33:34.125383+00', NULL, NULL, NULL, 0, 0, 37, 4439, false, '\x0193d2b11c407c3a9f552a41c0e7d8b1', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (551, '2027-01-03 14:33:34.125383+00', NULL, NULL, NULL, 0, 0, 37, 26269, false, '\x0193d2b11c407c3a9f552a41c0e7d8b1', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (552, '2027-01-03 14:33:34.126026+00', NULL, NULL, NULL, 0, 0, 203, 4439, false, '\x00696e626f782d70656e64696e67', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (553, '2027-01-03 14:33:34.126026+00', NULL, NULL, NULL, 0, 0, 203, 26269, false, '\x00696e626f782d70656e64696e67', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (554, '4025-09-05 14:33:34.126988+00', NULL, NULL, '2027-01-03 14:33:34.126988+00', 0, 0, 38, 4439, false, '\x000064656c617965642d756e6b65796564', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (555, '4025-09-05 14:33:34.126988+00', NULL, NULL, '2027-01-03 14:33:34.126988+00', 0, 0, 38, 26269, false, '\x000064656c617965642d756e6b65796564', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (557, '4025-09-05 14:33:34.129063+00', 556, 6000974774657857337, NULL, 0, 0, 61, 4439, false, '\x0064656c617965642d6b65796564', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (558, '4025-09-05 14:33:34.129063+00', 556, 6000974774657857337, NULL, 0, 0, 61, 26269, false, '\x0064656c617965642d6b65796564', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (560, '2027-01-03 14:33:34.129711+00', 559, 6000974774657857337, NULL, 0, 0, 61, 4439, false, '\x00626568696e642d64656c61796564', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (561, '2027-01-03 14:33:34.129711+00', 559, 6000974774657857337, NULL, 0, 0, 61, 26269, false, '\x00626568696e642d64656c61796564', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (562, '4025-09-05 14:33:34.133589+00', NULL, NULL, '2027-01-03 14:33:34.133589+00', 0, 0, 185, 4439, false, '\x0064656c617965642d756e6f726465726564', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (563, '4025-09-05 14:33:34.133589+00', NULL, NULL, '2027-01-03 14:33:34.133589+00', 0, 0, 185, 26269, false, '\x0064656c617965642d756e6f726465726564', NULL, NULL, NULL, NULL, NULL);

INSERT INTO public.relaybus_events VALUES ('\x01a2dbf84a6573fd8bf69264323e7d48', '2027-01-03 14:33:32.06349+00', NULL, NULL, '{18940}', 'row.imported.v1', 'writer', NULL, NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x01a2dbf84a6573fd8bf6926432df3417', '2027-01-03 14:33:32.06349+00', NULL, NULL, '{18940}', 'row.imported.v1', 'writer', NULL, NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x01a2dbf84a6573fd8bf69264336ee7e9', '2027-01-03 14:33:32.06349+00', NULL, NULL, '{18940}', 'row.imported.v1', 'writer', NULL, NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x00636f6d706c657465642d756e6b65796564', '2027-01-03 14:33:33.776892+00', NULL, NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":0,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x0000636f6d706c657465642d6b65796564', '2027-01-03 14:33:33.782371+00', NULL, 507, '{4439,26269}', 'entry.booked.v1', 'writer', 'pending', NULL, NULL, '{"tenant":"acmé"}', '{"position":1,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x0000696e626f782d636f6d706c65746564', '2027-01-03 14:33:33.783442+00', '2027-01-03 14:33:33.78305+00', NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":2,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x00646561642d756e6b65796564', '2027-01-03 14:33:33.784125+00', NULL, NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":3,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x00646561642d6b65796564', '2027-01-03 14:33:33.785032+00', NULL, 514, '{4439,26269}', 'entry.booked.v1', 'writer', 'dead', NULL, NULL, '{"tenant":"acmé"}', '{"position":4,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x007265747279696e672d756e6b65796564', '2027-01-03 14:33:33.785757+00', NULL, NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":5,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x007265747279696e672d6b65796564', '2027-01-03 14:33:33.786341+00', NULL, 519, '{4439,26269}', 'entry.booked.v1', 'writer', 'retrying', NULL, NULL, '{"tenant":"acmé"}', '{"position":6,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x0000626568696e642d7265747279696e67', '2027-01-03 14:33:33.789601+00', NULL, 522, '{4439,26269}', 'entry.booked.v1', 'writer', 'retrying', NULL, NULL, '{"tenant":"acmé"}', '{"position":7,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x007061757365642d31', '2027-01-03 14:33:33.990391+00', NULL, 526, '{4439,26269}', 'entry.booked.v1', 'writer', 'paused', NULL, NULL, '{"tenant":"acmé"}', '{"position":8,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x007061757365642d32', '2027-01-03 14:33:33.993141+00', NULL, 529, '{4439,26269}', 'entry.booked.v1', 'writer', 'paused', NULL, NULL, '{"tenant":"acmé"}', '{"position":9,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x00696e2d666c696768742d756e6b65796564', '2027-01-03 14:33:33.997621+00', NULL, NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":10,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x0000696e2d666c696768742d6b65796564', '2027-01-03 14:33:33.998315+00', NULL, 534, '{4439,26269}', 'entry.booked.v1', 'writer', 'in-flight', NULL, NULL, '{"tenant":"acmé"}', '{"position":11,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x00626568696e642d696e2d666c69676874', '2027-01-03 14:33:34.00102+00', NULL, 537, '{4439,26269}', 'entry.booked.v1', 'writer', 'in-flight', NULL, NULL, '{"tenant":"acmé"}', '{"position":12,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x0070656e64696e672d33', '2027-01-03 14:33:34.12201+00', NULL, 541, '{4439,26269}', 'entry.booked.v1', 'writer', 'pending', NULL, NULL, '{"tenant":"acmé"}', '{"position":13,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x0070656e64696e672d31', '2027-01-03 14:33:34.123146+00', NULL, 544, '{4439,26269}', 'entry.booked.v1', 'writer', 'pending', NULL, NULL, '{"tenant":"acmé"}', '{"position":14,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x0070656e64696e672d32', '2027-01-03 14:33:34.123996+00', NULL, 547, '{4439,26269}', 'entry.booked.v1', 'writer', 'pending', NULL, NULL, '{"tenant":"acmé"}', '{"position":15,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x0193d2b11c407c3a9f552a41c0e7d8b1', '2027-01-03 14:33:34.125383+00', NULL, NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":16,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x00696e626f782d70656e64696e67', '2027-01-03 14:33:34.126026+00', '2027-01-03 14:33:34.125779+00', NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":17,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x000064656c617965642d756e6b65796564', '2027-01-03 14:33:34.126988+00', NULL, NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":18,"note":"Zoë''s \"note\" 😀 \\"}', '4025-09-05 14:33:34.126988+00');
INSERT INTO public.relaybus_events VALUES ('\x0064656c617965642d6b65796564', '2027-01-03 14:33:34.129063+00', NULL, 556, '{4439,26269}', 'entry.booked.v1', 'writer', 'delayed', NULL, NULL, '{"tenant":"acmé"}', '{"position":19,"note":"Zoë''s \"note\" 😀 \\"}', '4025-09-05 14:33:34.129063+00');
INSERT INTO public.relaybus_events VALUES ('\x00626568696e642d64656c61796564', '2027-01-03 14:33:34.129711+00', NULL, 559, '{4439,26269}', 'entry.booked.v1', 'writer', 'delayed', NULL, NULL, '{"tenant":"acmé"}', '{"position":20,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x0064656c617965642d756e6f726465726564', '2027-01-03 14:33:34.133589+00', NULL, NULL, '{4439,26269}', 'entry.booked.v1', 'writer', 'unordered', NULL, NULL, '{"tenant":"acmé"}', '{"position":21,"note":"Zoë''s \"note\" 😀 \\"}', '4025-09-05 14:33:34.133589+00');

INSERT INTO public.relaybus_handlers VALUES (4439, 'ledger', '\x01010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101', 5);
INSERT INTO public.relaybus_handlers VALUES (18940, 'importer', '\x01010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101', 5);
INSERT INTO public.relaybus_handlers VALUES (26269, 'mailer', '\x01010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101', 5);

INSERT INTO public.relaybus_meta VALUES ('slack_seconds', 3600);
INSERT INTO public.relaybus_meta VALUES ('subscriptions', 0);
INSERT INTO public.relaybus_meta VALUES ('version', 3);
INSERT INTO public.relaybus_meta VALUES ('revision', 5);
INSERT INTO public.relaybus_meta VALUES ('session:writer-9717692106322361591e0f086c6d5fda', 5);

INSERT INTO public.relaybus_pauses VALUES (26269, 0, 0, '2027-01-03 14:33:33.908688+00', 'infinity', NULL, 'maria', 'maintenance');
INSERT INTO public.relaybus_pauses VALUES (4439, 0, 6500018159172910507, '2027-01-03 14:33:33.979235+00', 'infinity', 'paused', 'maria', 'maintenance');

INSERT INTO public.relaybus_reports VALUES ('2027-01-03 14:33:34.052639+00', 1, '97176921', '{"id":"writer-97176921","service":"writer","version":null,"host":"vm","process":27388,"startedAt":1798986814052639,"seenAt":1798986814072239,"hasStopped":false,"slots":2,"running":0,"pollInterval":1.0,"lease":5.0,"handlers":{"importer":{"policy":{"events":["row.imported.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":2,"running":0,"free":2},"ledger":{"policy":{"events":["entry.booked.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":2,"running":0,"free":2,"progressed":true},"mailer":{"policy":{"events":["entry.booked.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":2,"running":0,"free":2,"progressed":true}},"longRuns":[]}');
INSERT INTO public.relaybus_reports VALUES ('2027-01-03 14:33:00+00', 5, '97176921', '{"importer":{"handled":0,"failed":0,"dead":503,"deadByError":{"b13c39de":503},"wait":[0,0,0,0,0,0,0,24,98,200,181],"run":[503],"waiting":0,"oldest":0.0},"ledger":{"handled":3,"failed":2,"dead":2,"deadByError":{"e182b79c":2},"wait":[0,0,0,0,0,0,0,7],"run":[7],"waiting":0,"oldest":0.0},"mailer":{"handled":8,"failed":0,"dead":0,"deadByError":{},"wait":[0,0,0,0,0,0,2,6],"run":[8],"waiting":0,"oldest":0.0}}');

INSERT INTO public.relaybus_sessions VALUES ('writer-9717692106322361591e0f086c6d5fda', 1, 540, 2, '2027-01-03 14:33:39.058828+00', '2027-01-03 14:33:34.098903+00', '{4439,18940,26269,-1}', false, '{532,535,538}', 8571759789886343244, 2114539510, 1798986112125738, 5000);

SELECT pg_catalog.setval('public.features_actions_number_seq', 7, true);

SELECT pg_catalog.setval('public.features_numbers', 46, true);

SELECT pg_catalog.setval('public.features_subscriptions_version', 7321, true);

SELECT pg_catalog.setval('public.relaybus_actions_number_seq', 3, true);

SELECT pg_catalog.setval('public.relaybus_numbers', 563, true);

SELECT pg_catalog.setval('public.relaybus_subscriptions_version', 1, true);

ALTER TABLE ONLY public.features_actions
    ADD CONSTRAINT features_actions_pkey PRIMARY KEY (number);

ALTER TABLE ONLY public.features_actions
    ADD CONSTRAINT features_actions_plan_key UNIQUE (plan);

ALTER TABLE ONLY public.features_busy_keys
    ADD CONSTRAINT features_busy_keys_pkey PRIMARY KEY (slot);

ALTER TABLE ONLY public.features_deliveries
    ADD CONSTRAINT features_deliveries_pkey PRIMARY KEY (id);

ALTER TABLE ONLY public.features_event_completions
    ADD CONSTRAINT features_event_completions_pkey PRIMARY KEY (event_id);

ALTER TABLE ONLY public.features_events
    ADD CONSTRAINT features_events_pkey PRIMARY KEY (id);

ALTER TABLE ONLY public.features_handlers
    ADD CONSTRAINT features_handlers_name_key UNIQUE (name);

ALTER TABLE ONLY public.features_handlers
    ADD CONSTRAINT features_handlers_pkey PRIMARY KEY (id);

ALTER TABLE ONLY public.features_meta
    ADD CONSTRAINT features_meta_pkey PRIMARY KEY (name);

ALTER TABLE ONLY public.features_pauses
    ADD CONSTRAINT features_pauses_pkey PRIMARY KEY (handler, tenant, key);

ALTER TABLE ONLY public.features_rate_limits
    ADD CONSTRAINT features_rate_limits_pkey PRIMARY KEY (handler, tenant);

ALTER TABLE ONLY public.features_reports
    ADD CONSTRAINT features_reports_pkey PRIMARY KEY (kind, at, name);

ALTER TABLE ONLY public.features_sessions
    ADD CONSTRAINT features_sessions_no_key UNIQUE (no);

ALTER TABLE ONLY public.features_sessions
    ADD CONSTRAINT features_sessions_pkey PRIMARY KEY (owner);

ALTER TABLE ONLY public.features_subscriptions
    ADD CONSTRAINT features_subscriptions_pkey PRIMARY KEY (type, handler);

ALTER TABLE ONLY public.features_timers
    ADD CONSTRAINT features_timers_pkey PRIMARY KEY (name);

ALTER TABLE ONLY public.relaybus_actions
    ADD CONSTRAINT relaybus_actions_pkey PRIMARY KEY (number);

ALTER TABLE ONLY public.relaybus_actions
    ADD CONSTRAINT relaybus_actions_plan_key UNIQUE (plan);

ALTER TABLE ONLY public.relaybus_busy_keys
    ADD CONSTRAINT relaybus_busy_keys_pkey PRIMARY KEY (slot);

ALTER TABLE ONLY public.relaybus_completed_deliveries
    ADD CONSTRAINT relaybus_completed_deliveries_pkey PRIMARY KEY (event_id, handler);

ALTER TABLE ONLY public.relaybus_deliveries
    ADD CONSTRAINT relaybus_deliveries_pkey PRIMARY KEY (id);

ALTER TABLE ONLY public.relaybus_event_completions
    ADD CONSTRAINT relaybus_event_completions_pkey PRIMARY KEY (event_id);

ALTER TABLE ONLY public.relaybus_events
    ADD CONSTRAINT relaybus_events_pkey PRIMARY KEY (id);

ALTER TABLE ONLY public.relaybus_handlers
    ADD CONSTRAINT relaybus_handlers_name_key UNIQUE (name);

ALTER TABLE ONLY public.relaybus_handlers
    ADD CONSTRAINT relaybus_handlers_pkey PRIMARY KEY (id);

ALTER TABLE ONLY public.relaybus_meta
    ADD CONSTRAINT relaybus_meta_pkey PRIMARY KEY (name);

ALTER TABLE ONLY public.relaybus_pauses
    ADD CONSTRAINT relaybus_pauses_pkey PRIMARY KEY (handler, tenant, key);

ALTER TABLE ONLY public.relaybus_reports
    ADD CONSTRAINT relaybus_reports_pkey PRIMARY KEY (kind, at, name);

ALTER TABLE ONLY public.relaybus_sessions
    ADD CONSTRAINT relaybus_sessions_no_key UNIQUE (no);

ALTER TABLE ONLY public.relaybus_sessions
    ADD CONSTRAINT relaybus_sessions_pkey PRIMARY KEY (owner);

ALTER TABLE ONLY public.relaybus_subscriptions
    ADD CONSTRAINT relaybus_subscriptions_pkey PRIMARY KEY (type, handler);

CREATE INDEX features_deliveries_dead_ended ON public.features_deliveries USING btree (updated_at, id) WHERE dead;

CREATE INDEX features_deliveries_dead_kinds ON public.features_deliveries USING btree (handler, COALESCE(error_id, 0), updated_at, id) INCLUDE (error_id) WHERE (dead > false);

CREATE INDEX features_deliveries_dead_listed ON public.features_deliveries USING btree (id) WHERE dead;

CREATE INDEX features_deliveries_dead_order ON public.features_deliveries USING btree (handler, COALESCE(sequence, id), id) WHERE (dead > false);

CREATE UNIQUE INDEX features_deliveries_due_keyed ON public.features_deliveries USING btree (handler, available_at, id) WHERE ((NOT dead) AND (key IS NOT NULL));

CREATE UNIQUE INDEX features_deliveries_due_unkeyed ON public.features_deliveries USING btree (handler, available_at, id) WHERE ((NOT dead) AND (key IS NULL));

CREATE INDEX features_deliveries_failing ON public.features_deliveries USING btree (handler, available_at, id) WHERE ((attempts > 0) AND (dead < true) AND (key IS NOT NULL));

CREATE INDEX features_deliveries_keys ON public.features_deliveries USING btree (handler, key, sequence) WHERE ((NOT dead) AND (key IS NOT NULL));

CREATE INDEX features_deliveries_moved ON public.features_deliveries USING btree (event_id) WHERE (updated_at IS NOT NULL);

CREATE INDEX features_deliveries_parked ON public.features_deliveries USING btree (handler, key, sequence) WHERE parked;

CREATE INDEX features_deliveries_queued ON public.features_deliveries USING btree (handler, queue, available_at, id) WHERE ((dead < true) AND (key IS NULL));

CREATE INDEX features_deliveries_returned ON public.features_deliveries USING btree (handler, key, sequence) WHERE ((dead < true) AND (key IS NOT NULL) AND ((claims > 0) OR (updated_at IS NOT NULL)));

CREATE INDEX features_events_age ON public.features_events USING btree (created_at);

CREATE INDEX features_events_created ON public.features_events USING brin (created_at) WITH (pages_per_range='32', autosummarize='on');

CREATE INDEX features_sessions_expiry ON public.features_sessions USING btree (lease_expires_at);

CREATE INDEX features_timers_due ON public.features_timers USING btree (due_at, name) WHERE (name <> ''::text);

CREATE INDEX relaybus_completed_listed ON public.relaybus_completed_deliveries USING btree (id);

CREATE INDEX relaybus_deliveries_dead_ended ON public.relaybus_deliveries USING btree (updated_at, id) WHERE dead;

CREATE INDEX relaybus_deliveries_dead_kinds ON public.relaybus_deliveries USING btree (handler, COALESCE(error_id, 0), updated_at, id) INCLUDE (error_id) WHERE (dead > false);

CREATE INDEX relaybus_deliveries_dead_listed ON public.relaybus_deliveries USING btree (id) WHERE dead;

CREATE INDEX relaybus_deliveries_dead_order ON public.relaybus_deliveries USING btree (handler, COALESCE(sequence, id), id) WHERE (dead > false);

CREATE UNIQUE INDEX relaybus_deliveries_due_keyed ON public.relaybus_deliveries USING btree (handler, available_at, id) WHERE ((NOT dead) AND (key IS NOT NULL));

CREATE UNIQUE INDEX relaybus_deliveries_due_unkeyed ON public.relaybus_deliveries USING btree (handler, available_at, id) WHERE ((NOT dead) AND (key IS NULL));

CREATE INDEX relaybus_deliveries_failing ON public.relaybus_deliveries USING btree (handler, available_at, id) WHERE ((attempts > 0) AND (dead < true) AND (key IS NOT NULL));

CREATE INDEX relaybus_deliveries_keys ON public.relaybus_deliveries USING btree (handler, key, sequence) WHERE ((NOT dead) AND (key IS NOT NULL));

CREATE INDEX relaybus_deliveries_moved ON public.relaybus_deliveries USING btree (event_id) WHERE (updated_at IS NOT NULL);

CREATE INDEX relaybus_deliveries_parked ON public.relaybus_deliveries USING btree (handler, key, sequence) WHERE parked;

CREATE INDEX relaybus_deliveries_returned ON public.relaybus_deliveries USING btree (handler, key, sequence) WHERE ((dead < true) AND (key IS NOT NULL) AND ((claims > 0) OR (updated_at IS NOT NULL)));

CREATE INDEX relaybus_events_age ON public.relaybus_events USING btree (created_at);

CREATE INDEX relaybus_events_created ON public.relaybus_events USING brin (created_at) WITH (pages_per_range='32', autosummarize='on');

CREATE INDEX relaybus_sessions_expiry ON public.relaybus_sessions USING btree (lease_expires_at);

