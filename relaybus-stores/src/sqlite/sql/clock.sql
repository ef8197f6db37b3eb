-- What waits for a clock that was set back: everything that is due later than `now` though it was due before (`was_due`), or
-- though its event was stored without a delay; with `retries`, whatever was claimed before. Followers that were due when the
-- clock went back, at `jump_time`, are recognized later by their numbers, which end at `jump_seq`.

-- name: late
-- Whether any such delivery can be brought forward now, and whether one waits behind a delivery that is still running.
-- Scans what is due later, without a lock.
SELECT EXISTS (SELECT 1 FROM {ready} r WHERE r.due_at > :now AND r.session IS NULL
    AND (r.due_at <= :was_due OR (:retries AND r.claims > 0) OR (r.claims = 0 AND r.seq <= :jump_seq AND r.due_at <= :jump_time)
      OR r.due_at <= (SELECT e.created_at FROM {events} e WHERE e.seq = r.seq)))
  OR EXISTS (SELECT 1 FROM {waiting} w WHERE w.due_at > :now
    AND (w.due_at <= :was_due OR (:retries AND w.claims > 0) OR (w.claims = 0 AND w.seq <= :jump_seq AND w.due_at <= :jump_time)
      OR w.due_at <= (SELECT e.created_at FROM {events} e WHERE e.seq = w.seq))
    AND NOT EXISTS (SELECT 1 FROM {ready} h WHERE h.handler = w.handler AND h.key = w.key AND h.session IS NOT NULL)),
  EXISTS (SELECT 1 FROM {waiting} w WHERE w.due_at > :now AND ((w.claims = 0 AND w.seq <= :jump_seq AND w.due_at <= :jump_time)
    OR w.due_at <= (SELECT e.created_at FROM {events} e WHERE e.seq = w.seq)));

-- name: bring_forward
BEGIN IMMEDIATE;
UPDATE {ready} SET due_at = :now, moved = 1 WHERE due_at > :now AND session IS NULL
  AND (due_at <= :was_due OR (:retries AND claims > 0) OR (claims = 0 AND seq <= :jump_seq AND due_at <= :jump_time)
    OR due_at <= (SELECT e.created_at FROM {events} e WHERE e.seq = {ready}.seq));
UPDATE {waiting} SET due_at = :now WHERE due_at > :now
  AND (due_at <= :was_due OR (:retries AND claims > 0) OR (claims = 0 AND seq <= :jump_seq AND due_at <= :jump_time)
    OR due_at <= (SELECT e.created_at FROM {events} e WHERE e.seq = {waiting}.seq))
  AND NOT EXISTS (SELECT 1 FROM {ready} h WHERE h.handler = {waiting}.handler AND h.key = {waiting}.key AND h.session IS NOT NULL);
COMMIT;
