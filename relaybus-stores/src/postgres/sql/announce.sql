-- Statements that list and mark the dead letters whose deaths are not announced: see `append/announced.rs`.

-- name: page_unannounced
-- binds: at id limit
WITH found AS (
  SELECT d.* FROM {deliveries} d
  WHERE d.dead > false AND d.announced IS DISTINCT FROM d.updated_at AND (d.updated_at, d.id) > (:at::timestamptz, :id::bigint)
  ORDER BY d.updated_at, d.id LIMIT :limit
), {>delivery_columns}

-- name: mark_announced
-- The cast keeps the planner from reading a whole index of dead letters that it believes to be empty.
-- binds: ids claims required
UPDATE {deliveries} t SET announced = t.updated_at
WHERE t.id = ANY(:ids::bigint[]) AND t.claims = (:claims::int[])[array_position(:ids, t.id)] AND t.dead::int = 1
  AND t.announced IS DISTINCT FROM t.updated_at AND {>in_transaction}
RETURNING t.id

-- name: lock_dead
-- Waits for the announcements of these dead letters. A mark moves its row, so a statement that finds the row by its ctid
-- would skip it, unless it begins after this one.
SELECT 1 FROM unnest(:ids::bigint[]) AS w(id) CROSS JOIN LATERAL (
  SELECT 1 FROM {deliveries} x WHERE x.dead AND x.id BETWEEN w.id AND w.id ORDER BY x.id LIMIT 1 FOR UPDATE) d
