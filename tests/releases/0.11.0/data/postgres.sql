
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

INSERT INTO public.features_actions VALUES (6, 1, 2, false, '3a3c6d75647b91b4ed0c0597ee4f7094', '{"plan":"3a3c6d75647b91b4ed0c0597ee4f7094","plannedAt":1799102469419526,"action":{"do":"backfill","handler":"relaybus.transport:broker:refunds","since":null},"planned":0,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"new route","at":1799102471827730,"updatedAt":1799102478305940,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"scanning","types":["refund.issued.v1"],"sources":["writer"],"ownsPause":true,"uncounted":1,"passBeganAt":null}');
INSERT INTO public.features_actions VALUES (7, 0, 2, true, '499e7a5960d6551e6dad675ed2f19e46', '{"plan":"499e7a5960d6551e6dad675ed2f19e46","plannedAt":1799102480810112,"action":{"do":"cancelTimer","name":"cancelled"},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"paid","at":1799102480810398,"updatedAt":1799102480824607,"place":null,"selected":1,"lastDueAt":null,"tried":[],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO public.features_actions VALUES (1, 0, 5, true, '19a079575773f65b1ac2262cb1975e7c', '{"plan":"19a079575773f65b1ac2262cb1975e7c","plannedAt":1799102460617751,"action":{"do":"unsubscribe","handler":"retired","eventType":null,"discard":true},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1799102460638641,"updatedAt":1799102460720117,"place":null,"selected":1,"lastDueAt":null,"tried":[],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":0}');
INSERT INTO public.features_actions VALUES (2, 1, 1, true, '543453959d8777e13a9f2e54439e2cbd', '{"plan":"543453959d8777e13a9f2e54439e2cbd","plannedAt":1799102460794703,"action":{"do":"runRetries","selection":{"handler":"accounts","error":null,"message":"503","eventType":null,"key":null,"since":null,"until":null},"first":null,"spread":null},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1799102460819149,"updatedAt":1799102460821626,"place":null,"selected":1,"lastDueAt":1799102460821626,"tried":["accounts#given-up"],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO public.features_actions VALUES (3, 1, 1, true, 'a8be0e79dd1e27c6b7f7e1f74dfabd53', '{"plan":"a8be0e79dd1e27c6b7f7e1f74dfabd53","plannedAt":1799102460884928,"action":{"do":"giveUpRetries","selection":{"handler":"accounts","error":null,"message":"503","eventType":null,"key":null,"since":null,"until":null}},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1799102460897022,"updatedAt":1799102460899497,"place":null,"selected":1,"lastDueAt":null,"tried":[],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO public.features_actions VALUES (4, 1, 1, false, 'e9b3c8d0e5f88b3b764f53afd58eb74f', '{"plan":"e9b3c8d0e5f88b3b764f53afd58eb74f","plannedAt":1799102461046411,"action":{"do":"backfill","handler":"projection","since":null},"planned":0,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"new projection","at":1799102463148438,"updatedAt":1799102463518443,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"paused","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO public.features_actions VALUES (5, 3, 4, true, '34f7560726a7e8e34b2e849595a7b526', '{"plan":"34f7560726a7e8e34b2e849595a7b526","plannedAt":1799102465450192,"action":{"do":"backfill","handler":"archive","since":null},"planned":0,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1799102465463548,"updatedAt":1799102467493762,"place":null,"selected":28,"lastDueAt":null,"tried":[],"stage":"none","types":["secret.stored.v1"],"ownsPause":true,"uncounted":2,"skipped":2,"passBeganAt":null}');

INSERT INTO public.features_busy_keys VALUES (292356302, '3163');
INSERT INTO public.features_busy_keys VALUES (1238160222, '3186');

INSERT INTO public.features_deliveries VALUES (2, '2027-01-04 22:41:00.225918+00', NULL, NULL, '2027-01-04 22:41:00.292707+00', 1, 1, 203, 77, true, '\x00646561642d657261736564', '{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}', NULL, 275133076, '{"[1799102460292707,\"the handler gave up without a retry: account is closed\"]"}', NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (8, '2027-01-04 22:41:00.738922+00', 7, 1130581454484897968, '2027-01-04 22:41:00.778552+00', 1, 1, 14, 31317, true, '\x00646561642d7061726b6564', '{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}', NULL, -943723283, '{"[1799102460778552,\"the handler gave up without a retry: account is closed\"]"}', true, '1', NULL);
INSERT INTO public.features_deliveries VALUES (10, '2027-01-04 22:41:00.740086+00', 9, 1130581454484897968, NULL, 1, 0, 14, 31317, false, '\x0000626568696e642d7061726b65642d31', NULL, NULL, 1, NULL, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (12, '2027-01-04 22:41:00.740402+00', 11, 1130581454484897968, NULL, 1, 0, 14, 31317, false, '\x0000626568696e642d7061726b65642d32', NULL, NULL, 1, NULL, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (13, '4025-09-06 22:41:00.778491+00', NULL, NULL, '2027-01-04 22:41:00.778552+00', 1, 0, 51, 31317, false, '\x00706f7374706f6e6564', '{"name":"PostponedError","message":"the handler postponed the delivery by 63072000000s","code":"RELAYBUS_POSTPONED"}', NULL, NULL, '{"[1799102460778552,\"the handler postponed the delivery by 63072000000s\"]"}', NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (16, '2027-01-04 22:41:00.742305+00', NULL, NULL, NULL, 1, 0, 27, 8666, false, '\x0074656e616e742d6c696d69746564', NULL, NULL, NULL, NULL, NULL, '1acmé', NULL);
INSERT INTO public.features_deliveries VALUES (15, '2027-01-04 22:41:00.741959+00', NULL, NULL, NULL, 2, 0, 11, 22739, false, '\x006c696d69746564', NULL, NULL, NULL, NULL, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (14, '2358-07-26 18:16:36.976257+00', NULL, NULL, '2027-01-04 22:41:00.899497+00', 4, 2, 153, 31317, true, '\x00676976656e2d7570', '{"name":"Error","message":"bank answered 503"}', NULL, -1763615097, '{"[1799102460778552,\"bank answered 503\"]","[1799102460871416,\"bank answered 503\"]"}', NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (19, '2027-01-04 22:41:00.90674+00', NULL, NULL, NULL, 0, 0, 182, 8666, false, '\x006f746865722d74656e616e74', NULL, NULL, NULL, NULL, NULL, '1globex', NULL);
INSERT INTO public.features_deliveries VALUES (21, '2027-01-04 22:41:00.907356+00', 20, 4652337650770631594, NULL, 0, 0, 94, 3905, false, '\x006e6f74652d33', NULL, NULL, NULL, NULL, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (22, '2027-01-04 22:41:00.907877+00', NULL, NULL, NULL, 0, 0, 164, 77, false, '\x007365616c6564', NULL, NULL, NULL, NULL, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (23, '2027-01-04 22:41:00.910017+00', NULL, NULL, NULL, 0, 0, 198, 31317, false, '\x007368617265642d6964', NULL, NULL, NULL, NULL, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (24, '2027-01-04 22:41:00.993008+00', NULL, NULL, NULL, 0, 0, 163, 31317, false, '\x007368617265642d69644030613234616436316332353632613535', NULL, NULL, NULL, NULL, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (26, '2027-01-04 22:41:01.038237+00', 25, -9050969604196334177, NULL, 0, 0, 66, 31317, false, '\x0066726f6d2d73716c', NULL, NULL, NULL, NULL, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (27, '2027-01-04 22:41:01.042646+00', NULL, NULL, NULL, 0, 0, 236, 31165, false, '\x006c6f772d31', NULL, NULL, NULL, NULL, NULL, '2acmé', NULL);
INSERT INTO public.features_deliveries VALUES (28, '2027-01-04 22:41:01.043395+00', NULL, NULL, NULL, 0, 0, 34, 31165, false, '\x006c6f772d32', NULL, NULL, NULL, NULL, NULL, '2acmé', NULL);
INSERT INTO public.features_deliveries VALUES (29, '2027-01-04 22:41:01.043749+00', NULL, NULL, NULL, 0, 0, 104, 31165, false, '\x006c6f772d33', NULL, NULL, NULL, NULL, NULL, '2acmé', NULL);
INSERT INTO public.features_deliveries VALUES (30, '2027-01-04 22:41:01.044065+00', NULL, NULL, NULL, 0, 0, 112, 31165, false, '\x006c6f772d34', NULL, NULL, NULL, NULL, NULL, '2acmé', NULL);
INSERT INTO public.features_deliveries VALUES (31, '2027-01-04 22:41:01.044383+00', NULL, NULL, NULL, 0, 0, 162, 31165, false, '\x0062756c6b2d31', NULL, NULL, NULL, NULL, NULL, '1acmé', NULL);
INSERT INTO public.features_deliveries VALUES (32, '2027-01-04 22:41:01.044696+00', NULL, NULL, NULL, 0, 0, 218, 31165, false, '\x0062756c6b2d32', NULL, NULL, NULL, NULL, NULL, '1acmé', NULL);
INSERT INTO public.features_deliveries VALUES (33, '2027-01-04 22:41:01.045006+00', NULL, NULL, NULL, 0, 0, 6, 31165, false, '\x0062756c6b2d33', NULL, NULL, NULL, NULL, NULL, '1acmé', NULL);
INSERT INTO public.features_deliveries VALUES (34, '2027-01-04 22:41:01.045309+00', NULL, NULL, NULL, 0, 0, 171, 31165, false, '\x0062756c6b2d34', NULL, NULL, NULL, NULL, NULL, '1acmé', NULL);
INSERT INTO public.features_deliveries VALUES (35, '2027-01-04 22:41:01.045729+00', NULL, NULL, NULL, 0, 0, 57, 31165, false, '\x0073696e676c652d31', NULL, NULL, NULL, NULL, NULL, '1globex', NULL);
INSERT INTO public.features_deliveries VALUES (36, '2027-01-04 22:41:01.046082+00', NULL, NULL, NULL, 0, 0, 159, 31165, false, '\x00686967682d31', NULL, NULL, NULL, NULL, NULL, '0', 'acmé');
INSERT INTO public.features_deliveries VALUES (48, '2027-01-04 22:41:09.417425+00', 47, -7724648102207923676, NULL, 0, 0, 136, 32034, false, '\x00726566756e642d726f75746564', NULL, NULL, NULL, NULL, NULL, '1', NULL);

INSERT INTO public.features_events VALUES ('\x00657261736564', '2027-01-04 22:41:00.222481+00', NULL, NULL, '{77}', 'secret.stored.v1', 'writer', NULL, NULL, NULL, '{"relaybus-erased":"true"}', '"erased"', NULL);
INSERT INTO public.features_events VALUES ('\x00646561642d657261736564', '2027-01-04 22:41:00.225918+00', NULL, NULL, '{77}', 'secret.stored.v1', 'writer', NULL, NULL, NULL, '{"relaybus-erased":"true"}', '"erased"', NULL);
INSERT INTO public.features_events VALUES ('\x006e6f74652d31', '2027-01-04 22:41:00.394246+00', NULL, 4, '{}', 'note.added.v1', 'writer', 'notes', NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.features_events VALUES ('\x006e6f74652d32', '2027-01-04 22:41:00.396836+00', NULL, 5, '{}', 'note.added.v1', 'writer', 'notes', NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.features_events VALUES ('\x006e6f74652d64656c61796564', '2027-01-04 22:41:00.397346+00', NULL, NULL, '{}', 'note.added.v1', 'writer', NULL, NULL, NULL, NULL, '{}', '4025-09-06 22:41:00.397346+00');
INSERT INTO public.features_events VALUES ('\x00646561642d7061726b6564', '2027-01-04 22:41:00.738922+00', NULL, 7, '{31317}', 'account.changed.v1', 'writer', 'parked', NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.features_events VALUES ('\x0000626568696e642d7061726b65642d31', '2027-01-04 22:41:00.740086+00', NULL, 9, '{31317}', 'account.changed.v1', 'writer', 'parked', NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.features_events VALUES ('\x0000626568696e642d7061726b65642d32', '2027-01-04 22:41:00.740402+00', NULL, 11, '{31317}', 'account.changed.v1', 'writer', 'parked', NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.features_events VALUES ('\x00706f7374706f6e6564', '2027-01-04 22:41:00.741222+00', NULL, NULL, '{31317}', 'account.changed.v1', 'writer', NULL, NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.features_events VALUES ('\x00676976656e2d7570', '2027-01-04 22:41:00.741579+00', NULL, NULL, '{31317}', 'account.changed.v1', 'writer', NULL, NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.features_events VALUES ('\x006c696d69746564', '2027-01-04 22:41:00.741959+00', NULL, NULL, '{22739}', 'call.requested.v1', 'writer', NULL, NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.features_events VALUES ('\x0074656e616e742d6c696d69746564', '2027-01-04 22:41:00.742305+00', NULL, NULL, '{8666}', 'text.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"normal","relaybus-tenant":"acmé"}', '{"account":"acmé"}', NULL);
INSERT INTO public.features_events VALUES ('\x006f746865722d74656e616e74', '2027-01-04 22:41:00.90674+00', NULL, NULL, '{8666}', 'text.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"normal","relaybus-tenant":"globex"}', '{"account":"globex"}', NULL);
INSERT INTO public.features_events VALUES ('\x006e6f74652d33', '2027-01-04 22:41:00.907356+00', NULL, 20, '{3905}', 'note.added.v1', 'writer', 'notes', NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.features_events VALUES ('\x007368617265642d6964', '2027-01-04 22:41:00.910017+00', NULL, NULL, '{31317}', 'account.changed.v1', 'writer', NULL, NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.features_events VALUES ('\x007368617265642d69644030613234616436316332353632613535', '2027-01-04 22:41:00.993008+00', NULL, NULL, '{31317}', 'account.changed.v1', 'other', NULL, '\x007368617265642d6964', NULL, '{"relaybus-original-id":"shared-id"}', '{}', NULL);
INSERT INTO public.features_events VALUES ('\x0066726f6d2d73716c', '2027-01-04 22:41:01.038237+00', NULL, 25, '{31317}', 'account.changed.v1', 'sql', 'sql', NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.features_events VALUES ('\x006c6f772d31', '2027-01-04 22:41:01.042646+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"low","relaybus-tenant":"acmé"}', '{"priority":"low","account":"acmé"}', NULL);
INSERT INTO public.features_events VALUES ('\x006c6f772d32', '2027-01-04 22:41:01.043395+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"low","relaybus-tenant":"acmé"}', '{"priority":"low","account":"acmé"}', NULL);
INSERT INTO public.features_events VALUES ('\x006c6f772d33', '2027-01-04 22:41:01.043749+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"low","relaybus-tenant":"acmé"}', '{"priority":"low","account":"acmé"}', NULL);
INSERT INTO public.features_events VALUES ('\x006c6f772d34', '2027-01-04 22:41:01.044065+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"low","relaybus-tenant":"acmé"}', '{"priority":"low","account":"acmé"}', NULL);
INSERT INTO public.features_events VALUES ('\x0062756c6b2d31', '2027-01-04 22:41:01.044383+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"normal","relaybus-tenant":"acmé"}', '{"priority":"normal","account":"acmé"}', NULL);
INSERT INTO public.features_events VALUES ('\x0062756c6b2d32', '2027-01-04 22:41:01.044696+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"normal","relaybus-tenant":"acmé"}', '{"priority":"normal","account":"acmé"}', NULL);
INSERT INTO public.features_events VALUES ('\x0062756c6b2d33', '2027-01-04 22:41:01.045006+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"normal","relaybus-tenant":"acmé"}', '{"priority":"normal","account":"acmé"}', NULL);
INSERT INTO public.features_events VALUES ('\x0062756c6b2d34', '2027-01-04 22:41:01.045309+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"normal","relaybus-tenant":"acmé"}', '{"priority":"normal","account":"acmé"}', NULL);
INSERT INTO public.features_events VALUES ('\x0073696e676c652d31', '2027-01-04 22:41:01.045729+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"normal","relaybus-tenant":"globex"}', '{"priority":"normal","account":"globex"}', NULL);
INSERT INTO public.features_events VALUES ('\x00686967682d31', '2027-01-04 22:41:01.046082+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"high","relaybus-tenant":"acmé"}', '{"priority":"high","account":"acmé"}', NULL);
INSERT INTO public.features_events VALUES ('\x007365616c6564', '2027-01-04 22:41:00.907877+00', NULL, NULL, '{77,8972}', 'secret.stored.v1', 'writer', NULL, NULL, NULL, '{"relaybus-sealed":"true"}', '"}\"😀 \"\\drow\"\\ s''ëoZ\":\"drow\"{"', NULL);
INSERT INTO public.features_events VALUES ('\x00726563757272696e673a7265706f72743a323032372d30312d30345432323a34313a30395a', '2027-01-04 22:41:09.047965+00', '2027-01-04 22:41:09+00', 43, '{8608}', 'report.due.v1', 'relaybus', 'recurring:report', NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.features_events VALUES ('\x0000726566756e642d7265636569766564', '2027-01-04 22:41:09.198033+00', '2027-01-04 22:41:09.14608+00', NULL, '{}', 'refund.issued.v1', 'partner', NULL, NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.features_events VALUES ('\x00726566756e642d6d6973736564', '2027-01-04 22:41:09.24317+00', NULL, 46, '{}', 'refund.issued.v1', 'writer', 'refunds', NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.features_events VALUES ('\x00726566756e642d726f75746564', '2027-01-04 22:41:09.417425+00', NULL, 47, '{32034}', 'refund.issued.v1', 'writer', 'refunds', NULL, NULL, NULL, '{}', NULL);

INSERT INTO public.features_handlers VALUES (23566, 'starting', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 0);
INSERT INTO public.features_handlers VALUES (8972, 'archive', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 2);
INSERT INTO public.features_handlers VALUES (77, 'vault', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 8);
INSERT INTO public.features_handlers VALUES (3905, 'projection', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 8);
INSERT INTO public.features_handlers VALUES (8666, 'texts', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 8);
INSERT INTO public.features_handlers VALUES (21320, 'retired', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 2);
INSERT INTO public.features_handlers VALUES (22739, 'calls', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 8);
INSERT INTO public.features_handlers VALUES (31165, 'mails', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 8);
INSERT INTO public.features_handlers VALUES (8608, 'reports', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 8);
INSERT INTO public.features_handlers VALUES (31317, 'accounts', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 8);
INSERT INTO public.features_handlers VALUES (32034, 'relaybus.transport:broker:refunds', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 0);

INSERT INTO public.features_meta VALUES ('slack_seconds', 3600);
INSERT INTO public.features_meta VALUES ('version', 3);
INSERT INTO public.features_meta VALUES ('revision', 5);
INSERT INTO public.features_meta VALUES ('session:relaybus-02e3666050ab9f7ebe2ef5875a434598', 5);
INSERT INTO public.features_meta VALUES ('subscriptions', 5);

INSERT INTO public.features_pauses VALUES (3905, 0, 0, '2027-01-04 22:41:03.148438+00', 'infinity', NULL, 'maria', 'a backfill is adding past events');
INSERT INTO public.features_pauses VALUES (32034, 0, 0, '2027-01-04 22:41:11.82773+00', 'infinity', NULL, 'maria', 'a backfill is adding past events');

INSERT INTO public.features_rate_limits VALUES (22739, '', '4025-09-06 23:41:00.778466+00');
INSERT INTO public.features_rate_limits VALUES (8666, 'acmé', '4025-09-06 23:41:00.788107+00');

INSERT INTO public.features_reports VALUES ('2027-01-04 22:41:09.386706+00', 2, '6276ced9', '{"id":"relaybus-6276ced9","service":"relaybus","version":null,"host":"vm","process":5392,"startedAt":1799102469380006,"seenAt":1799102469386706,"hasStopped":true,"slots":10,"running":0,"pollInterval":1.0,"lease":30.0,"handlers":{"relaybus.transport:broker:refunds":{"policy":{"events":["refund.issued.v1"],"isRoute":true,"isTransactional":false,"replays":false,"parks":false,"attempts":null,"initialDelay":1.0,"maxDelay":300.0,"timeout":30.0},"slots":600,"running":0,"free":600}},"longRuns":[]}');
INSERT INTO public.features_reports VALUES ('2027-01-04 22:41:00.603724+00', 2, 'a833bdcd', '{"id":"writer-a833bdcd","service":"writer","version":null,"host":"vm","process":5392,"startedAt":1799102460573361,"seenAt":1799102460603724,"hasStopped":true,"slots":10,"running":0,"pollInterval":1.0,"lease":30.0,"handlers":{"accounts":{"policy":{"events":["account.changed.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"calls":{"policy":{"events":["call.requested.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"mails":{"policy":{"events":["mail.requested.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"projection":{"policy":{"events":["note.added.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10,"missed":{"example":"note-delayed","eventType":"note.added.v1","since":1799098860573361}},"retired":{"policy":{"events":["call.requested.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"texts":{"policy":{"events":["text.requested.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"vault":{"policy":{"events":["secret.stored.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10}},"longRuns":[]}');
INSERT INTO public.features_reports VALUES ('2027-01-04 22:41:00+00', 5, 'fd1c5169', '{"archive":{"handled":1,"failed":0,"dead":0,"deadByError":{},"wait":[0,0,0,0,0,0,0,0,0,0,1],"run":[1],"waiting":0,"oldest":0.0}}');
INSERT INTO public.features_reports VALUES ('2027-01-04 22:41:08.559346+00', 2, 'fd1c5169', '{"id":"relaybus-fd1c5169","service":"relaybus","version":null,"host":"vm","process":5392,"startedAt":1799102465449982,"seenAt":1799102468559346,"hasStopped":true,"slots":10,"running":0,"pollInterval":1.0,"lease":30.0,"handlers":{"archive":{"policy":{"events":["secret.stored.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":1.0,"maxDelay":600.0,"timeout":null,"globalConcurrency":3,"globalRate":"36000/h"},"slots":3,"running":0,"free":3,"progressed":true}},"longRuns":[]}');
INSERT INTO public.features_reports VALUES ('1970-01-01 00:00:00+00', 8, 'report', '{"name":"report","expression":"* * * * * *","timeZone":"Europe/Berlin","eventType":"report.due.v1","lastTick":1799102469000000,"nextTick":1799102470000000,"checkedAt":1799102469023144}');

INSERT INTO public.features_subscriptions VALUES ('account.changed.v1', 31317, true, '2027-01-04 22:41:00.558859+00');
INSERT INTO public.features_subscriptions VALUES ('call.requested.v1', 22739, true, '2027-01-04 22:41:00.558859+00');
INSERT INTO public.features_subscriptions VALUES ('mail.requested.v1', 31165, true, '2027-01-04 22:41:00.558859+00');
INSERT INTO public.features_subscriptions VALUES ('note.added.v1', 3905, true, '2027-01-04 22:41:00.558859+00');
INSERT INTO public.features_subscriptions VALUES ('secret.stored.v1', 77, true, '2027-01-04 22:41:00.558859+00');
INSERT INTO public.features_subscriptions VALUES ('text.requested.v1', 8666, true, '2027-01-04 22:41:00.558859+00');
INSERT INTO public.features_subscriptions VALUES ('parcel.shipped.v1', 23566, false, '2027-01-04 22:41:00.72402+00');
INSERT INTO public.features_subscriptions VALUES ('secret.stored.v1', 8972, true, '2027-01-04 22:41:05.441556+00');
INSERT INTO public.features_subscriptions VALUES ('refund.issued.v1', 32034, true, '2027-01-04 22:41:09.368464+00');

INSERT INTO public.features_timers VALUES ('trial:Zoë 😀', '2027-01-04 22:41:20.80144+00', '2027-01-04 22:41:20.80144+00', '{"version":1,"id":"01a2e2dd-41a1-7330-b1ca-c9a65a64c114","isFreshId":true,"type":"account.changed.v1","formerly":[],"source":"setter","key":"trial","payload":"{}","headers":[["locale","fran\u00e7ais"]],"correlationId":"trial:Zo\u00eb \ud83d\ude00","causationId":"signup","occurredAt":1582977600123000,"handlers":[]}', false);
INSERT INTO public.features_timers VALUES ('moved', '2027-01-04 22:41:20.803217+00', '2027-01-04 22:41:20.798894+00', '{"version":1,"id":"01a2e2dd-41a1-7350-a907-88686aced686","isFreshId":true,"type":"account.changed.v1","formerly":[],"source":"setter","key":"trial","payload":"{}","headers":[],"correlationId":"moved","causationId":null,"occurredAt":null,"handlers":[]}', true);
INSERT INTO public.features_timers VALUES ('sealed', '2027-01-04 22:41:20.802845+00', '2027-01-04 22:41:20.802845+00', '{"version":1,"id":"01a2e2dd-41a2-73fe-a88d-74a5ffa3c14d","isFreshId":true,"type":"secret.stored.v1","formerly":[],"source":"setter","key":null,"payload":"\"}\\\"\ud83d\ude00 \\\"\\\\drow\\\"\\\\ s''\u00eboZ\\\":\\\"drow\\\"{\"","headers":[["relaybus-sealed","true"]],"correlationId":"01a2e2dd-41a2-73fe-a88d-74a5ffa3c14d","causationId":null,"occurredAt":null,"handlers":[]}', false);
INSERT INTO public.features_timers VALUES ('scheduled', '2027-01-04 22:41:20.803358+00', '2027-01-04 22:41:20.803358+00', '{"version":1,"id":"01a2e2dd-41a3-727d-8592-d9ba54f0af18","isFreshId":true,"type":"mail.requested.v1","formerly":[],"source":"setter","key":null,"payload":"{\"priority\":\"high\",\"account\":\"acm\u00e9\"}","headers":[["relaybus-priority","high"],["relaybus-tenant","acm\u00e9"]],"correlationId":"01a2e2dd-41a3-727d-8592-d9ba54f0af18","causationId":null,"occurredAt":null,"handlers":[]}', false);
INSERT INTO public.features_timers VALUES ('unsubscribed', '2027-01-04 22:41:20.80403+00', '2027-01-04 22:41:20.80403+00', '{"version":1,"id":"01a2e2dd-41a3-727d-8592-d9ba5572fde0","isFreshId":true,"type":"call.requested.v1","formerly":[],"source":"setter","key":null,"payload":"{}","headers":[],"correlationId":"01a2e2dd-41a3-727d-8592-d9ba5572fde0","causationId":null,"occurredAt":null,"handlers":["callback"]}', false);
INSERT INTO public.features_timers VALUES ('later', '4025-09-06 22:41:20.806169+00', '2027-01-04 22:41:20.806169+00', '{"version":1,"id":"01a2e2dd-41a5-71e8-ab9a-df27655c4b21","isFreshId":true,"type":"account.changed.v1","formerly":[],"source":"setter","key":"trial","payload":"{}","headers":[],"correlationId":"later","causationId":null,"occurredAt":null,"handlers":[]}', false);
INSERT INTO public.features_timers VALUES ('debounced', '4025-09-06 22:41:20.806715+00', '2027-01-04 22:41:20.806715+00', '{"version":1,"id":"01a2e2dd-41a6-72e5-ab69-a6cf0ae9b443","isFreshId":true,"type":"account.changed.v1","formerly":[],"source":"setter","key":"trial","payload":"{}","headers":[],"correlationId":"debounced","causationId":null,"occurredAt":null,"handlers":[]}', false);
INSERT INTO public.features_timers VALUES ('cancelled', '2027-01-04 22:41:20.825352+00', '2027-01-04 22:41:20.809412+00', NULL, true);

INSERT INTO public.relaybus_actions VALUES (1, 500, 1, false, 'd124565a5657818325bada546518b73a', '{"plan":"d124565a5657818325bada546518b73a","plannedAt":1799102458446200,"action":{"do":"discard","selection":{"handler":"importer","error":null,"event":null,"eventType":null,"key":null,"since":null,"until":1799102458446200}},"planned":503,"deletes":503,"stopped":null,"actor":"maria","continuedBy":null,"reason":"bad import","at":1799102458461499,"updatedAt":1799102458461640,"place":"-1321453090_1799102458438604_500_500","selected":500,"lastDueAt":null,"tried":[],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO public.relaybus_actions VALUES (2, 1, 1, true, '7735e1d1f6bdc98a62eea763caed1df2', '{"plan":"7735e1d1f6bdc98a62eea763caed1df2","plannedAt":1799102459859763,"action":{"do":"pause","handler":"mailer","key":null},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"maintenance","at":1799102459885789,"updatedAt":1799102459889963,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO public.relaybus_actions VALUES (3, 1, 1, true, '3840632d8caa2e30991bf1511e8516cd', '{"plan":"3840632d8caa2e30991bf1511e8516cd","plannedAt":1799102459904991,"action":{"do":"pause","handler":"ledger","key":"paused"},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"maintenance","at":1799102459930931,"updatedAt":1799102459933269,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');

INSERT INTO public.relaybus_completed_deliveries VALUES (505, 4439, 0, '2027-01-04 22:40:59.801531+00', '2027-01-04 22:40:59.837868+00', '\x00636f6d706c657465642d756e6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (509, 26269, 0, '2027-01-04 22:40:59.803678+00', '2027-01-04 22:40:59.837868+00', '\x0000636f6d706c657465642d6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (510, 4439, 0, '2027-01-04 22:40:59.80427+00', '2027-01-04 22:40:59.842155+00', '\x0000696e626f782d636f6d706c65746564');
INSERT INTO public.relaybus_completed_deliveries VALUES (516, 26269, 0, '2027-01-04 22:40:59.804961+00', '2027-01-04 22:40:59.842155+00', '\x00646561642d6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (506, 26269, 0, '2027-01-04 22:40:59.801531+00', '2027-01-04 22:40:59.843526+00', '\x00636f6d706c657465642d756e6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (508, 4439, 0, '2027-01-04 22:40:59.803678+00', '2027-01-04 22:40:59.843526+00', '\x0000636f6d706c657465642d6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (511, 26269, 0, '2027-01-04 22:40:59.80427+00', '2027-01-04 22:40:59.844719+00', '\x0000696e626f782d636f6d706c65746564');
INSERT INTO public.relaybus_completed_deliveries VALUES (521, 26269, 0, '2027-01-04 22:40:59.805599+00', '2027-01-04 22:40:59.847902+00', '\x007265747279696e672d6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (524, 26269, 0, '2027-01-04 22:40:59.805956+00', '2027-01-04 22:40:59.848721+00', '\x0000626568696e642d7265747279696e67');
INSERT INTO public.relaybus_completed_deliveries VALUES (513, 26269, 0, '2027-01-04 22:40:59.804635+00', '2027-01-04 22:40:59.854478+00', '\x00646561642d756e6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (518, 26269, 0, '2027-01-04 22:40:59.805288+00', '2027-01-04 22:40:59.854478+00', '\x007265747279696e672d756e6b65796564');

INSERT INTO public.relaybus_deliveries VALUES (503, '2027-01-04 22:40:58.118027+00', NULL, NULL, '2027-01-04 22:40:58.440648+00', 1, 1, 151, 18940, true, '\x01a2e2dce8dd73fd8bf69264336ee7e9', '{"name":"NonRetryableError","message":"the handler gave up without a retry: row is malformed","code":"RELAYBUS_NON_RETRYABLE"}', NULL, -1321453090, '{"[1799102458440648,\"the handler gave up without a retry: row is malformed\"]"}', NULL);
INSERT INTO public.relaybus_deliveries VALUES (501, '2027-01-04 22:40:58.118027+00', NULL, NULL, '2027-01-04 22:40:58.439598+00', 1, 1, 169, 18940, true, '\x01a2e2dce8dd73fd8bf69264323e7d48', '{"name":"NonRetryableError","message":"the handler gave up without a retry: row is malformed","code":"RELAYBUS_NON_RETRYABLE"}', NULL, -1321453090, '{"[1799102458439598,\"the handler gave up without a retry: row is malformed\"]"}', NULL);
INSERT INTO public.relaybus_deliveries VALUES (502, '2027-01-04 22:40:58.118027+00', NULL, NULL, '2027-01-04 22:40:58.439598+00', 1, 1, 201, 18940, true, '\x01a2e2dce8dd73fd8bf6926432df3417', '{"name":"NonRetryableError","message":"the handler gave up without a retry: row is malformed","code":"RELAYBUS_NON_RETRYABLE"}', NULL, -1321453090, '{"[1799102458439598,\"the handler gave up without a retry: row is malformed\"]"}', NULL);
INSERT INTO public.relaybus_deliveries VALUES (515, '2027-01-04 22:40:59.804961+00', 514, -6504285934939959961, '2027-01-04 22:40:59.845053+00', 1, 1, 161, 4439, true, '\x00646561642d6b65796564', '{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}', NULL, -511527012, '{"[1799102459845053,\"the handler gave up without a retry: account is closed\"]"}', NULL);
INSERT INTO public.relaybus_deliveries VALUES (520, '3357-06-10 02:21:54.582067+00', 519, 5241119995215517095, '2027-01-04 22:40:59.848254+00', 1, 1, 217, 4439, false, '\x007265747279696e672d6b65796564', '{"name":"Error","message":"bank answered 503"}', NULL, NULL, '{"[1799102459848254,\"bank answered 503\"]"}', NULL);
INSERT INTO public.relaybus_deliveries VALUES (523, '2027-01-04 22:40:59.805956+00', 522, 5241119995215517095, NULL, 1, 0, 217, 4439, false, '\x0000626568696e642d7265747279696e67', NULL, NULL, 1, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (512, '2027-01-04 22:40:59.804635+00', NULL, NULL, '2027-01-04 22:40:59.85292+00', 1, 1, 0, 4439, true, '\x00646561642d756e6b65796564', '{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}', NULL, -511527012, '{"[1799102459852920,\"the handler gave up without a retry: account is closed\"]"}', NULL);
INSERT INTO public.relaybus_deliveries VALUES (517, '3823-09-01 22:59:49.995175+00', NULL, NULL, '2027-01-04 22:40:59.85292+00', 1, 1, 228, 4439, false, '\x007265747279696e672d756e6b65796564', '{"name":"Error","message":"bank answered 503"}', NULL, NULL, '{"[1799102459852920,\"bank answered 503\"]"}', NULL);
INSERT INTO public.relaybus_deliveries VALUES (527, '2027-01-04 22:40:59.942877+00', 526, 6500018159172910507, NULL, 0, 0, 74, 4439, false, '\x007061757365642d31', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (528, '2027-01-04 22:40:59.942877+00', 526, 6500018159172910507, NULL, 0, 0, 74, 26269, false, '\x007061757365642d31', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (530, '2027-01-04 22:40:59.94343+00', 529, 6500018159172910507, NULL, 0, 0, 74, 4439, false, '\x007061757365642d32', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (531, '2027-01-04 22:40:59.94343+00', 529, 6500018159172910507, NULL, 0, 0, 74, 26269, false, '\x007061757365642d32', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (532, '2027-01-04 22:40:59.943746+00', NULL, NULL, NULL, 0, 0, 9, 4439, false, '\x00696e2d666c696768742d756e6b65796564', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (533, '2027-01-04 22:40:59.943746+00', NULL, NULL, NULL, 0, 0, 9, 26269, false, '\x00696e2d666c696768742d756e6b65796564', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (535, '2027-01-04 22:40:59.944038+00', 534, 6467105623198495495, NULL, 0, 0, 102, 4439, false, '\x0000696e2d666c696768742d6b65796564', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (536, '2027-01-04 22:40:59.944038+00', 534, 6467105623198495495, NULL, 0, 0, 102, 26269, false, '\x0000696e2d666c696768742d6b65796564', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (538, '2027-01-04 22:40:59.944331+00', 537, 6467105623198495495, NULL, 0, 0, 102, 4439, false, '\x00626568696e642d696e2d666c69676874', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (539, '2027-01-04 22:40:59.944331+00', 537, 6467105623198495495, NULL, 0, 0, 102, 26269, false, '\x00626568696e642d696e2d666c69676874', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (542, '2027-01-04 22:41:00.023999+00', 541, 5971387000928143420, NULL, 0, 0, 149, 4439, false, '\x0070656e64696e672d33', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (543, '2027-01-04 22:41:00.023999+00', 541, 5971387000928143420, NULL, 0, 0, 149, 26269, false, '\x0070656e64696e672d33', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (545, '2027-01-04 22:41:00.024832+00', 544, 5971387000928143420, NULL, 0, 0, 149, 4439, false, '\x0070656e64696e672d31', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (546, '2027-01-04 22:41:00.024832+00', 544, 5971387000928143420, NULL, 0, 0, 149, 26269, false, '\x0070656e64696e672d31', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (548, '2027-01-04 22:41:00.025347+00', 547, 5971387000928143420, NULL, 0, 0, 149, 4439, false, '\x0070656e64696e672d32', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (549, '2027-01-04 22:41:00.025347+00', 547, 5971387000928143420, NULL, 0, 0, 149, 26269, false, '\x0070656e64696e672d32', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (550, '2027-01-04 22:41:00.025823+00', NULL, NULL, NULL, 0, 0, 37, 4439, false, '\x0193d2b11c407c3a9f552a41c0e7d8b1', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (551, '2027-01-04 22:41:00.025823+00', NULL, NULL, NULL, 0, 0, 37, 26269, false, '\x0193d2b11c407c3a9f552a41c0e7d8b1', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (552, '2027-01-04 22:41:00.026274+00', NULL, NULL, NULL, 0, 0, 203, 4439, false, '\x00696e626f782d70656e64696e67', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (553, '2027-01-04 22:41:00.026274+00', NULL, NULL, NULL, 0, 0, 203, 26269, false, '\x00696e626f782d70656e64696e67', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (554, '4025-09-06 22:41:00.02661+00', NULL, NULL, '2027-01-04 22:41:00.02661+00', 0, 0, 38, 4439, false, '\x000064656c617965642d756e6b65796564', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (555, '4025-09-06 22:41:00.02661+00', NULL, NULL, '2027-01-04 22:41:00.02661+00', 0, 0, 38, 26269, false, '\x000064656c617965642d756e6b65796564', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (557, '4025-09-06 22:41:00.026988+00', 556, 6000974774657857337, NULL, 0, 0, 61, 4439, false, '\x0064656c617965642d6b65796564', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (558, '4025-09-06 22:41:00.026988+00', 556, 6000974774657857337, NULL, 0, 0, 61, 26269, false, '\x0064656c617965642d6b65796564', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (560, '2027-01-04 22:41:00.02729+00', 559, 6000974774657857337, NULL, 0, 0, 61, 4439, false, '\x00626568696e642d64656c61796564', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (561, '2027-01-04 22:41:00.02729+00', 559, 6000974774657857337, NULL, 0, 0, 61, 26269, false, '\x00626568696e642d64656c61796564', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (562, '4025-09-06 22:41:00.027588+00', NULL, NULL, '2027-01-04 22:41:00.027588+00', 0, 0, 185, 4439, false, '\x0064656c617965642d756e6f726465726564', NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (563, '4025-09-06 22:41:00.027588+00', NULL, NULL, '2027-01-04 22:41:00.027588+00', 0, 0, 185, 26269, false, '\x0064656c617965642d756e6f726465726564', NULL, NULL, NULL, NULL, NULL);

INSERT INTO public.relaybus_events VALUES ('\x01a2e2dce8dd73fd8bf69264323e7d48', '2027-01-04 22:40:58.118027+00', NULL, NULL, '{18940}', 'row.imported.v1', 'writer', NULL, NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x01a2e2dce8dd73fd8bf6926432df3417', '2027-01-04 22:40:58.118027+00', NULL, NULL, '{18940}', 'row.imported.v1', 'writer', NULL, NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x01a2e2dce8dd73fd8bf69264336ee7e9', '2027-01-04 22:40:58.118027+00', NULL, NULL, '{18940}', 'row.imported.v1', 'writer', NULL, NULL, NULL, NULL, '{}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x00636f6d706c657465642d756e6b65796564', '2027-01-04 22:40:59.801531+00', NULL, NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":0,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x0000636f6d706c657465642d6b65796564', '2027-01-04 22:40:59.803678+00', NULL, 507, '{4439,26269}', 'entry.booked.v1', 'writer', 'pending', NULL, NULL, '{"tenant":"acmé"}', '{"position":1,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x0000696e626f782d636f6d706c65746564', '2027-01-04 22:40:59.80427+00', '2027-01-04 22:40:59.804061+00', NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":2,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x00646561642d756e6b65796564', '2027-01-04 22:40:59.804635+00', NULL, NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":3,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x00646561642d6b65796564', '2027-01-04 22:40:59.804961+00', NULL, 514, '{4439,26269}', 'entry.booked.v1', 'writer', 'dead', NULL, NULL, '{"tenant":"acmé"}', '{"position":4,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x007265747279696e672d756e6b65796564', '2027-01-04 22:40:59.805288+00', NULL, NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":5,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x007265747279696e672d6b65796564', '2027-01-04 22:40:59.805599+00', NULL, 519, '{4439,26269}', 'entry.booked.v1', 'writer', 'retrying', NULL, NULL, '{"tenant":"acmé"}', '{"position":6,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x0000626568696e642d7265747279696e67', '2027-01-04 22:40:59.805956+00', NULL, 522, '{4439,26269}', 'entry.booked.v1', 'writer', 'retrying', NULL, NULL, '{"tenant":"acmé"}', '{"position":7,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x007061757365642d31', '2027-01-04 22:40:59.942877+00', NULL, 526, '{4439,26269}', 'entry.booked.v1', 'writer', 'paused', NULL, NULL, '{"tenant":"acmé"}', '{"position":8,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x007061757365642d32', '2027-01-04 22:40:59.94343+00', NULL, 529, '{4439,26269}', 'entry.booked.v1', 'writer', 'paused', NULL, NULL, '{"tenant":"acmé"}', '{"position":9,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x00696e2d666c696768742d756e6b65796564', '2027-01-04 22:40:59.943746+00', NULL, NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":10,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x0000696e2d666c696768742d6b65796564', '2027-01-04 22:40:59.944038+00', NULL, 534, '{4439,26269}', 'entry.booked.v1', 'writer', 'in-flight', NULL, NULL, '{"tenant":"acmé"}', '{"position":11,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x00626568696e642d696e2d666c69676874', '2027-01-04 22:40:59.944331+00', NULL, 537, '{4439,26269}', 'entry.booked.v1', 'writer', 'in-flight', NULL, NULL, '{"tenant":"acmé"}', '{"position":12,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x0070656e64696e672d33', '2027-01-04 22:41:00.023999+00', NULL, 541, '{4439,26269}', 'entry.booked.v1', 'writer', 'pending', NULL, NULL, '{"tenant":"acmé"}', '{"position":13,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x0070656e64696e672d31', '2027-01-04 22:41:00.024832+00', NULL, 544, '{4439,26269}', 'entry.booked.v1', 'writer', 'pending', NULL, NULL, '{"tenant":"acmé"}', '{"position":14,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x0070656e64696e672d32', '2027-01-04 22:41:00.025347+00', NULL, 547, '{4439,26269}', 'entry.booked.v1', 'writer', 'pending', NULL, NULL, '{"tenant":"acmé"}', '{"position":15,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x0193d2b11c407c3a9f552a41c0e7d8b1', '2027-01-04 22:41:00.025823+00', NULL, NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":16,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x00696e626f782d70656e64696e67', '2027-01-04 22:41:00.026274+00', '2027-01-04 22:41:00.026111+00', NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":17,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x000064656c617965642d756e6b65796564', '2027-01-04 22:41:00.02661+00', NULL, NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":18,"note":"Zoë''s \"note\" 😀 \\"}', '4025-09-06 22:41:00.02661+00');
INSERT INTO public.relaybus_events VALUES ('\x0064656c617965642d6b65796564', '2027-01-04 22:41:00.026988+00', NULL, 556, '{4439,26269}', 'entry.booked.v1', 'writer', 'delayed', NULL, NULL, '{"tenant":"acmé"}', '{"position":19,"note":"Zoë''s \"note\" 😀 \\"}', '4025-09-06 22:41:00.026988+00');
INSERT INTO public.relaybus_events VALUES ('\x00626568696e642d64656c61796564', '2027-01-04 22:41:00.02729+00', NULL, 559, '{4439,26269}', 'entry.booked.v1', 'writer', 'delayed', NULL, NULL, '{"tenant":"acmé"}', '{"position":20,"note":"Zoë''s \"note\" 😀 \\"}', NULL);
INSERT INTO public.relaybus_events VALUES ('\x0064656c617965642d756e6f726465726564', '2027-01-04 22:41:00.027588+00', NULL, NULL, '{4439,26269}', 'entry.booked.v1', 'writer', 'unordered', NULL, NULL, '{"tenant":"acmé"}', '{"position":21,"note":"Zoë''s \"note\" 😀 \\"}', '4025-09-06 22:41:00.027588+00');

INSERT INTO public.relaybus_handlers VALUES (4439, 'ledger', '\x01010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101', 5);
INSERT INTO public.relaybus_handlers VALUES (18940, 'importer', '\x01010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101', 5);
INSERT INTO public.relaybus_handlers VALUES (26269, 'mailer', '\x01010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101', 5);

INSERT INTO public.relaybus_meta VALUES ('slack_seconds', 3600);
INSERT INTO public.relaybus_meta VALUES ('subscriptions', 0);
INSERT INTO public.relaybus_meta VALUES ('version', 3);
INSERT INTO public.relaybus_meta VALUES ('revision', 5);
INSERT INTO public.relaybus_meta VALUES ('session:writer-9717692106322361591e0f086c6d5fda', 5);

INSERT INTO public.relaybus_pauses VALUES (26269, 0, 0, '2027-01-04 22:40:59.885789+00', 'infinity', NULL, 'maria', 'maintenance');
INSERT INTO public.relaybus_pauses VALUES (4439, 0, 6500018159172910507, '2027-01-04 22:40:59.930931+00', 'infinity', 'paused', 'maria', 'maintenance');

INSERT INTO public.relaybus_reports VALUES ('2027-01-04 22:40:59.986651+00', 1, '97176921', '{"id":"writer-97176921","service":"writer","version":null,"host":"vm","process":5373,"startedAt":1799102459986651,"seenAt":1799102460003374,"hasStopped":false,"slots":2,"running":0,"pollInterval":1.0,"lease":5.0,"handlers":{"importer":{"policy":{"events":["row.imported.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":2,"running":0,"free":2},"ledger":{"policy":{"events":["entry.booked.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":2,"running":0,"free":2,"progressed":true},"mailer":{"policy":{"events":["entry.booked.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":2,"running":0,"free":2,"progressed":true}},"longRuns":[]}');
INSERT INTO public.relaybus_reports VALUES ('2027-01-04 22:40:00+00', 5, '97176921', '{"importer":{"handled":0,"failed":0,"dead":503,"deadByError":{"b13c39de":503},"wait":[0,0,0,0,0,0,8,123,243,129],"run":[503],"waiting":0,"oldest":0.0},"ledger":{"handled":3,"failed":2,"dead":2,"deadByError":{"e182b79c":2},"wait":[0,0,0,0,0,0,7],"run":[7],"waiting":0,"oldest":0.0},"mailer":{"handled":8,"failed":0,"dead":0,"deadByError":{},"wait":[0,0,0,0,0,0,8],"run":[8],"waiting":0,"oldest":0.0}}');

INSERT INTO public.relaybus_sessions VALUES ('writer-9717692106322361591e0f086c6d5fda', 1, 540, 2, '2027-01-04 22:41:04.990556+00', '2027-01-04 22:41:00.016364+00', '{4439,18940,26269,-1}', false, '{532,535,538}', 2091800307846973321, 1364486424, 1799101891022178, 5000);

SELECT pg_catalog.setval('public.features_actions_number_seq', 7, true);

SELECT pg_catalog.setval('public.features_numbers', 48, true);

SELECT pg_catalog.setval('public.features_subscriptions_version', 3930, true);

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

