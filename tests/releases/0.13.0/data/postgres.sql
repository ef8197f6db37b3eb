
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
  ELSIF octet_length(source) > 255 THEN fault := 'the source must have at most 255 bytes: shorten it';
  ELSIF (CASE WHEN octet_length(payload::text) - octet_length(replace(replace(payload::text, '[', ''), '{', '')) > 127
    THEN jsonb_exists_any(jsonb_path_query_array(payload::jsonb, 'strict $.**{127}.type()'), ARRAY['array', 'object']) END) THEN
    fault := 'the payload is nested more than 127 levels deep: flatten it';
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
  ELSIF octet_length(source) > 255 THEN fault := 'the source must have at most 255 bytes: shorten it';
  ELSIF (CASE WHEN octet_length(payload::text) - octet_length(replace(replace(payload::text, '[', ''), '{', '')) > 127
    THEN jsonb_exists_any(jsonb_path_query_array(payload::jsonb, 'strict $.**{127}.type()'), ARRAY['array', 'object']) END) THEN
    fault := 'the payload is nested more than 127 levels deep: flatten it';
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
    announced timestamp with time zone,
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
    due_at timestamp with time zone,
    xid xid8 DEFAULT pg_current_xact_id(),
    removed smallint[],
    handed_over smallint[]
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
    seen_at timestamp with time zone DEFAULT now() NOT NULL,
    details text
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
    parked boolean,
    announced timestamp with time zone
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
    due_at timestamp with time zone,
    xid xid8 DEFAULT pg_current_xact_id(),
    removed smallint[],
    handed_over smallint[]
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
    seen_at timestamp with time zone DEFAULT now() NOT NULL,
    details text
);

CREATE SEQUENCE public.relaybus_subscriptions_version
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;

INSERT INTO public.features_actions VALUES (6, 1, 2, false, '7262139cc2ce2f414f143b05a24a45d8', '{"plan":"7262139cc2ce2f414f143b05a24a45d8","plannedAt":1799543290345842,"action":{"do":"backfill","handler":"relaybus.transport:broker:refunds","since":null},"planned":0,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"new route","at":1799543290983707,"updatedAt":1799543293803362,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"scanning","types":["refund.issued.v1"],"sources":["writer"],"takesWaiting":true,"ownsPause":true,"uncounted":1,"passBeganAt":null}');
INSERT INTO public.features_actions VALUES (7, 0, 1, true, '19c85d04df5976f4007fc85f2d22ca90', '{"plan":"19c85d04df5976f4007fc85f2d22ca90","plannedAt":1799543298312838,"action":{"do":"clearRetention","setting":"dead=30d"},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1799543298315601,"updatedAt":1799543298315996,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"none","types":[],"takesWaiting":false,"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO public.features_actions VALUES (1, 0, 5, true, 'c47718cc3169f029cbe10f3e602d312f', '{"plan":"c47718cc3169f029cbe10f3e602d312f","plannedAt":1799543284007153,"action":{"do":"unsubscribe","handler":"retired","eventType":null,"discard":true},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1799543284022719,"updatedAt":1799543284096043,"place":null,"selected":1,"lastDueAt":null,"tried":[],"stage":"none","types":[],"takesWaiting":false,"ownsPause":false,"uncounted":0,"passBeganAt":0}');
INSERT INTO public.features_actions VALUES (2, 1, 1, true, '9a2517b7bca642c10502976c6cb82bf1', '{"plan":"9a2517b7bca642c10502976c6cb82bf1","plannedAt":1799543284206259,"action":{"do":"runRetries","selection":{"handler":"accounts","error":null,"message":"503","eventType":null,"key":null,"since":null,"until":null},"first":null,"spread":null},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1799543284221915,"updatedAt":1799543284222644,"place":null,"selected":1,"lastDueAt":1799543284222644,"tried":["accounts#given-up"],"stage":"none","types":[],"takesWaiting":false,"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO public.features_actions VALUES (3, 1, 1, true, '89eab3054b85f88bb937fb5461547bdf', '{"plan":"89eab3054b85f88bb937fb5461547bdf","plannedAt":1799543284298426,"action":{"do":"giveUpRetries","selection":{"handler":"accounts","error":null,"message":"503","eventType":null,"key":null,"since":null,"until":null}},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1799543284312041,"updatedAt":1799543284312698,"place":null,"selected":1,"lastDueAt":null,"tried":[],"stage":"none","types":[],"takesWaiting":false,"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO public.features_actions VALUES (4, 1, 1, false, 'f825d7cc7bf12badee269984c2928b48', '{"plan":"f825d7cc7bf12badee269984c2928b48","plannedAt":1799543284452814,"action":{"do":"backfill","handler":"projection","since":null},"planned":0,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"new projection","at":1799543285091853,"updatedAt":1799543285303151,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"paused","types":[],"takesWaiting":false,"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO public.features_actions VALUES (9, 1, 1, true, '92d3e5b0f336a4607030ecad89cdb64d', '{"plan":"92d3e5b0f336a4607030ecad89cdb64d","plannedAt":1799543300743819,"action":{"do":"discard","selection":{"handler":"scales","error":null,"event":null,"eventType":null,"key":null,"since":null,"until":1799543300743819}},"planned":1,"deletes":1,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1799543300752309,"updatedAt":1799543300752889,"place":null,"selected":1,"lastDueAt":null,"tried":[],"stage":"none","types":[],"takesWaiting":false,"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO public.features_actions VALUES (5, 3, 4, true, '6d931263d423c5343b4825c9e3280166', '{"plan":"6d931263d423c5343b4825c9e3280166","plannedAt":1799543287511872,"action":{"do":"backfill","handler":"archive","since":null},"planned":0,"deletes":0,"stopped":null,"actor":"maria","continuedBy":"relaybus-7fcd9f4c","reason":"on call","at":1799543287533702,"updatedAt":1799543289572944,"place":null,"selected":28,"lastDueAt":null,"tried":[],"stage":"none","types":["secret.stored.v1"],"oldestAt":1799543283699391,"takesWaiting":false,"ownsPause":true,"uncounted":2,"skipped":2,"passBeganAt":null}');
INSERT INTO public.features_actions VALUES (8, 0, 4, true, '13563dd657636895b0aabe1ac088d703', '{"plan":"13563dd657636895b0aabe1ac088d703","plannedAt":1799543298334716,"action":{"do":"eraseKey","key":"forgotten"},"planned":0,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1799543298350743,"updatedAt":1799543298390295,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"none","types":[],"takesWaiting":false,"ownsPause":false,"uncounted":0,"passBeganAt":null,"erasure":{"until":1799543298356492,"timersLeft":0,"timers":0,"events":1,"scanned":1,"uncounted":0,"countedUntil":0,"waitsFor":null,"leavesOwnEvent":false}}');
INSERT INTO public.features_actions VALUES (10, 0, 2, true, '93e68dbd68e42bba73c5f49fcc723e17', '{"plan":"93e68dbd68e42bba73c5f49fcc723e17","plannedAt":1799543301277291,"action":{"do":"cancelTimer","name":"cancelled"},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"paid","at":1799543301277712,"updatedAt":1799543301292600,"place":null,"selected":1,"lastDueAt":null,"tried":[],"stage":"none","types":[],"takesWaiting":false,"ownsPause":false,"uncounted":0,"passBeganAt":null}');

INSERT INTO public.features_busy_keys VALUES (1946874997, '6887');
INSERT INTO public.features_busy_keys VALUES (1238160222, '6902');

INSERT INTO public.features_deliveries VALUES (2, '2027-01-10 01:08:03.702008+00', NULL, NULL, '2027-01-10 01:08:03.755448+00', 1, 1, 203, 77, true, '\x00646561642d657261736564', '{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}', NULL, 275133076, '{"[1799543283755448,\"the handler gave up without a retry: account is closed\"]"}', NULL, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (8, '2027-01-10 01:08:04.121272+00', 7, 1130581454484897968, '2027-01-10 01:08:04.176231+00', 1, 1, 14, 31317, true, '\x00646561642d7061726b6564', '{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}', NULL, -943723283, '{"[1799543284176231,\"the handler gave up without a retry: account is closed\"]"}', true, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (10, '2027-01-10 01:08:04.123624+00', 9, 1130581454484897968, NULL, 1, 0, 14, 31317, false, '\x0000626568696e642d7061726b65642d31', NULL, NULL, 1, NULL, NULL, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (12, '2027-01-10 01:08:04.124566+00', 11, 1130581454484897968, NULL, 1, 0, 14, 31317, false, '\x0000626568696e642d7061726b65642d32', NULL, NULL, 1, NULL, NULL, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (13, '4025-09-12 01:08:04.176138+00', NULL, NULL, '2027-01-10 01:08:04.176231+00', 1, 0, 51, 31317, false, '\x00706f7374706f6e6564', '{"name":"PostponedError","message":"the handler postponed the delivery by 63072000000s","code":"RELAYBUS_POSTPONED","attempts":0}', NULL, NULL, '{"[1799543284176231,\"the handler postponed the delivery by 63072000000s\"]"}', NULL, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (16, '2027-01-10 01:08:04.129749+00', NULL, NULL, NULL, 1, 0, 27, 8666, false, '\x0074656e616e742d6c696d69746564', NULL, NULL, NULL, NULL, NULL, NULL, '1acmé', NULL);
INSERT INTO public.features_deliveries VALUES (15, '2027-01-10 01:08:04.128673+00', NULL, NULL, NULL, 2, 0, 11, 22739, false, '\x006c696d69746564', NULL, NULL, NULL, NULL, NULL, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (14, '2358-07-31 20:43:40.381047+00', NULL, NULL, '2027-01-10 01:08:04.312698+00', 4, 2, 153, 31317, true, '\x00676976656e2d7570', '{"name":"Error","message":"bank answered 503"}', NULL, -1763615097, '{"[1799543284182072,\"bank answered 503\"]","[1799543284276214,\"bank answered 503\"]"}', NULL, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (19, '2027-01-10 01:08:04.329973+00', NULL, NULL, NULL, 0, 0, 182, 8666, false, '\x006f746865722d74656e616e74', NULL, NULL, NULL, NULL, NULL, NULL, '1globex', NULL);
INSERT INTO public.features_deliveries VALUES (21, '2027-01-10 01:08:04.331106+00', 20, 4652337650770631594, NULL, 0, 0, 94, 3905, false, '\x006e6f74652d33', NULL, NULL, NULL, NULL, NULL, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (22, '2027-01-10 01:08:04.332141+00', NULL, NULL, NULL, 0, 0, 164, 77, false, '\x007365616c6564', NULL, NULL, NULL, NULL, NULL, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (23, '2027-01-10 01:08:04.333143+00', NULL, NULL, NULL, 0, 0, 198, 31317, false, '\x007368617265642d6964', NULL, NULL, NULL, NULL, NULL, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (24, '2027-01-10 01:08:04.410445+00', NULL, NULL, NULL, 0, 0, 163, 31317, false, '\x007368617265642d69644030613234616436316332353632613535', NULL, NULL, NULL, NULL, NULL, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (26, '2027-01-10 01:08:04.43644+00', 25, -9050969604196334177, NULL, 0, 0, 66, 31317, false, '\x0066726f6d2d73716c', NULL, NULL, NULL, NULL, NULL, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (27, '2027-01-10 01:08:04.444583+00', NULL, NULL, NULL, 0, 0, 236, 31165, false, '\x006c6f772d31', NULL, NULL, NULL, NULL, NULL, NULL, '2acmé', NULL);
INSERT INTO public.features_deliveries VALUES (28, '2027-01-10 01:08:04.446219+00', NULL, NULL, NULL, 0, 0, 34, 31165, false, '\x006c6f772d32', NULL, NULL, NULL, NULL, NULL, NULL, '2acmé', NULL);
INSERT INTO public.features_deliveries VALUES (29, '2027-01-10 01:08:04.446982+00', NULL, NULL, NULL, 0, 0, 104, 31165, false, '\x006c6f772d33', NULL, NULL, NULL, NULL, NULL, NULL, '2acmé', NULL);
INSERT INTO public.features_deliveries VALUES (30, '2027-01-10 01:08:04.447652+00', NULL, NULL, NULL, 0, 0, 112, 31165, false, '\x006c6f772d34', NULL, NULL, NULL, NULL, NULL, NULL, '2acmé', NULL);
INSERT INTO public.features_deliveries VALUES (31, '2027-01-10 01:08:04.448325+00', NULL, NULL, NULL, 0, 0, 162, 31165, false, '\x0062756c6b2d31', NULL, NULL, NULL, NULL, NULL, NULL, '1acmé', NULL);
INSERT INTO public.features_deliveries VALUES (32, '2027-01-10 01:08:04.449049+00', NULL, NULL, NULL, 0, 0, 218, 31165, false, '\x0062756c6b2d32', NULL, NULL, NULL, NULL, NULL, NULL, '1acmé', NULL);
INSERT INTO public.features_deliveries VALUES (33, '2027-01-10 01:08:04.449924+00', NULL, NULL, NULL, 0, 0, 6, 31165, false, '\x0062756c6b2d33', NULL, NULL, NULL, NULL, NULL, NULL, '1acmé', NULL);
INSERT INTO public.features_deliveries VALUES (34, '2027-01-10 01:08:04.450708+00', NULL, NULL, NULL, 0, 0, 171, 31165, false, '\x0062756c6b2d34', NULL, NULL, NULL, NULL, NULL, NULL, '1acmé', NULL);
INSERT INTO public.features_deliveries VALUES (35, '2027-01-10 01:08:04.451397+00', NULL, NULL, NULL, 0, 0, 57, 31165, false, '\x0073696e676c652d31', NULL, NULL, NULL, NULL, NULL, NULL, '1globex', NULL);
INSERT INTO public.features_deliveries VALUES (36, '2027-01-10 01:08:04.452169+00', NULL, NULL, NULL, 0, 0, 159, 31165, false, '\x00686967682d31', NULL, NULL, NULL, NULL, NULL, NULL, '0', 'acmé');
INSERT INTO public.features_deliveries VALUES (48, '2027-01-10 01:08:10.344848+00', 47, -7724648102207923676, NULL, 0, 0, 136, 32034, false, '\x00726566756e642d726f75746564', NULL, NULL, NULL, NULL, NULL, NULL, '1', NULL);
INSERT INTO public.features_deliveries VALUES (52, '2027-01-10 01:08:18.033108+00', 49, -5332485309623505959, '2027-01-10 01:08:18.122969+00', 1, 1, 98, 5655, true, '\x0070617263656c2d6c6f7374', '{"name":"NonRetryableError","message":"the handler gave up without a retry: address is unknown","code":"RELAYBUS_NON_RETRYABLE"}', NULL, 953856037, '{"[1799543298122969,\"the handler gave up without a retry: address is unknown\"]"}', true, '2027-01-10 01:08:18.122969+00', '1', NULL);

INSERT INTO public.features_events VALUES ('\x00657261736564', '2027-01-10 01:08:03.699391+00', NULL, NULL, '{77}', 'secret.stored.v1', 'writer', NULL, NULL, NULL, '{"relaybus-erased":"true"}', '"erased"', NULL, '6712', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x00646561642d657261736564', '2027-01-10 01:08:03.702008+00', NULL, NULL, '{77}', 'secret.stored.v1', 'writer', NULL, NULL, NULL, '{"relaybus-erased":"true"}', '"erased"', NULL, '6713', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x006e6f74652d31', '2027-01-10 01:08:03.84916+00', NULL, 4, '{}', 'note.added.v1', 'writer', 'notes', NULL, NULL, NULL, '{}', NULL, '6727', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x006e6f74652d32', '2027-01-10 01:08:03.850784+00', NULL, 5, '{}', 'note.added.v1', 'writer', 'notes', NULL, NULL, NULL, '{}', NULL, '6728', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x006e6f74652d64656c61796564', '2027-01-10 01:08:03.851781+00', NULL, NULL, '{}', 'note.added.v1', 'writer', NULL, NULL, NULL, NULL, '{}', '4025-09-12 01:08:03.851781+00', '6729', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x00646561642d7061726b6564', '2027-01-10 01:08:04.121272+00', NULL, 7, '{31317}', 'account.changed.v1', 'writer', 'parked', NULL, NULL, NULL, '{}', NULL, '6761', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x0000626568696e642d7061726b65642d31', '2027-01-10 01:08:04.123624+00', NULL, 9, '{31317}', 'account.changed.v1', 'writer', 'parked', NULL, NULL, NULL, '{}', NULL, '6763', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x0000626568696e642d7061726b65642d32', '2027-01-10 01:08:04.124566+00', NULL, 11, '{31317}', 'account.changed.v1', 'writer', 'parked', NULL, NULL, NULL, '{}', NULL, '6764', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x00706f7374706f6e6564', '2027-01-10 01:08:04.126889+00', NULL, NULL, '{31317}', 'account.changed.v1', 'writer', NULL, NULL, NULL, NULL, '{}', NULL, '6765', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x00676976656e2d7570', '2027-01-10 01:08:04.127822+00', NULL, NULL, '{31317}', 'account.changed.v1', 'writer', NULL, NULL, NULL, NULL, '{}', NULL, '6766', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x006c696d69746564', '2027-01-10 01:08:04.128673+00', NULL, NULL, '{22739}', 'call.requested.v1', 'writer', NULL, NULL, NULL, NULL, '{}', NULL, '6767', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x0074656e616e742d6c696d69746564', '2027-01-10 01:08:04.129749+00', NULL, NULL, '{8666}', 'text.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"normal","relaybus-tenant":"acmé"}', '{"account":"acmé"}', NULL, '6768', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x006f746865722d74656e616e74', '2027-01-10 01:08:04.329973+00', NULL, NULL, '{8666}', 'text.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"normal","relaybus-tenant":"globex"}', '{"account":"globex"}', NULL, '6792', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x006e6f74652d33', '2027-01-10 01:08:04.331106+00', NULL, 20, '{3905}', 'note.added.v1', 'writer', 'notes', NULL, NULL, NULL, '{}', NULL, '6793', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x007368617265642d6964', '2027-01-10 01:08:04.333143+00', NULL, NULL, '{31317}', 'account.changed.v1', 'writer', NULL, NULL, NULL, NULL, '{}', NULL, '6795', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x007368617265642d69644030613234616436316332353632613535', '2027-01-10 01:08:04.410445+00', NULL, NULL, '{31317}', 'account.changed.v1', 'other', NULL, '\x007368617265642d6964', NULL, '{"relaybus-original-id":"shared-id"}', '{}', NULL, '6800', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x0066726f6d2d73716c', '2027-01-10 01:08:04.43644+00', NULL, 25, '{31317}', 'account.changed.v1', 'sql', 'sql', NULL, NULL, NULL, '{}', NULL, '6802', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x006c6f772d31', '2027-01-10 01:08:04.444583+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"low","relaybus-tenant":"acmé"}', '{"priority":"low","account":"acmé"}', NULL, '6803', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x006c6f772d32', '2027-01-10 01:08:04.446219+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"low","relaybus-tenant":"acmé"}', '{"priority":"low","account":"acmé"}', NULL, '6805', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x006c6f772d33', '2027-01-10 01:08:04.446982+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"low","relaybus-tenant":"acmé"}', '{"priority":"low","account":"acmé"}', NULL, '6806', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x006c6f772d34', '2027-01-10 01:08:04.447652+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"low","relaybus-tenant":"acmé"}', '{"priority":"low","account":"acmé"}', NULL, '6807', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x0062756c6b2d31', '2027-01-10 01:08:04.448325+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"normal","relaybus-tenant":"acmé"}', '{"priority":"normal","account":"acmé"}', NULL, '6808', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x0062756c6b2d32', '2027-01-10 01:08:04.449049+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"normal","relaybus-tenant":"acmé"}', '{"priority":"normal","account":"acmé"}', NULL, '6809', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x0062756c6b2d33', '2027-01-10 01:08:04.449924+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"normal","relaybus-tenant":"acmé"}', '{"priority":"normal","account":"acmé"}', NULL, '6810', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x0062756c6b2d34', '2027-01-10 01:08:04.450708+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"normal","relaybus-tenant":"acmé"}', '{"priority":"normal","account":"acmé"}', NULL, '6811', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x0073696e676c652d31', '2027-01-10 01:08:04.451397+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"normal","relaybus-tenant":"globex"}', '{"priority":"normal","account":"globex"}', NULL, '6812', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x00686967682d31', '2027-01-10 01:08:04.452169+00', NULL, NULL, '{31165}', 'mail.requested.v1', 'writer', NULL, NULL, NULL, '{"relaybus-priority":"high","relaybus-tenant":"acmé"}', '{"priority":"high","account":"acmé"}', NULL, '6813', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x007365616c6564', '2027-01-10 01:08:04.332141+00', NULL, NULL, '{77,8972}', 'secret.stored.v1', 'writer', NULL, NULL, NULL, '{"relaybus-sealed":"true"}', '"}\"😀 \"\\drow\"\\ s''ëoZ\":\"drow\"{"', NULL, '6794', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x00726563757272696e673a7265706f72743a323032372d30312d31305430313a30383a31305a', '2027-01-10 01:08:10.103267+00', '2027-01-10 01:08:10+00', 42, '{8608}', 'report.due.v1', 'relaybus', 'recurring:report', NULL, NULL, NULL, '{}', NULL, '6877', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x0000726566756e642d7265636569766564', '2027-01-10 01:08:10.225627+00', '2027-01-10 01:08:10.178211+00', 45, '{}', 'refund.issued.v1', 'partner', 'received:refund.issued.v1', NULL, NULL, '{"relaybus-received":"true"}', '{}', NULL, '6889', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x00726566756e642d6d6973736564', '2027-01-10 01:08:10.243046+00', NULL, 46, '{}', 'refund.issued.v1', 'writer', 'refunds', NULL, NULL, NULL, '{}', NULL, '6890', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x00726566756e642d726f75746564', '2027-01-10 01:08:10.344848+00', NULL, 47, '{32034}', 'refund.issued.v1', 'writer', 'refunds', NULL, NULL, NULL, '{}', NULL, '6904', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x0070617263656c2d6c6f7374', '2027-01-10 01:08:17.956369+00', NULL, 49, '{5655}', 'parcel.sent.v1', 'relaybus', 'parcels', NULL, NULL, NULL, '{}', NULL, '6913', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x00646561642d6c657474657265643a63363438323531303363663135356135333262633037646538396337303333643a31', '2027-01-10 01:08:18.160824+00', '2027-01-10 01:08:18.122969+00', 54, '{11057}', 'relaybus.dead-lettered.v1', 'relaybus', 'parcels', '\x0070617263656c2d6c6f7374', '\x0070617263656c2d6c6f7374', NULL, '{"handler":"couriers","eventId":"parcel-lost","eventType":"parcel.sent.v1","key":"parcels","attempts":1,"error":{"name":"NonRetryableError","message":"the handler gave up without a retry: address is unknown","code":"RELAYBUS_NON_RETRYABLE"},"diedAt":1799543298122969,"isParked":true}', NULL, '6932', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x0070617263656c2d657261736564', '2027-01-10 01:08:17.95801+00', NULL, 50, '{5655}', 'parcel.sent.v1', 'relaybus', 'forgotten', NULL, NULL, '{"relaybus-erased":"true"}', '"erased"', NULL, '6914', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x006c6162656c6c6564', '2027-01-10 01:08:18.548107+00', NULL, NULL, '{}', 'crate.labelled.v1', 'relaybus', NULL, NULL, NULL, NULL, '{}', NULL, '6956', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x006c6f61646564', '2027-01-10 01:08:18.550726+00', NULL, NULL, '{}', 'crate.loaded.v1', 'relaybus', NULL, NULL, NULL, NULL, '{}', NULL, '6957', NULL, NULL);
INSERT INTO public.features_events VALUES ('\x0077656967686564', '2027-01-10 01:08:18.544393+00', NULL, NULL, '{6558}', 'crate.weighed.v1', 'relaybus', NULL, NULL, NULL, NULL, '{}', NULL, '6955', '{6558}', NULL);

INSERT INTO public.features_handlers VALUES (23566, 'starting', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 0);
INSERT INTO public.features_handlers VALUES (32034, 'relaybus.transport:broker:refunds', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 0);
INSERT INTO public.features_handlers VALUES (8972, 'archive', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 2);
INSERT INTO public.features_handlers VALUES (77, 'vault', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 8);
INSERT INTO public.features_handlers VALUES (3905, 'projection', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 8);
INSERT INTO public.features_handlers VALUES (8666, 'texts', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 8);
INSERT INTO public.features_handlers VALUES (21320, 'retired', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 2);
INSERT INTO public.features_handlers VALUES (22739, 'calls', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 8);
INSERT INTO public.features_handlers VALUES (31165, 'mails', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 8);
INSERT INTO public.features_handlers VALUES (31317, 'accounts', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 8);
INSERT INTO public.features_handlers VALUES (11057, 'alerts', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 4);
INSERT INTO public.features_handlers VALUES (8608, 'reports', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 6);
INSERT INTO public.features_handlers VALUES (5655, 'couriers', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 4);
INSERT INTO public.features_handlers VALUES (6558, 'scales', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 2);
INSERT INTO public.features_handlers VALUES (4439, 'ledger', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 2);
INSERT INTO public.features_handlers VALUES (2234, 'trucks', '\x00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', 0);

INSERT INTO public.features_meta VALUES ('slack_seconds', 3600);
INSERT INTO public.features_meta VALUES ('version', 5);
INSERT INTO public.features_meta VALUES ('revision', 6);
INSERT INTO public.features_meta VALUES ('identity', 7728975563455901801);
INSERT INTO public.features_meta VALUES ('search_path', -813144485913470112);
INSERT INTO public.features_meta VALUES ('subscriptions', 11);

INSERT INTO public.features_pauses VALUES (3905, 0, 0, '2027-01-10 01:08:05.091853+00', 'infinity', NULL, 'maria', 'a backfill is adding past events');
INSERT INTO public.features_pauses VALUES (32034, 0, 0, '2027-01-10 01:08:10.983707+00', 'infinity', NULL, 'maria', 'a backfill is adding past events');

INSERT INTO public.features_rate_limits VALUES (22739, '', '4025-09-12 02:08:04.176181+00');
INSERT INTO public.features_rate_limits VALUES (8666, 'acmé', '4025-09-12 02:08:04.188326+00');

INSERT INTO public.features_reports VALUES ('1970-01-01 00:00:00+00', 9, 'payloads=none', '{"setting":{"payloads":"none"},"service":"writer","renewedAt":1799543283704246}');
INSERT INTO public.features_reports VALUES ('1970-01-01 00:00:00+00', 9, '', '1799543283774368');
INSERT INTO public.features_reports VALUES ('1970-01-01 00:00:00+00', 9, 'payloads=all', '{"setting":{"payloads":"all"},"service":"writer","renewedAt":1799543283938369}');
INSERT INTO public.features_reports VALUES ('2027-01-10 01:08:03.998815+00', 2, 'a833bdcd', '{"id":"writer-a833bdcd","service":"writer","version":null,"host":"vm","process":26073,"startedAt":1799543283963856,"seenAt":1799543283998815,"hasStopped":true,"slots":10,"running":0,"pollInterval":1.0,"lease":30.0,"retention":["payloads=all"],"handlers":{"accounts":{"policy":{"events":["account.changed.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"calls":{"policy":{"events":["call.requested.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"mails":{"policy":{"events":["mail.requested.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"projection":{"policy":{"events":["note.added.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"retired":{"policy":{"events":["call.requested.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"texts":{"policy":{"events":["text.requested.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"vault":{"policy":{"events":["secret.stored.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10}},"longRuns":[]}');
INSERT INTO public.features_reports VALUES ('1970-01-01 00:00:00+00', 11, '', '1799543297067399');
INSERT INTO public.features_reports VALUES ('1970-01-01 00:00:00+00', 9, 'completed=36500d', '{"setting":{"completed":{"secs":3153600000,"nanos":0}},"service":"keeper","renewedAt":1799543298309907}');
INSERT INTO public.features_reports VALUES ('2027-01-10 01:08:00+00', 5, '7fcd9f4c', '{"archive":{"handled":1,"failed":0,"dead":0,"deadByError":{},"wait":[0,0,0,0,0,0,1],"run":[1],"waiting":0,"oldest":0.0}}');
INSERT INTO public.features_reports VALUES ('2027-01-10 01:08:09.70911+00', 2, '7fcd9f4c', '{"id":"relaybus-7fcd9f4c","service":"relaybus","version":null,"host":"vm","process":26073,"startedAt":1799543287510135,"seenAt":1799543289709110,"hasStopped":true,"slots":10,"running":0,"pollInterval":1.0,"lease":30.0,"retention":[],"handlers":{"archive":{"policy":{"events":["secret.stored.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":1.0,"maxDelay":3600.0,"timeout":null,"globalConcurrency":3,"globalRate":"36000/h"},"slots":3,"running":0,"free":3,"progressed":true}},"longRuns":[]}');
INSERT INTO public.features_reports VALUES ('1970-01-01 00:00:00+00', 8, 'report', '{"name":"report","expression":"* * * * * *","timeZone":"Europe/Berlin","eventType":"report.due.v1","lastTick":1799543290000000,"nextTick":1799543291000000,"checkedAt":1799543290094437}');
INSERT INTO public.features_reports VALUES ('1970-01-01 00:00:00+00', 10, 'aa96840ff67c4f8c94bd9984fae08da8', '{"filter":"orders.>","streamCreated":"2027-01-05T18:48:05.123456789Z","sequence":42,"time":1799174885123,"accounted":40}');
INSERT INTO public.features_reports VALUES ('2027-01-10 01:08:10.317404+00', 2, '09e6fe33', '{"id":"relaybus-09e6fe33","service":"relaybus","version":null,"host":"vm","process":26073,"startedAt":1799543290311829,"seenAt":1799543290317404,"hasStopped":true,"slots":10,"running":0,"pollInterval":1.0,"lease":30.0,"retention":[],"handlers":{"relaybus.transport:broker:refunds":{"policy":{"events":["refund.issued.v1"],"isRoute":true,"isTransactional":false,"replays":false,"parks":true,"attempts":null,"initialDelay":1.0,"maxDelay":300.0,"timeout":30.0},"slots":600,"running":0,"free":600}},"longRuns":[]}');

INSERT INTO public.features_subscriptions VALUES ('note.added.v1', 3905, true, '2027-01-10 01:08:03.85286+00', '{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO public.features_subscriptions VALUES ('parcel.shipped.v1', 23566, false, '2027-01-10 01:08:04.104013+00', '{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO public.features_subscriptions VALUES ('relaybus.dead-lettered.v1', 11057, true, '2027-01-10 01:08:18.006767+00', '{"origin":null,"hasKey":true,"mark":null,"left":null}');
INSERT INTO public.features_subscriptions VALUES ('parcel.sent.v1', 5655, true, '2027-01-10 01:08:18.006767+00', '{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO public.features_subscriptions VALUES ('account.changed.v1', 31317, true, '2027-01-10 01:08:03.943617+00', '{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO public.features_subscriptions VALUES ('call.requested.v1', 22739, true, '2027-01-10 01:08:03.943617+00', '{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO public.features_subscriptions VALUES ('mail.requested.v1', 31165, true, '2027-01-10 01:08:03.943617+00', '{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO public.features_subscriptions VALUES ('secret.stored.v1', 77, true, '2027-01-10 01:08:03.943617+00', '{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO public.features_subscriptions VALUES ('text.requested.v1', 8666, true, '2027-01-10 01:08:03.943617+00', '{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO public.features_subscriptions VALUES ('secret.stored.v1', 8972, true, '2027-01-10 01:08:07.490625+00', '{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO public.features_subscriptions VALUES ('crate.weighed.v1', 6558, true, '2027-01-10 01:08:20.623296+00', '{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO public.features_subscriptions VALUES ('report.due.v1', 8608, true, '2027-01-10 01:08:09.770885+00', '{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO public.features_subscriptions VALUES ('refund.issued.v1', 32034, true, '2027-01-10 01:08:10.303439+00', '{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO public.features_subscriptions VALUES ('crate.weighed.v1', 4439, true, '2027-01-10 01:08:20.825677+00', '{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO public.features_subscriptions VALUES ('crate.labelled.v1', 4439, false, '2027-01-10 01:08:20.825677+00', '{"origin":null,"hasKey":false,"mark":null,"left":{"count":1,"oldestAt":1799543298548107,"newestAt":1799543298548107,"newest":"labelled","needsAnswer":true}}');
INSERT INTO public.features_subscriptions VALUES ('crate.loaded.v1', 2234, false, '2027-01-10 01:08:20.957709+00', '{"origin":null,"hasKey":false,"mark":{"id":{"number":0,"at":1799543300957709,"commits":"6986:6986:"},"isNew":true,"waiting":"takeIfRecent","onlyReceived":false,"since":1799543299936635,"searchedAt":1799543300966964,"blocker":null},"left":null}');

INSERT INTO public.features_timers VALUES ('trial:Zoë 😀', '2027-01-10 01:08:21.266614+00', '2027-01-10 01:08:21.266614+00', '{"version":1,"id":"01a2fd23-a492-72a8-9ef1-2241d2d9173f","isFreshId":true,"type":"account.changed.v1","formerly":[],"source":"setter","key":"trial","payload":"{}","headers":[["locale","fran\u00e7ais"]],"correlationId":"trial:Zo\u00eb \ud83d\ude00","causationId":"signup","occurredAt":1582977600123000,"handlers":[]}', false);
INSERT INTO public.features_timers VALUES ('moved', '2027-01-10 01:08:21.26945+00', '2027-01-10 01:08:21.263661+00', '{"version":1,"id":"01a2fd23-a493-7209-b45b-892e126c400d","isFreshId":true,"type":"account.changed.v1","formerly":[],"source":"setter","key":"trial","payload":"{}","headers":[],"correlationId":"moved","causationId":null,"occurredAt":null,"handlers":[]}', true);
INSERT INTO public.features_timers VALUES ('sealed', '2027-01-10 01:08:21.270016+00', '2027-01-10 01:08:21.270016+00', '{"version":1,"id":"01a2fd23-a495-737d-b2c0-5b1df3a31e48","isFreshId":true,"type":"secret.stored.v1","formerly":[],"source":"setter","key":null,"payload":"\"}\\\"\ud83d\ude00 \\\"\\\\drow\\\"\\\\ s''\u00eboZ\\\":\\\"drow\\\"{\"","headers":[["relaybus-sealed","true"]],"correlationId":"01a2fd23-a495-737d-b2c0-5b1df3a31e48","causationId":null,"occurredAt":null,"handlers":[]}', false);
INSERT INTO public.features_timers VALUES ('scheduled', '2027-01-10 01:08:21.271454+00', '2027-01-10 01:08:21.271454+00', '{"version":1,"id":"01a2fd23-a496-73a1-b759-aeae2de3cd55","isFreshId":true,"type":"mail.requested.v1","formerly":[],"source":"setter","key":null,"payload":"{\"priority\":\"high\",\"account\":\"acm\u00e9\"}","headers":[["relaybus-priority","high"],["relaybus-tenant","acm\u00e9"]],"correlationId":"01a2fd23-a496-73a1-b759-aeae2de3cd55","causationId":null,"occurredAt":null,"handlers":[]}', false);
INSERT INTO public.features_timers VALUES ('unsubscribed', '2027-01-10 01:08:21.273142+00', '2027-01-10 01:08:21.273142+00', '{"version":1,"id":"01a2fd23-a498-729d-829e-e1e34fb328a4","isFreshId":true,"type":"call.requested.v1","formerly":[],"source":"setter","key":null,"payload":"{}","headers":[],"correlationId":"01a2fd23-a498-729d-829e-e1e34fb328a4","causationId":null,"occurredAt":null,"handlers":["callback"]}', false);
INSERT INTO public.features_timers VALUES ('later', '4025-09-12 01:08:21.274321+00', '2027-01-10 01:08:21.274321+00', '{"version":1,"id":"01a2fd23-a499-72d6-9bbd-23b219f9df4b","isFreshId":true,"type":"account.changed.v1","formerly":[],"source":"setter","key":"trial","payload":"{}","headers":[],"correlationId":"later","causationId":null,"occurredAt":null,"handlers":[]}', false);
INSERT INTO public.features_timers VALUES ('debounced', '4025-09-12 01:08:21.275261+00', '2027-01-10 01:08:21.275261+00', '{"version":1,"id":"01a2fd23-a49a-7329-8e5f-b7225b8ca71a","isFreshId":true,"type":"account.changed.v1","formerly":[],"source":"setter","key":"trial","payload":"{}","headers":[],"correlationId":"debounced","causationId":null,"occurredAt":null,"handlers":[]}', false);
INSERT INTO public.features_timers VALUES ('cancelled', '2027-01-10 01:08:21.293696+00', '2027-01-10 01:08:21.276277+00', NULL, true);

INSERT INTO public.relaybus_actions VALUES (1, 500, 1, false, 'ef0da6b7739083fa0af2d6f396614b9c', '{"plan":"ef0da6b7739083fa0af2d6f396614b9c","plannedAt":1799543280267074,"action":{"do":"discard","selection":{"handler":"importer","error":null,"event":null,"eventType":null,"key":null,"since":null,"until":1799543280267074}},"planned":503,"deletes":503,"stopped":null,"actor":"maria","continuedBy":null,"reason":"bad import","at":1799543280916180,"updatedAt":1799543281125865,"place":"-1321453090_1799543280249327_500_500","selected":500,"lastDueAt":null,"tried":[],"stage":"none","types":[],"takesWaiting":false,"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO public.relaybus_actions VALUES (2, 1, 1, true, '5ce4997419133ec3430a9978b877e0a6', '{"plan":"5ce4997419133ec3430a9978b877e0a6","plannedAt":1799543283383951,"action":{"do":"pause","handler":"mailer","key":null},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"maintenance","at":1799543283397061,"updatedAt":1799543283399513,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"none","types":[],"takesWaiting":false,"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO public.relaybus_actions VALUES (3, 1, 1, true, '8d1058d1d8dd468c6d52b74b10b8d330', '{"plan":"8d1058d1d8dd468c6d52b74b10b8d330","plannedAt":1799543283414909,"action":{"do":"pause","handler":"ledger","key":"paused"},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"maintenance","at":1799543283428614,"updatedAt":1799543283429037,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"none","types":[],"takesWaiting":false,"ownsPause":false,"uncounted":0,"passBeganAt":null}');

INSERT INTO public.relaybus_completed_deliveries VALUES (505, 4439, 0, '2027-01-10 01:08:03.288823+00', '2027-01-10 01:08:03.340307+00', '\x00636f6d706c657465642d756e6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (509, 26269, 0, '2027-01-10 01:08:03.293446+00', '2027-01-10 01:08:03.340307+00', '\x0000636f6d706c657465642d6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (510, 4439, 0, '2027-01-10 01:08:03.294988+00', '2027-01-10 01:08:03.34554+00', '\x0000696e626f782d636f6d706c65746564');
INSERT INTO public.relaybus_completed_deliveries VALUES (516, 26269, 0, '2027-01-10 01:08:03.297531+00', '2027-01-10 01:08:03.34554+00', '\x00646561642d6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (506, 26269, 0, '2027-01-10 01:08:03.288823+00', '2027-01-10 01:08:03.348846+00', '\x00636f6d706c657465642d756e6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (508, 4439, 0, '2027-01-10 01:08:03.293446+00', '2027-01-10 01:08:03.348846+00', '\x0000636f6d706c657465642d6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (511, 26269, 0, '2027-01-10 01:08:03.294988+00', '2027-01-10 01:08:03.351934+00', '\x0000696e626f782d636f6d706c65746564');
INSERT INTO public.relaybus_completed_deliveries VALUES (521, 26269, 0, '2027-01-10 01:08:03.299783+00', '2027-01-10 01:08:03.358567+00', '\x007265747279696e672d6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (524, 26269, 0, '2027-01-10 01:08:03.300907+00', '2027-01-10 01:08:03.360831+00', '\x0000626568696e642d7265747279696e67');
INSERT INTO public.relaybus_completed_deliveries VALUES (513, 26269, 0, '2027-01-10 01:08:03.296351+00', '2027-01-10 01:08:03.372338+00', '\x00646561642d756e6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (518, 26269, 0, '2027-01-10 01:08:03.298712+00', '2027-01-10 01:08:03.372338+00', '\x007265747279696e672d756e6b65796564');

INSERT INTO public.relaybus_deliveries VALUES (503, '2027-01-10 01:07:59.367282+00', NULL, NULL, '2027-01-10 01:08:00.257113+00', 1, 1, 67, 18940, true, '\x01a2fd234ee973e79a20cb5a25f5bd9c', '{"name":"NonRetryableError","message":"the handler gave up without a retry: row is malformed","code":"RELAYBUS_NON_RETRYABLE"}', NULL, -1321453090, '{"[1799543280257113,\"the handler gave up without a retry: row is malformed\"]"}', NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (501, '2027-01-10 01:07:59.367282+00', NULL, NULL, '2027-01-10 01:08:00.253125+00', 1, 1, 245, 18940, true, '\x01a2fd234ee973e79a20cb5a24c552fb', '{"name":"NonRetryableError","message":"the handler gave up without a retry: row is malformed","code":"RELAYBUS_NON_RETRYABLE"}', NULL, -1321453090, '{"[1799543280253125,\"the handler gave up without a retry: row is malformed\"]"}', NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (502, '2027-01-10 01:07:59.367282+00', NULL, NULL, '2027-01-10 01:08:00.2543+00', 1, 1, 21, 18940, true, '\x01a2fd234ee973e79a20cb5a256609ca', '{"name":"NonRetryableError","message":"the handler gave up without a retry: row is malformed","code":"RELAYBUS_NON_RETRYABLE"}', NULL, -1321453090, '{"[1799543280254300,\"the handler gave up without a retry: row is malformed\"]"}', NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (515, '2027-01-10 01:08:03.297531+00', 514, -6504285934939959961, '2027-01-10 01:08:03.352759+00', 1, 1, 161, 4439, true, '\x00646561642d6b65796564', '{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}', NULL, -511527012, '{"[1799543283352759,\"the handler gave up without a retry: account is closed\"]"}', true, NULL);
INSERT INTO public.relaybus_deliveries VALUES (520, '3357-06-15 04:48:58.092721+00', 519, 5241119995215517095, '2027-01-10 01:08:03.35956+00', 1, 1, 217, 4439, false, '\x007265747279696e672d6b65796564', '{"name":"Error","message":"bank answered 503","attempts":1}', NULL, NULL, '{"[1799543283359560,\"bank answered 503\"]"}', NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (523, '2027-01-10 01:08:03.300907+00', 522, 5241119995215517095, NULL, 1, 0, 217, 4439, false, '\x0000626568696e642d7265747279696e67', NULL, NULL, 1, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (512, '2027-01-10 01:08:03.296351+00', NULL, NULL, '2027-01-10 01:08:03.368179+00', 1, 1, 0, 4439, true, '\x00646561642d756e6b65796564', '{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}', NULL, -511527012, '{"[1799543283368179,\"the handler gave up without a retry: account is closed\"]"}', NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (517, '3823-09-07 01:26:53.511766+00', NULL, NULL, '2027-01-10 01:08:03.369528+00', 1, 1, 228, 4439, false, '\x007265747279696e672d756e6b65796564', '{"name":"Error","message":"bank answered 503","attempts":1}', NULL, NULL, '{"[1799543283369528,\"bank answered 503\"]"}', NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (527, '2027-01-10 01:08:03.435225+00', 526, 6500018159172910507, NULL, 0, 0, 74, 4439, false, '\x007061757365642d31', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (528, '2027-01-10 01:08:03.435225+00', 526, 6500018159172910507, NULL, 0, 0, 74, 26269, false, '\x007061757365642d31', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (530, '2027-01-10 01:08:03.436377+00', 529, 6500018159172910507, NULL, 0, 0, 74, 4439, false, '\x007061757365642d32', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (531, '2027-01-10 01:08:03.436377+00', 529, 6500018159172910507, NULL, 0, 0, 74, 26269, false, '\x007061757365642d32', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (532, '2027-01-10 01:08:03.437176+00', NULL, NULL, NULL, 0, 0, 9, 4439, false, '\x00696e2d666c696768742d756e6b65796564', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (533, '2027-01-10 01:08:03.437176+00', NULL, NULL, NULL, 0, 0, 9, 26269, false, '\x00696e2d666c696768742d756e6b65796564', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (535, '2027-01-10 01:08:03.438023+00', 534, 6467105623198495495, NULL, 0, 0, 102, 4439, false, '\x0000696e2d666c696768742d6b65796564', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (536, '2027-01-10 01:08:03.438023+00', 534, 6467105623198495495, NULL, 0, 0, 102, 26269, false, '\x0000696e2d666c696768742d6b65796564', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (538, '2027-01-10 01:08:03.43888+00', 537, 6467105623198495495, NULL, 0, 0, 102, 4439, false, '\x00626568696e642d696e2d666c69676874', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (539, '2027-01-10 01:08:03.43888+00', 537, 6467105623198495495, NULL, 0, 0, 102, 26269, false, '\x00626568696e642d696e2d666c69676874', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (542, '2027-01-10 01:08:03.513563+00', 541, 5971387000928143420, NULL, 0, 0, 149, 4439, false, '\x0070656e64696e672d33', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (543, '2027-01-10 01:08:03.513563+00', 541, 5971387000928143420, NULL, 0, 0, 149, 26269, false, '\x0070656e64696e672d33', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (545, '2027-01-10 01:08:03.515229+00', 544, 5971387000928143420, NULL, 0, 0, 149, 4439, false, '\x0070656e64696e672d31', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (546, '2027-01-10 01:08:03.515229+00', 544, 5971387000928143420, NULL, 0, 0, 149, 26269, false, '\x0070656e64696e672d31', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (548, '2027-01-10 01:08:03.516179+00', 547, 5971387000928143420, NULL, 0, 0, 149, 4439, false, '\x0070656e64696e672d32', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (549, '2027-01-10 01:08:03.516179+00', 547, 5971387000928143420, NULL, 0, 0, 149, 26269, false, '\x0070656e64696e672d32', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (550, '2027-01-10 01:08:03.517162+00', NULL, NULL, NULL, 0, 0, 37, 4439, false, '\x0193d2b11c407c3a9f552a41c0e7d8b1', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (551, '2027-01-10 01:08:03.517162+00', NULL, NULL, NULL, 0, 0, 37, 26269, false, '\x0193d2b11c407c3a9f552a41c0e7d8b1', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (552, '2027-01-10 01:08:03.518154+00', NULL, NULL, NULL, 0, 0, 203, 4439, false, '\x00696e626f782d70656e64696e67', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (553, '2027-01-10 01:08:03.518154+00', NULL, NULL, NULL, 0, 0, 203, 26269, false, '\x00696e626f782d70656e64696e67', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (554, '4025-09-12 01:08:03.519126+00', NULL, NULL, '2027-01-10 01:08:03.519126+00', 0, 0, 38, 4439, false, '\x000064656c617965642d756e6b65796564', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (555, '4025-09-12 01:08:03.519126+00', NULL, NULL, '2027-01-10 01:08:03.519126+00', 0, 0, 38, 26269, false, '\x000064656c617965642d756e6b65796564', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (557, '4025-09-12 01:08:03.519953+00', 556, 6000974774657857337, NULL, 0, 0, 61, 4439, false, '\x0064656c617965642d6b65796564', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (558, '4025-09-12 01:08:03.519953+00', 556, 6000974774657857337, NULL, 0, 0, 61, 26269, false, '\x0064656c617965642d6b65796564', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (560, '2027-01-10 01:08:03.520987+00', 559, 6000974774657857337, NULL, 0, 0, 61, 4439, false, '\x00626568696e642d64656c61796564', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (561, '2027-01-10 01:08:03.520987+00', 559, 6000974774657857337, NULL, 0, 0, 61, 26269, false, '\x00626568696e642d64656c61796564', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (562, '4025-09-12 01:08:03.522505+00', NULL, NULL, '2027-01-10 01:08:03.522505+00', 0, 0, 18, 4439, false, '\x0064656c617965642d756e6f726465726564', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.relaybus_deliveries VALUES (563, '4025-09-12 01:08:03.522505+00', NULL, NULL, '2027-01-10 01:08:03.522505+00', 0, 0, 18, 26269, false, '\x0064656c617965642d756e6f726465726564', NULL, NULL, NULL, NULL, NULL, NULL);

INSERT INTO public.relaybus_events VALUES ('\x01a2fd234ee973e79a20cb5a24c552fb', '2027-01-10 01:07:59.367282+00', NULL, NULL, '{18940}', 'row.imported.v1', 'writer', NULL, NULL, NULL, NULL, '{}', NULL, '5959', NULL, NULL);
INSERT INTO public.relaybus_events VALUES ('\x01a2fd234ee973e79a20cb5a256609ca', '2027-01-10 01:07:59.367282+00', NULL, NULL, '{18940}', 'row.imported.v1', 'writer', NULL, NULL, NULL, NULL, '{}', NULL, '5959', NULL, NULL);
INSERT INTO public.relaybus_events VALUES ('\x01a2fd234ee973e79a20cb5a25f5bd9c', '2027-01-10 01:07:59.367282+00', NULL, NULL, '{18940}', 'row.imported.v1', 'writer', NULL, NULL, NULL, NULL, '{}', NULL, '5959', NULL, NULL);
INSERT INTO public.relaybus_events VALUES ('\x00636f6d706c657465642d756e6b65796564', '2027-01-10 01:08:03.288823+00', NULL, NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":0,"note":"Zoë''s \"note\" 😀 \\"}', NULL, '6650', NULL, NULL);
INSERT INTO public.relaybus_events VALUES ('\x0000636f6d706c657465642d6b65796564', '2027-01-10 01:08:03.293446+00', NULL, 507, '{4439,26269}', 'entry.booked.v1', 'writer', 'pending', NULL, NULL, '{"tenant":"acmé"}', '{"position":1,"note":"Zoë''s \"note\" 😀 \\"}', NULL, '6652', NULL, NULL);
INSERT INTO public.relaybus_events VALUES ('\x0000696e626f782d636f6d706c65746564', '2027-01-10 01:08:03.294988+00', '2027-01-10 01:08:03.294414+00', NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé","relaybus-received":"true"}', '{"position":2,"note":"Zoë''s \"note\" 😀 \\"}', NULL, '6653', NULL, NULL);
INSERT INTO public.relaybus_events VALUES ('\x00646561642d756e6b65796564', '2027-01-10 01:08:03.296351+00', NULL, NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":3,"note":"Zoë''s \"note\" 😀 \\"}', NULL, '6654', NULL, NULL);
INSERT INTO public.relaybus_events VALUES ('\x00646561642d6b65796564', '2027-01-10 01:08:03.297531+00', NULL, 514, '{4439,26269}', 'entry.booked.v1', 'writer', 'dead', NULL, NULL, '{"tenant":"acmé"}', '{"position":4,"note":"Zoë''s \"note\" 😀 \\"}', NULL, '6655', NULL, NULL);
INSERT INTO public.relaybus_events VALUES ('\x007265747279696e672d756e6b65796564', '2027-01-10 01:08:03.298712+00', NULL, NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":5,"note":"Zoë''s \"note\" 😀 \\"}', NULL, '6656', NULL, NULL);
INSERT INTO public.relaybus_events VALUES ('\x007265747279696e672d6b65796564', '2027-01-10 01:08:03.299783+00', NULL, 519, '{4439,26269}', 'entry.booked.v1', 'writer', 'retrying', NULL, NULL, '{"tenant":"acmé"}', '{"position":6,"note":"Zoë''s \"note\" 😀 \\"}', NULL, '6657', NULL, NULL);
INSERT INTO public.relaybus_events VALUES ('\x0000626568696e642d7265747279696e67', '2027-01-10 01:08:03.300907+00', NULL, 522, '{4439,26269}', 'entry.booked.v1', 'writer', 'retrying', NULL, NULL, '{"tenant":"acmé"}', '{"position":7,"note":"Zoë''s \"note\" 😀 \\"}', NULL, '6658', NULL, NULL);
INSERT INTO public.relaybus_events VALUES ('\x007061757365642d31', '2027-01-10 01:08:03.435225+00', NULL, 526, '{4439,26269}', 'entry.booked.v1', 'writer', 'paused', NULL, NULL, '{"tenant":"acmé"}', '{"position":8,"note":"Zoë''s \"note\" 😀 \\"}', NULL, '6686', NULL, NULL);
INSERT INTO public.relaybus_events VALUES ('\x007061757365642d32', '2027-01-10 01:08:03.436377+00', NULL, 529, '{4439,26269}', 'entry.booked.v1', 'writer', 'paused', NULL, NULL, '{"tenant":"acmé"}', '{"position":9,"note":"Zoë''s \"note\" 😀 \\"}', NULL, '6687', NULL, NULL);
INSERT INTO public.relaybus_events VALUES ('\x00696e2d666c696768742d756e6b65796564', '2027-01-10 01:08:03.437176+00', NULL, NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":10,"note":"Zoë''s \"note\" 😀 \\"}', NULL, '6688', NULL, NULL);
INSERT INTO public.relaybus_events VALUES ('\x0000696e2d666c696768742d6b65796564', '2027-01-10 01:08:03.438023+00', NULL, 534, '{4439,26269}', 'entry.booked.v1', 'writer', 'in-flight', NULL, NULL, '{"tenant":"acmé"}', '{"position":11,"note":"Zoë''s \"note\" 😀 \\"}', NULL, '6689', NULL, NULL);
INSERT INTO public.relaybus_events VALUES ('\x00626568696e642d696e2d666c69676874', '2027-01-10 01:08:03.43888+00', NULL, 537, '{4439,26269}', 'entry.booked.v1', 'writer', 'in-flight', NULL, NULL, '{"tenant":"acmé"}', '{"position":12,"note":"Zoë''s \"note\" 😀 \\"}', NULL, '6690', NULL, NULL);
INSERT INTO public.relaybus_events VALUES ('\x0070656e64696e672d33', '2027-01-10 01:08:03.513563+00', NULL, 541, '{4439,26269}', 'entry.booked.v1', 'writer', 'pending', NULL, NULL, '{"tenant":"acmé"}', '{"position":13,"note":"Zoë''s \"note\" 😀 \\"}', NULL, '6699', NULL, NULL);
INSERT INTO public.relaybus_events VALUES ('\x0070656e64696e672d31', '2027-01-10 01:08:03.515229+00', NULL, 544, '{4439,26269}', 'entry.booked.v1', 'writer', 'pending', NULL, NULL, '{"tenant":"acmé"}', '{"position":14,"note":"Zoë''s \"note\" 😀 \\"}', NULL, '6700', NULL, NULL);
INSERT INTO public.relaybus_events VALUES ('\x0070656e64696e672d32', '2027-01-10 01:08:03.516179+00', NULL, 547, '{4439,26269}', 'entry.booked.v1', 'writer', 'pending', NULL, NULL, '{"tenant":"acmé"}', '{"position":15,"note":"Zoë''s \"note\" 😀 \\"}', NULL, '6701', NULL, NULL);
INSERT INTO public.relaybus_events VALUES ('\x0193d2b11c407c3a9f552a41c0e7d8b1', '2027-01-10 01:08:03.517162+00', NULL, NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":16,"note":"Zoë''s \"note\" 😀 \\"}', NULL, '6702', NULL, NULL);
INSERT INTO public.relaybus_events VALUES ('\x00696e626f782d70656e64696e67', '2027-01-10 01:08:03.518154+00', '2027-01-10 01:08:03.517793+00', NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé","relaybus-received":"true"}', '{"position":17,"note":"Zoë''s \"note\" 😀 \\"}', NULL, '6703', NULL, NULL);
INSERT INTO public.relaybus_events VALUES ('\x000064656c617965642d756e6b65796564', '2027-01-10 01:08:03.519126+00', NULL, NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":18,"note":"Zoë''s \"note\" 😀 \\"}', '4025-09-12 01:08:03.519126+00', '6704', NULL, NULL);
INSERT INTO public.relaybus_events VALUES ('\x0064656c617965642d6b65796564', '2027-01-10 01:08:03.519953+00', NULL, 556, '{4439,26269}', 'entry.booked.v1', 'writer', 'delayed', NULL, NULL, '{"tenant":"acmé"}', '{"position":19,"note":"Zoë''s \"note\" 😀 \\"}', '4025-09-12 01:08:03.519953+00', '6705', NULL, NULL);
INSERT INTO public.relaybus_events VALUES ('\x00626568696e642d64656c61796564', '2027-01-10 01:08:03.520987+00', NULL, 559, '{4439,26269}', 'entry.booked.v1', 'writer', 'delayed', NULL, NULL, '{"tenant":"acmé"}', '{"position":20,"note":"Zoë''s \"note\" 😀 \\"}', NULL, '6706', NULL, NULL);
INSERT INTO public.relaybus_events VALUES ('\x0064656c617965642d756e6f726465726564', '2027-01-10 01:08:03.522505+00', NULL, NULL, '{4439,26269}', 'entry.booked.v1', 'writer', 'unordered', NULL, NULL, '{"tenant":"acmé"}', '{"position":21,"note":"Zoë''s \"note\" 😀 \\"}', '4025-09-12 01:08:03.522505+00', '6707', NULL, NULL);

INSERT INTO public.relaybus_handlers VALUES (4439, 'ledger', '\x01010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101', 5);
INSERT INTO public.relaybus_handlers VALUES (18940, 'importer', '\x01010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101', 5);
INSERT INTO public.relaybus_handlers VALUES (26269, 'mailer', '\x01010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101', 5);

INSERT INTO public.relaybus_meta VALUES ('slack_seconds', 3600);
INSERT INTO public.relaybus_meta VALUES ('version', 5);
INSERT INTO public.relaybus_meta VALUES ('revision', 6);
INSERT INTO public.relaybus_meta VALUES ('identity', 7728975563455903732);
INSERT INTO public.relaybus_meta VALUES ('search_path', -813144485913470112);
INSERT INTO public.relaybus_meta VALUES ('subscriptions', 1);

INSERT INTO public.relaybus_pauses VALUES (26269, 0, 0, '2027-01-10 01:08:03.397061+00', 'infinity', NULL, 'maria', 'maintenance');
INSERT INTO public.relaybus_pauses VALUES (4439, 0, 6500018159172910507, '2027-01-10 01:08:03.428614+00', 'infinity', 'paused', 'maria', 'maintenance');

INSERT INTO public.relaybus_reports VALUES ('1970-01-01 00:00:00+00', 9, '', '1799543283460138');
INSERT INTO public.relaybus_reports VALUES ('2027-01-10 01:08:03.465952+00', 1, '97176921', '{"id":"writer-97176921","service":"writer","version":null,"host":"vm","process":26055,"startedAt":1799543283465952,"seenAt":1799543283468925,"hasStopped":false,"slots":2,"running":0,"pollInterval":1.0,"lease":5.0,"retention":[],"handlers":{"importer":{"policy":{"events":["row.imported.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":2,"running":0,"free":2},"ledger":{"policy":{"events":["entry.booked.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":2,"running":0,"free":2,"progressed":true},"mailer":{"policy":{"events":["entry.booked.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":2,"running":0,"free":2,"progressed":true}},"longRuns":[]}');
INSERT INTO public.relaybus_reports VALUES ('2027-01-10 01:08:00+00', 5, '97176921', '{"importer":{"handled":0,"failed":0,"dead":503,"deadByError":{"b13c39de":503},"wait":[0,0,0,0,0,0,0,24,80,156,243],"run":[503],"waiting":0,"oldest":0.0},"ledger":{"handled":3,"failed":2,"dead":2,"deadByError":{"e182b79c":2},"wait":[0,0,0,0,0,0,5,2],"run":[7],"waiting":0,"oldest":0.0},"mailer":{"handled":8,"failed":0,"dead":0,"deadByError":{},"wait":[0,0,0,0,0,0,6,2],"run":[8],"waiting":0,"oldest":0.0}}');

INSERT INTO public.relaybus_sessions VALUES ('writer-9717692106322361591e0f086c6d5fda', 1, 540, 2, '2027-01-10 01:08:08.468456+00', '2027-01-10 01:08:03.495423+00', '{4439,18940,26269,-1}', false, '{532,535,538}', -3376017778671503847, 2132666877, 1799542223831240, 5000);

INSERT INTO public.relaybus_subscriptions VALUES ('entry.booked.v1', 4439, true, '2027-01-10 01:08:03.464026+00', '{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO public.relaybus_subscriptions VALUES ('entry.booked.v1', 26269, true, '2027-01-10 01:08:03.464026+00', '{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO public.relaybus_subscriptions VALUES ('row.imported.v1', 18940, true, '2027-01-10 01:08:03.464026+00', '{"origin":null,"hasKey":false,"mark":null,"left":null}');

SELECT pg_catalog.setval('public.features_actions_number_seq', 10, true);

SELECT pg_catalog.setval('public.features_numbers', 59, true);

SELECT pg_catalog.setval('public.features_subscriptions_version', 37960, true);

SELECT pg_catalog.setval('public.relaybus_actions_number_seq', 3, true);

SELECT pg_catalog.setval('public.relaybus_numbers', 563, true);

SELECT pg_catalog.setval('public.relaybus_subscriptions_version', 1603, true);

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

CREATE INDEX features_actions_unfinished ON public.features_actions USING btree (number) WHERE (NOT finished);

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

CREATE INDEX features_deliveries_unannounced ON public.features_deliveries USING btree (updated_at, id) WHERE ((dead > false) AND (announced IS DISTINCT FROM updated_at));

CREATE INDEX features_events_age ON public.features_events USING btree (created_at);

CREATE INDEX features_sessions_expiry ON public.features_sessions USING btree (lease_expires_at);

CREATE INDEX features_timers_due ON public.features_timers USING btree (due_at, name) WHERE (name <> ''::text);

CREATE INDEX relaybus_actions_unfinished ON public.relaybus_actions USING btree (number) WHERE (NOT finished);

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

CREATE INDEX relaybus_deliveries_unannounced ON public.relaybus_deliveries USING btree (updated_at, id) WHERE ((dead > false) AND (announced IS DISTINCT FROM updated_at));

CREATE INDEX relaybus_events_age ON public.relaybus_events USING btree (created_at);

CREATE INDEX relaybus_sessions_expiry ON public.relaybus_sessions USING btree (lease_expires_at);

