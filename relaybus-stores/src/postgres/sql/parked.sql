-- Parked keys. A parked dead letter is a row with both `dead` and `parked`. Its key and its sequence number stop every claim
-- of later deliveries; nothing else is written. Every statement that dead-letters a delivery sets or clears `parked`, because
-- release 0.2.0 does not clear it in a requeue.

-- name: is_parked
-- The cast keeps the planner away from the indexes of all dead letters.
p.parked AND p.dead::int = 1

-- name: parks
-- The assignment of a statement that may dead-letter the row `t`, for sessions with and without parking handlers.
{#parks}, parked = CASE WHEN {#settles}s.dead AND {/settles}t.key IS NOT NULL AND t.handler = ANY(:parking::smallint[]) THEN true END{/parks}{^parks}{>unparks}{/parks}

-- name: unparks
{#revised}, parked = NULL{/revised}

-- name: first_parked
-- For a session, which avoids sorts: only the index of parked dead letters has this order. While that index is still being
-- built, the planner reads an index of all dead letters. With the cast of `is_parked`, each claim would scan the table.
p.parked AND p.dead ORDER BY p.handler, p.key, p.sequence LIMIT 1

-- name: parked_at
-- The sequence number of the first parked dead letter of the handler and key of `u`.
(SELECT p.sequence FROM {deliveries} p WHERE p.handler = u.handler AND p.key = u.key AND {>first_parked})

-- name: parked_of_the_key
FROM {deliveries} p WHERE p.handler = {>handler_number} AND p.key = :key::bigint AND {>is_parked}

-- name: shown_parked
{#revised}d.dead AND d.parked IS TRUE{/revised}{^revised}false{/revised} AS is_parked

-- name: page_parked
-- binds: handler key sequence limit
WITH found AS (
  SELECT p.* FROM {deliveries} p
  WHERE p.handler = {>handler_number} AND (p.key, p.sequence) > (:key::bigint, :sequence::bigint) AND {#revised}{>is_parked}{/revised}{^revised}false{/revised}
  ORDER BY p.key, p.sequence LIMIT :limit
), {>shown}
