DO $$
DECLARE after_handler smallint := -32768; after_time timestamptz := '-infinity'; after_id bigint := 0; scanned bigint;
BEGIN
  IF EXISTS (SELECT FROM pg_index WHERE indexrelid = to_regclass('{schema}.{moved}') AND indisvalid) THEN RETURN; END IF;
  LOOP
    SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; SET LOCAL enable_sort = off; SET LOCAL jit = off;
    WITH batch AS MATERIALIZED (
      SELECT d.ctid AS tid, d.handler, d.available_at, d.id FROM {deliveries} d
      WHERE NOT d.dead AND d.key IS NULL AND (d.handler, d.available_at, d.id) > (after_handler, after_time, after_id)
      ORDER BY d.handler, d.available_at, d.id LIMIT 2000
    ), locked AS MATERIALIZED (
      SELECT d.ctid AS tid FROM {deliveries} d
      WHERE d.ctid = ANY(ARRAY(SELECT tid FROM batch)) AND d.updated_at IS NULL
        AND d.available_at <> (SELECT e.created_at FROM {events} e WHERE e.id = d.event_id)
      FOR UPDATE SKIP LOCKED
    ), changed AS (
      UPDATE {deliveries} d SET updated_at = (SELECT e.created_at FROM {events} e WHERE e.id = d.event_id)
      WHERE d.ctid = ANY(ARRAY(SELECT tid FROM locked))
    )
    SELECT handler, available_at, id, count(*) OVER () INTO after_handler, after_time, after_id, scanned
    FROM batch ORDER BY handler DESC, available_at DESC, id DESC LIMIT 1;
    EXIT WHEN coalesce(scanned, 0) < 2000;
    COMMIT;
  END LOOP;
END $$
