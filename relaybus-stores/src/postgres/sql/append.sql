-- Storing events with their deliveries, in one statement. Through the application's clients too: so each parameter has the type of its
-- value (`PgValue`), and JSON may come as text.
--
-- Texts with the part `fresh` are for new ids: nothing can be there already. The others leave alone what is there.
-- `now` is the time of storing, null where the server's clock tells it; then `due` says how long after the epoch.
-- A delivery without a key that may be due at another time than that gets `updated_at`, by which `operate/locate.rs` finds it.
-- `key_locks` tells how many keys the transaction has: 0 few, 1 the server counts them, 2 many. `append/key_locks.rs` has the whole
-- protocol of keys. Its steps are MATERIALIZED: the planner must neither leave out a lock whose row nobody reads nor run it later.
-- Every statement stores all or nothing of what `may_store` guards. `version` is that of the publisher's subscriptions, or null.

-- name: append_one
-- An event that is in no key's order.
-- binds: id now occurred handlers type source correlation causation headers payload due lane key wake required version alias
WITH e AS (
  INSERT INTO {events} (id, created_at, occurred_at, handlers, type, source, correlation_id, causation_id, headers, payload, key{#revised}, due_at{/revised})
  SELECT :id, coalesce(:now::timestamptz, statement_timestamp()), :occurred::timestamptz, :handlers, :type, :source, :correlation, :causation,
    :headers::json, :payload::json, :key{#revised}, {>delayed_until}{/revised} WHERE {>may_store_one}{^fresh}
  ON CONFLICT (id) DO NOTHING{/fresh} RETURNING 1
)
INSERT INTO {deliveries} (id, available_at, lane, handler, event_id, size, updated_at{>queue_columns})
SELECT nextval({numbers_literal}), {>available_at}, :lane, h, :id, {>size},
  CASE WHEN :due::timestamptz <> coalesce(:now::timestamptz, 'epoch') THEN statement_timestamp() END{>queue_of_one}
FROM (SELECT unnest(:handlers::smallint[]) AS h FROM e) e

-- name: append_one_keyed
-- An event in the order of its key. Stores nothing while the transaction or another one has many keys.
-- binds: id now occurred handlers type source correlation causation headers payload due lane key key_number lock_class slot key_locks
-- binds: wake required version alias
WITH locks AS MATERIALIZED (
  SELECT pg_advisory_xact_lock(:lock_class::int, :slot::int) AS slot
  WHERE CASE :key_locks::int WHEN 1 THEN set_config('relaybus.keys', ({>keys_so_far} + 1)::text, true)::int <= {most_key_locks} ELSE true END
), s AS MATERIALIZED (
  SELECT nextval({numbers_literal}) AS number FROM locks WHERE {>nobody_has_many} AND {>may_store_one}
), e AS (
  INSERT INTO {events} (id, created_at, occurred_at, sequence, handlers, type, source, key, correlation_id, causation_id, headers, payload{#revised}, due_at{/revised})
  SELECT :id, coalesce(:now::timestamptz, statement_timestamp()), :occurred::timestamptz, s.number, :handlers, :type, :source, :key, :correlation, :causation,
    :headers::json, :payload::json{#revised}, {>delayed_until}{/revised} FROM s{^fresh}
  ON CONFLICT (id) DO NOTHING RETURNING id{/fresh}
)
INSERT INTO {deliveries} (id, available_at, sequence, key, lane, handler, event_id, size)
SELECT nextval({numbers_literal}), {>available_at}, s.number, :key_number, :lane, h, {#fresh}:id{/fresh}{^fresh}e.id{/fresh}, {>size}
FROM s, {^fresh}e, {/fresh}unnest(:handlers::smallint[]) AS h

-- name: is_current
-- Whether the publisher's subscriptions are current. Tables without the sequence have none.
(:version::bigint IS NULL OR {#revised}pg_sequence_last_value({subscriptions_version_literal}) = :version::bigint{/revised}{^revised}to_regclass('{subscriptions_version}') IS NULL{/revised})

-- name: in_transaction
-- True, or an error if the statement lacks the transaction that `append/atomicity.rs` requires. A statement outside a transaction
-- begins its own with the message that creates its portal, so both get that message's timestamp.
CASE WHEN :required::smallint = 0 OR current_setting('relaybus.transaction', true) = 'open' THEN true
  WHEN :required::smallint = 1 AND NOT EXISTS (SELECT 1 FROM pg_cursors WHERE name = '' AND creation_time = transaction_timestamp()) THEN true
  ELSE current_setting('relaybus.transaction_has_ended') IS NULL END

-- name: notifies_again
-- True. A transaction that `notify` has let through also announces its later events, without another round trip.
CASE WHEN :wake::text IS NOT NULL AND current_setting('relaybus.notifies', true) = 'on'
  THEN pg_notify({channel_literal}, :wake::text)::text IS NOT NULL ELSE true END

-- name: may_store_one
{>in_transaction} AND {>notifies_again} AND {>is_current}{^fresh} AND NOT EXISTS (SELECT 1 FROM {events} WHERE id = :alias::bytea){/fresh}

-- name: may_store
-- One lookup for each alias: a join could be planned as a scan while the table is small.
{>in_transaction} AND {>notifies_again} AND {>is_current}{^fresh} AND NOT EXISTS (SELECT 1 FROM unnest(:aliases::bytea[]) a WHERE (SELECT true FROM {events} x WHERE x.id = a)){/fresh}

-- name: delayed_until
CASE WHEN :due::timestamptz <> coalesce(:now::timestamptz, 'epoch') THEN {>available_at} END

-- name: append_batch
-- Many events: an array for each column. One that would hold the same in every row is empty, and `type`, `source`, `same_handlers`,
-- `due` or null stands for it. `handlers` are those of all deliveries; `firsts` and `lasts` tell which of them an event has.
-- `event_ids`, `lanes`, `due_times`, `sizes`, `key_numbers` and `places` (of their events in the batch) are columns of the deliveries.
-- A text without `fresh` answers with the places of the events that it stored.
-- binds: now ids stored occurred types sources correlations causations headers payloads firsts lasts handlers type source same_handlers event_dues
-- binds: event_ids lanes due_times due sizes keys unordered key_numbers places lock_class slots key_locks wake required version aliases
WITH {^keyed}s AS MATERIALIZED (SELECT 1 WHERE {>may_store}), {/keyed}{#keyed}{^many}{>lock_few_keys}{/many}{#many}{>lock_many_keys}{/many}, s AS MATERIALIZED (
  SELECT array_agg(number) AS numbers FROM (
    -- 0 for none: in an array with a null, each look for an element passes all before it.
    SELECT CASE WHEN k.key IS NOT NULL AND k.unordered IS DISTINCT FROM 1 THEN nextval({numbers_literal}) ELSE 0 END AS number
    FROM (SELECT unnest(:keys::text[]) AS key, unnest(:unordered::smallint[]) AS unordered) k, open) n HAVING count(*) > 0
), {/keyed}e AS (
  INSERT INTO {events} (id, created_at, occurred_at, handlers, type, source, correlation_id, causation_id, headers, payload{#keyed}, sequence, key{/keyed}{#revised}, due_at{/revised})
  SELECT id, coalesce(created, :now::timestamptz, statement_timestamp()), occurred,
    CASE WHEN first IS NULL THEN :same_handlers::smallint[] ELSE (:handlers::smallint[])[first:last] END,
    coalesce(type, :type::text), coalesce(source, :source::text), correlation, causation, headers, payload{#keyed}, nullif(sequence, 0), key{/keyed}{#revised},
    CASE WHEN coalesce(due, :due::timestamptz) <> coalesce(created, :now::timestamptz, 'epoch') THEN {>available_at_by_column} END{/revised}
  FROM (
    SELECT unnest(:ids::bytea[]) AS id, unnest(:stored::timestamptz[]) AS created, unnest(:occurred::timestamptz[]) AS occurred,
      unnest(:types::text[]) AS type, unnest(:sources::text[]) AS source, unnest(:event_dues::timestamptz[]) AS due,
      unnest(:correlations::bytea[]) AS correlation, unnest(:causations::bytea[]) AS causation,
      unnest(:headers::json[]) AS headers, unnest(:payloads::json[]) AS payload, unnest(:firsts::int[]) AS first, unnest(:lasts::int[]) AS last{#keyed},
      unnest(s.numbers) AS sequence, unnest(:keys::text[]) AS key{/keyed} FROM s
  ) t{^fresh}
  -- Two batches with the same ids wait for each other in one order.
  ORDER BY id ON CONFLICT (id) DO NOTHING RETURNING id{/fresh}
){^fresh}, d AS ({/fresh}
INSERT INTO {deliveries} (id, available_at, lane, handler, event_id, size{#keyed}, sequence, key{/keyed}, updated_at{>queue_columns})
SELECT nextval({numbers_literal}), {>available_at_by_column}, lane, handler, id, nullif(size, 0){#keyed}, nullif(sequence, 0), key{/keyed},
  CASE WHEN {#keyed}key IS NULL AND {/keyed}(coalesce(due, :due::timestamptz) <> coalesce(:now::timestamptz, 'epoch')
    OR cardinality(:stored::timestamptz[]) > 0) THEN statement_timestamp() END{#queues},
  coalesce({>queues_of_batch} ->> 0, '1'), {>queues_of_batch} ->> 1{/queues}
FROM ({^fresh}
  SELECT n.* FROM ({/fresh}
  SELECT unnest(:event_ids::bytea[]) AS id, unnest(:lanes::smallint[]) AS lane, unnest(:due_times::timestamptz[]) AS due,
    unnest(:handlers::smallint[]) AS handler, unnest(:sizes::int[]) AS size{#keyed},
    unnest(:key_numbers::bigint[]) AS key, s.numbers[unnest(:places::int[])] AS sequence{/keyed}{^fresh},
    generate_subscripts(:event_ids::bytea[], 1) AS ord{/fresh}
  FROM s{^fresh}
  ) n JOIN e ON e.id = n.id ORDER BY n.ord{/fresh}
) x{^fresh}
)
SELECT t.ord FROM unnest(:ids::bytea[]) WITH ORDINALITY AS t(id, ord) JOIN e ON e.id = t.id{/fresh}

-- name: lock_few_keys
-- A lock for each key. `open` has a row when the batch may be stored: neither this transaction nor another one has many keys.
few AS MATERIALIZED (
  SELECT CASE :key_locks::int WHEN 1 THEN set_config('relaybus.keys', ({>keys_so_far} + cardinality(:slots::int[]))::text, true)::int <= {most_key_locks}
    ELSE true END AS few
), locks AS MATERIALIZED (
  SELECT count(*) AS held FROM (SELECT pg_advisory_xact_lock(:lock_class::int, slot) FROM few, (SELECT unnest(:slots::int[]) AS slot) s WHERE few) y
), open AS MATERIALIZED (
  SELECT 1 FROM few, locks WHERE few AND CASE WHEN cardinality(:slots::int[]) = 0 THEN true ELSE {>nobody_has_many} END AND {>may_store}
)

-- name: lock_many_keys
-- A row for each key. A transaction that has few takes their locks as well.
many AS MATERIALIZED (
  SELECT :key_locks::int = 2 OR :key_locks::int = 1 AND {>keys_so_far} > {most_key_locks} AS many
), mark AS MATERIALIZED (
  SELECT count(*) AS marks
  FROM (SELECT pg_advisory_xact_lock_shared(:lock_class::int, -1), set_config('relaybus.keys', '1000000000', true) FROM many WHERE many) y
), passed AS MATERIALIZED (
  SELECT slot, CASE
    WHEN many AND EXISTS (SELECT 1 FROM {busy_keys} h WHERE h.slot = s.slot AND h.owner = pg_current_xact_id()) THEN ''
    WHEN many AND pg_try_advisory_lock(:lock_class::int, slot) THEN pg_advisory_unlock(:lock_class::int, slot)::text
    ELSE pg_advisory_xact_lock(:lock_class::int, slot)::text END AS waited
  FROM many, mark, (SELECT unnest(:slots::int[]) AS slot) s
), held AS (
  -- The order lets all locks be passed before the first row is taken: who holds a lock may wait for that row.
  INSERT INTO {busy_keys} (slot, owner) SELECT slot, pg_current_xact_id() FROM passed WHERE waited IS NOT NULL ORDER BY slot
  ON CONFLICT (slot) DO UPDATE SET owner = EXCLUDED.owner RETURNING 1
), open AS MATERIALIZED (
  SELECT count(*) AS keys FROM held HAVING {>may_store}
)

-- name: keys_so_far
-- How many keys the transaction has published with, as a setting of its own that ends with it.
coalesce(nullif(current_setting('relaybus.keys', true), ''), '0')::int

-- name: nobody_has_many
-- Whether no transaction has many keys: their mark is free. Nothing can come between the two calls, and what meets another look for
-- the mark takes it for one.
CASE WHEN pg_try_advisory_lock(:lock_class::int, -1) THEN pg_advisory_unlock(:lock_class::int, -1)
  WHEN pg_try_advisory_lock(:lock_class::int, -1) THEN pg_advisory_unlock(:lock_class::int, -1) ELSE false END

-- name: available_at
-- When a delivery becomes due. Where nobody says what time it is, the server's clock does: so no clock of a publisher matters.
CASE WHEN :now::timestamptz IS NOT NULL THEN :due::timestamptz WHEN :due::timestamptz = 'epoch'::timestamptz THEN statement_timestamp()
  ELSE (statement_timestamp() AT TIME ZONE 'UTC' + (:due::timestamptz - 'epoch'::timestamptz)) AT TIME ZONE 'UTC' END

-- name: available_at_by_column
-- The same where `due` is a column as well, which is null where all are due together.
CASE WHEN :now::timestamptz IS NOT NULL THEN coalesce(due, :due::timestamptz)
  WHEN coalesce(due, :due::timestamptz) = 'epoch'::timestamptz THEN statement_timestamp()
  ELSE (statement_timestamp() AT TIME ZONE 'UTC' + (coalesce(due, :due::timestamptz) - 'epoch'::timestamptz)) AT TIME ZONE 'UTC' END

-- name: size
-- What an event takes in memory, if that is much: then a claim counts it, and reads nothing that it may not have. The rows of others
-- stay as small as they are.
nullif(greatest(pg_column_size(:payload::json) + coalesce(pg_column_size(:headers::json), 0), 4096), 4096)

-- name: lock_events
-- Locks stored events in id order, as every statement does. The headers show whether an event is erased. `copies` adds the
-- columns that distinguish a duplicate from another event with the same id.
SELECT id, handlers, sequence, key, headers::text AS headers, {#copies}type, source, payload::text,
  CASE WHEN isfinite(coalesce(occurred_at, created_at)) THEN (extract(epoch FROM coalesce(occurred_at, created_at)) * 1000000)::bigint END
  {/copies}{^copies}{^revised}NULL::timestamptz AS {/revised}due_at {/copies}FROM {events} WHERE id = ANY(:ids::bytea[]) ORDER BY id FOR UPDATE

-- name: add_handlers
-- Deliveries for handlers that events never had. An event to which somebody else has added one of them meanwhile gets none.
-- `updated_at` puts those with a key into the index of returned deliveries: see `claim/key_marks`.
-- binds: ids handlers sequences key_numbers lanes due_times due now
WITH n AS MATERIALIZED (
  SELECT * FROM unnest(:ids::bytea[], :handlers::smallint[], :sequences::bigint[], :key_numbers::bigint[], :lanes::smallint[], :due_times::timestamptz[])
    WITH ORDINALITY AS t(id, handler, sequence, number, lane, due, ord)
), u AS (
  UPDATE {events} e SET handlers = e.handlers || x.added FROM (SELECT id, array_agg(handler ORDER BY ord) AS added FROM n GROUP BY id) x
  WHERE e.id = x.id AND NOT e.handlers && x.added
  RETURNING e.id, nullif(greatest(octet_length(e.payload::text) + coalesce(octet_length(e.headers::text), 0), 4096), 4096) AS size{#queues},
    {queue_of_headers} AS queue, {tenant_of_headers} AS tenant{/queues}
), i AS (
  INSERT INTO {deliveries} (id, available_at, sequence, key, lane, handler, event_id, size, updated_at{>queue_columns})
  SELECT nextval({numbers_literal}), {>available_at_by_column}, sequence, number, lane, handler, id, size,
    statement_timestamp(){>queue_columns}
  FROM (SELECT n.*, u.size{#queues}, u.queue, u.tenant{/queues} FROM n JOIN u ON u.id = n.id ORDER BY n.ord) x
)
SELECT id FROM u

-- name: require_transaction
-- Fails outside a transaction. An insert takes the same lock anyway.
LOCK TABLE {events} IN ROW EXCLUSIVE MODE

-- name: begin_batch
SAVEPOINT relaybus_append

-- name: undo_batch
ROLLBACK TO SAVEPOINT relaybus_append

-- name: end_batch
RELEASE SAVEPOINT relaybus_append

-- name: notify
-- A transaction with a notification holds a server-wide lock while its commit is flushed. So a transaction notifies only if it
-- gets one of three advisory locks, and returns 0 otherwise. The locks change every second, so that long transactions do not keep
-- them from short ones. Their numbers are below those of the keys and of the mark for many keys.
SELECT count(*) FROM (
  SELECT pg_notify({channel_literal}, :wake::text), set_config('relaybus.notifies', 'on', true)
  FROM (SELECT -2 - 3 * (extract(epoch FROM statement_timestamp())::bigint % 86400)::int AS first) l
  WHERE CASE WHEN current_setting('relaybus.notifies', true) = 'on' THEN true
    WHEN pg_try_advisory_xact_lock({lock_class}, l.first) THEN true
    WHEN pg_try_advisory_xact_lock({lock_class}, l.first - 1) THEN true
    ELSE pg_try_advisory_xact_lock({lock_class}, l.first - 2) END) n
