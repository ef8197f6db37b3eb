-- Statements that list and mark the dead letters whose deaths are not announced: see `append/announced.rs`.

-- name: page_unannounced
-- binds: died_at handler seq limit
SELECT {>delivery} FROM ({>from_dead} {dead} d INDEXED BY {dead_unannounced}
  WHERE announced IS NULL AND (died_at, seq, handler) > (:died_at, :seq, :handler)
  ORDER BY died_at, seq, handler LIMIT :limit + 0) {>with_event}
ORDER BY l.died_at, l.seq, l.handler;

-- name: mark_announced
-- `rows` is a JSON list of `[seq, handler, claims]`.
UPDATE {dead} SET announced = 1 WHERE +announced IS NULL AND (seq, handler) IN (SELECT d.seq, d.handler FROM {>unchanged_dead});
