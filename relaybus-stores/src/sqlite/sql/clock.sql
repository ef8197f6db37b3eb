-- Statements that repair due times after the wall clock has jumped back (see `lease/clock.rs`). A delivery is "late" if
-- its due time is after `now` and one of the following holds:
-- - It was already due at `was_due`, the time of the previous sweep.
-- - Its event was stored without a delay.
-- - `retries` is set, and the delivery has been claimed before.
-- - It was never claimed, and was stored and due before the jump. `jump_seq` is the newest event's sequence number at
--   the jump, and `jump_time` is the clock's last reading before it. This rule finds followers that an earlier repair
--   had to skip because their head was claimed.

-- name: late
-- Looks for deliveries whose due time is in the future only because the wall clock jumped back, without taking the
-- write lock. Such a delivery meets one of these conditions:
-- 1. It was due at the previous sweep, whose time is `was_due`.
-- 2. It is a retry, and the caller has set `retries`.
-- 3. It was stored (`seq <= jump_seq`) and due (`due_at <= jump_time`) before the jump, and was never claimed.
-- 4. It was published without a delay.
--
-- The first column says whether any such delivery can be made due now, which excludes claimed deliveries and their
-- followers. The second says whether any follower meets condition 3 or 4. A follower cannot be changed while its head
-- is claimed, so the session then checks again later.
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
