-- Parked keys. A parked dead letter is a row in which both `dead` and `parked` are true. That row alone blocks the key:
-- claims skip all deliveries of the key with a higher sequence number. Release 0.2.0 does not clear `parked` when it
-- requeues a delivery, so a pending row can have a stale value. Every statement that dead-letters a delivery therefore
-- sets or clears `parked`.

-- name: is_parked
-- Whether the row `p` is a dead letter that parks its key. The cast keeps the planner from using the indexes that cover
-- all dead letters, so that it uses the smaller index of parked ones.
p.parked AND p.dead::int = 1

-- name: parks
-- Sets `parked` in an UPDATE that may dead-letter the row `t`: to true if the row has a key and its handler parks keys,
-- and otherwise to null.
{#parks}, parked = CASE WHEN {#settles}s.dead AND s.may_park AND {/settles}t.key IS NOT NULL AND t.handler = ANY(:parking::smallint[]) THEN true END{/parks}{^parks}{>unparks}{/parks}

-- name: unparks
, parked = NULL

-- name: first_parked
-- Selects the first dead letter that parks its key. This runs with sorts disabled, so the planner uses the index of
-- parked dead letters, the only one with this order. Unlike `is_parked`, this condition does not cast `p.dead`, so that
-- the planner can fall back to an index of all dead letters while the index of parked ones is being built. With the
-- cast, each claim would scan the table during the build.
p.parked AND p.dead ORDER BY p.handler, p.key, p.sequence LIMIT 1

-- name: parked_at
-- The sequence number of the first dead letter that parks the handler and ordering key in the including statement's row
-- `u`, or null if that key is not parked.
(SELECT p.sequence FROM {deliveries} p WHERE p.handler = u.handler AND p.key = u.key AND {>first_parked})

-- name: parked_of_the_key
FROM {deliveries} p WHERE (p.handler, p.key) = ({>the_key}) AND {>is_parked}

-- name: parked_columns
d.dead AND d.parked IS TRUE AS is_parked

-- name: page_parked
-- binds: handler key sequence limit
WITH found AS (
  SELECT p.* FROM {deliveries} p
  WHERE p.handler = {>handler_number} AND (p.key, p.sequence) > (:key::bigint, :sequence::bigint) AND {>is_parked}
  ORDER BY p.key, p.sequence LIMIT :limit
), {>delivery_columns}
