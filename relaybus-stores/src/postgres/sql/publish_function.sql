CREATE OR REPLACE FUNCTION {hash}(text) RETURNS bigint LANGUAGE plpgsql IMMUTABLE STRICT AS $$
DECLARE bytes bytea := convert_to($1, 'UTF8'); high bigint := 3421674724; low bigint := 2216829733;
BEGIN
  -- 64-bit FNV-1a, in two halves because bigint does not wrap around.
  FOR i IN 0 .. length(bytes) - 1 LOOP
    low := low # get_byte(bytes, i);
    high := (high * 435 + (low << 8) + ((low * 435) >> 32)) & 4294967295;
    low := (low * 435) & 4294967295;
  END LOOP;
  RETURN (high << 32) | low;
END $$;
CREATE OR REPLACE FUNCTION {encode_id}(text) RETURNS bytea LANGUAGE plpgsql IMMUTABLE STRICT AS $$
BEGIN
  IF length($1) = 36 AND $1 LIKE '________-____-____-____-____________'
    AND length(replace($1, '-', '')) = 32 AND ltrim($1, '0123456789abcdef-') = '' THEN
    RETURN uuid_send($1::uuid);
  END IF;
  RETURN decode(CASE octet_length($1) WHEN 15 THEN '0000' ELSE '00' END, 'hex') || convert_to($1, 'UTF8');
END $$;
CREATE OR REPLACE FUNCTION {publish}(type text, payload json, key text DEFAULT NULL, id text DEFAULT NULL,
  source text DEFAULT 'sql', headers json DEFAULT NULL, wake boolean DEFAULT true) RETURNS text LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE
  fault text; alias text; original text; stored_id bytea; known record; takers smallint[];
  bytes bigint := octet_length(payload::text) + coalesce(octet_length(headers::text), 0);
  hash bigint; lane bigint; key_slot int; takes_row boolean := true; number bigint;
BEGIN
  IF type IS NULL OR length(type) > 255 OR type COLLATE "C" !~ '^[A-Za-z0-9._:/-]+$' THEN
    fault := 'the type must have 1 to 255 letters, digits or characters from . _ : / -';
  ELSIF payload IS NULL THEN fault := 'the payload is NULL: pass a JSON value';
  ELSIF bytes > {max_event_bytes} THEN fault := 'the event is larger than {max_event_bytes} bytes: store large data elsewhere';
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
    alias := CASE WHEN octet_length(id) > 1007 THEN lpad(to_hex({hash}(id)), 16, '0') ELSE id END
      || '@' || lpad(to_hex({hash}(source)), 16, '0');
  END IF;

  -- Before the subscriptions are read, so that a worker that subscribes now waits for this transaction.
  LOCK {events} IN ROW EXCLUSIVE MODE;
  IF key IS NOT NULL THEN
    -- The same key locks as the Rust publishers take.
    hash := {hash}(key);
    key_slot := (hash # (hash >> 32)) & 2147483647;
    IF set_config('relaybus.keys', (coalesce(nullif(current_setting('relaybus.keys', true), ''), '0')::int + 1)::text, true)::int <= {most_key_locks} THEN
      PERFORM pg_advisory_xact_lock({lock_class}, key_slot);
      takes_row := NOT CASE WHEN pg_try_advisory_lock({lock_class}, -1) THEN pg_advisory_unlock({lock_class}, -1) ELSE false END;
    ELSE
      PERFORM pg_advisory_xact_lock_shared({lock_class}, -1);
      IF EXISTS (SELECT 1 FROM {busy_keys} b WHERE b.slot = key_slot AND b.owner = pg_current_xact_id()) THEN takes_row := false;
      ELSIF pg_try_advisory_lock({lock_class}, key_slot) THEN PERFORM pg_advisory_unlock({lock_class}, key_slot);
      ELSE PERFORM pg_advisory_xact_lock({lock_class}, key_slot);
      END IF;
    END IF;
    IF takes_row THEN
      INSERT INTO {busy_keys} VALUES (key_slot, pg_current_xact_id()) ON CONFLICT (slot) DO UPDATE SET owner = EXCLUDED.owner;
    END IF;
    number := nextval({numbers_literal});
  END IF;
  IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
    -- Fails with SQLSTATE 40001 if the subscriptions have changed since this transaction's snapshot.
    INSERT INTO {meta} VALUES ('subscriptions', 0) ON CONFLICT DO NOTHING;
  END IF;

  -- An event whose id belongs to another source is stored under its alias.
  IF alias IS NOT NULL THEN
    stored_id := {encode_id}(alias);
    IF EXISTS (SELECT 1 FROM {events} e WHERE e.id = stored_id) THEN original := id; id := alias; END IF;
  END IF;
  LOOP
    stored_id := {encode_id}(id);
    INSERT INTO {events} AS e (id, created_at, sequence, handlers, type, source, key, correlation_id, headers, payload)
    VALUES (stored_id, statement_timestamp(), number, ARRAY(SELECT s.handler FROM {subscriptions} s WHERE s.type = type COLLATE "C"),
      type, source, key, {encode_id}(original),
      CASE WHEN original IS NULL THEN headers
        ELSE (coalesce(headers::jsonb, jsonb_build_object()) || jsonb_build_object('{original_id}', original))::json END, payload)
    ON CONFLICT DO NOTHING RETURNING e.handlers INTO takers;
    EXIT WHEN FOUND;
    SELECT e.type, e.source INTO known FROM {events} e WHERE e.id = stored_id;
    CONTINUE WHEN NOT FOUND;
    IF known.source <> source AND original IS NULL AND alias IS NOT NULL THEN original := id; id := alias;
    ELSIF known.type = type THEN RETURN id;
    ELSE RAISE unique_violation USING MESSAGE = format(
      'RELAYBUS_EVENT_ID_CONFLICT: the id %L belongs to an event of type %L: give each event its own id', id, known.type);
    END IF;
  END LOOP;

  lane := coalesce(hash, {hash}(id));
  lane := lane # (lane >> 32);
  lane := lane # (lane >> 16);
  lane := (lane # (lane >> 8)) & 255;
  -- The first statement is planned only on tables that have scheduling.
  IF headers IS NOT NULL AND to_regclass('{rate_limits}') IS NOT NULL THEN
    INSERT INTO {deliveries} (id, available_at, sequence, key, lane, handler, event_id, size, queue, tenant)
    SELECT nextval({numbers_literal}), statement_timestamp(), number, hash, lane, h, stored_id, nullif(greatest(bytes, 4096), 4096),
      {queue_of_headers}, {tenant_of_headers}
    FROM unnest(takers) h;
  ELSE
    INSERT INTO {deliveries} (id, available_at, sequence, key, lane, handler, event_id, size)
    SELECT nextval({numbers_literal}), statement_timestamp(), number, hash, lane, h, stored_id, nullif(greatest(bytes, 4096), 4096)
    FROM unnest(takers) h;
  END IF;
  IF FOUND AND wake THEN PERFORM pg_notify({channel_literal}, ''); END IF;
  RETURN id;
END $$
