-- The schema of the SQLite store. It is created in one transaction, and existing objects are left unchanged, so any
-- number of processes can run it concurrently. SQLite stores the source of each `CREATE` statement, and the store
-- compares the file's views, triggers and indexes with these definitions. Any change to one, even a space, therefore
-- makes a new schema version. Comment lines are stripped before the SQL is sent.

-- name: schema

-- One row per event. `seq` follows commit order, because SQLite assigns the highest `seq` plus one under the write
-- lock. A purge never deletes the row with the highest `seq`, so no number is reused. `unordered` is set if the event's
-- deliveries have no key until they join it (see `join_keys`). `due_at` is set only for a delayed event. `removed` and
-- `handed_over` list the handlers whose deliveries went unhandled, one per line.
CREATE TABLE IF NOT EXISTS {events} (
  seq INTEGER PRIMARY KEY, id BLOB NOT NULL UNIQUE, created_at INTEGER NOT NULL, occurred_at INTEGER, type TEXT NOT NULL,
  source TEXT, key TEXT, correlation BLOB, causation BLOB, payload TEXT NOT NULL, headers TEXT NOT NULL,
  handlers TEXT NOT NULL, unordered INTEGER, due_at INTEGER, removed TEXT, handed_over TEXT) STRICT;

-- The deliveries that can be claimed, or are claimed (`session` is set): all deliveries without a key, and the head of
-- each handler and key. `failures` is the failure history, as a JSON list of strings.
--
-- Admin queries and the purge look up a delivery without a key by its event's due time. That lookup fails once the
-- delivery's due time differs, so the index `ready_moved` lists such rows. It recognizes them by `claims > 0`, as after
-- a retry, or by `moved = 1`, which marks a due time that may differ although the delivery was never claimed.
CREATE TABLE IF NOT EXISTS {ready} (
  handler TEXT NOT NULL, due_at INTEGER NOT NULL, seq INTEGER NOT NULL, claims INTEGER NOT NULL DEFAULT 0,
  attempts INTEGER NOT NULL DEFAULT 0, session INTEGER, key TEXT, last_error TEXT, failures TEXT, moved INTEGER,
  PRIMARY KEY (handler, due_at, seq)) STRICT, WITHOUT ROWID;
CREATE UNIQUE INDEX IF NOT EXISTS {ready_key} ON {ready} (handler, key) WHERE key IS NOT NULL;
-- Indexes for admin queries. An event's deliveries are normally looked up by its key or its due time. `ready_moved`,
-- which the purge uses too, finds the rest: deliveries without a key whose due time may have changed. `ready_failing`
-- finds the heads that have failed and so block their keys.
CREATE INDEX IF NOT EXISTS {ready_moved} ON {ready} (seq) WHERE (claims > 0 OR moved = 1) AND key IS NULL;
CREATE INDEX IF NOT EXISTS {ready_failing} ON {ready} (handler, due_at, seq) WHERE attempts > 0 AND key IS NOT NULL;

-- The followers: deliveries that wait behind the head of their key. A key with followers always has a head in `ready`.
CREATE TABLE IF NOT EXISTS {waiting} (
  handler TEXT NOT NULL, key TEXT NOT NULL, seq INTEGER NOT NULL, due_at INTEGER NOT NULL,
  claims INTEGER NOT NULL DEFAULT 0, attempts INTEGER NOT NULL DEFAULT 0, last_error TEXT, failures TEXT,
  PRIMARY KEY (handler, key, seq)) STRICT, WITHOUT ROWID;

-- The dead letters. The primary key matches the order in which deliveries are listed.
CREATE TABLE IF NOT EXISTS {dead} (
  seq INTEGER NOT NULL, handler TEXT NOT NULL, key TEXT, due_at INTEGER NOT NULL, claims INTEGER NOT NULL,
  attempts INTEGER NOT NULL, died_at INTEGER NOT NULL, last_error TEXT, failures TEXT, error_id INTEGER NOT NULL DEFAULT 0,
  announced INTEGER, PRIMARY KEY (seq, handler)) STRICT, WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS {dead_at} ON {dead} (died_at);
CREATE INDEX IF NOT EXISTS {dead_kind} ON {dead} (handler, error_id, died_at, seq);
CREATE INDEX IF NOT EXISTS {dead_unannounced} ON {dead} (died_at) WHERE announced IS NULL;

-- One row per dispatcher. `expires_at` is the lease expiry on the monotonic clock. It is negative once the session is
-- fenced: marked as ended, so that it can neither claim nor renew. A takeover fences the session before it releases the
-- session's deliveries, whereas a closing session releases them first.
CREATE TABLE IF NOT EXISTS {sessions} (
  id INTEGER PRIMARY KEY AUTOINCREMENT, owner TEXT NOT NULL, expires_at INTEGER NOT NULL, handlers TEXT) STRICT;

-- Paused handlers and keys. An empty `key` pauses the whole handler. `tenant` and `until` are unused, and reserved for
-- pauses of one tenant and for pauses that expire.
CREATE TABLE IF NOT EXISTS {pauses} (
  handler TEXT NOT NULL, tenant TEXT NOT NULL DEFAULT '', key TEXT NOT NULL, until INTEGER, since INTEGER NOT NULL,
  actor TEXT NOT NULL, reason TEXT NOT NULL, PRIMARY KEY (handler, tenant, key)) STRICT;

-- The audit log, with one row per admin action.
CREATE TABLE IF NOT EXISTS {actions} (
  number INTEGER PRIMARY KEY, plan TEXT NOT NULL UNIQUE, steps INTEGER NOT NULL DEFAULT 0, count INTEGER NOT NULL DEFAULT 0,
  finished INTEGER NOT NULL DEFAULT 0, body TEXT NOT NULL DEFAULT '') STRICT;
CREATE INDEX IF NOT EXISTS {actions_unfinished} ON {actions} (number) WHERE finished = 0;

-- The status reports and built-in metrics that workers store for the admin tools.
CREATE TABLE IF NOT EXISTS {reports} (
  kind INTEGER NOT NULL, at INTEGER NOT NULL, name TEXT NOT NULL, body TEXT NOT NULL, PRIMARY KEY (kind, at, name)) STRICT;

-- The time of an event's last completion, from which retention counts. To save a write, it is recorded only if the
-- completion came more than a minute (`purge::SLACK`) after the event was stored. For an event without a row, the purge
-- assumes that it completed at the end of that minute.
CREATE TABLE IF NOT EXISTS {event_completions} (seq INTEGER PRIMARY KEY, completed_at INTEGER NOT NULL) STRICT;

-- The history of completed deliveries. It is written only if the option `completion_history` is enabled.
CREATE TABLE IF NOT EXISTS {completed_deliveries} (
  seq INTEGER NOT NULL, handler TEXT NOT NULL, key TEXT, due_at INTEGER NOT NULL, claims INTEGER NOT NULL,
  attempts INTEGER NOT NULL, completed_at INTEGER NOT NULL, last_error TEXT,
  PRIMARY KEY (seq, handler)) STRICT, WITHOUT ROWID;

CREATE TABLE IF NOT EXISTS {meta} (name TEXT PRIMARY KEY, value TEXT NOT NULL) STRICT, WITHOUT ROWID;

-- An insert into this view stores an event with a new id, together with its deliveries. The trigger makes that a single
-- atomic statement, so a caller that is cancelled between two statements cannot leave an event without deliveries.
CREATE VIEW IF NOT EXISTS {new_events} AS
  SELECT id, created_at, occurred_at, type, source, key, correlation, causation, payload, headers, handlers,
    0 AS due_at, unordered FROM {events} WHERE 0;
CREATE TRIGGER IF NOT EXISTS {append} INSTEAD OF INSERT ON {new_events} BEGIN
  INSERT INTO {events} (id, created_at, occurred_at, type, source, key, correlation, causation, payload, headers, handlers,
      unordered, due_at)
    VALUES (NEW.id, NEW.created_at, NEW.occurred_at, NEW.type, NEW.source, NEW.key, NEW.correlation, NEW.causation,
      NEW.payload, NEW.headers, NEW.handlers, NEW.unordered, nullif(NEW.due_at, NEW.created_at));
  INSERT INTO {ready} (handler, due_at, seq, key)
    SELECT h.value, NEW.due_at, last_insert_rowid(), CASE WHEN NEW.unordered IS NULL THEN NEW.key END
    FROM json_each(NEW.handlers) h WHERE true ON CONFLICT DO NOTHING;
  INSERT INTO {waiting} (handler, key, seq, due_at)
    SELECT h.value, NEW.key, last_insert_rowid(), NEW.due_at FROM json_each(NEW.handlers) h
    WHERE NEW.key IS NOT NULL AND NEW.unordered IS NULL AND NOT EXISTS (SELECT 1 FROM {ready} r
      WHERE r.handler = h.value AND r.due_at = NEW.due_at AND r.seq = last_insert_rowid());
END;

-- An insert into this view makes a delivery pending at its correct position in its key. If the key's head is a later
-- event and is not claimed, the new delivery becomes the head and the old head moves to `waiting`.
CREATE VIEW IF NOT EXISTS {place} AS
  SELECT handler, due_at, seq, claims, attempts, key, last_error, failures, moved FROM {ready} WHERE 0;
CREATE TRIGGER IF NOT EXISTS {place_delivery} INSTEAD OF INSERT ON {place} BEGIN
  INSERT INTO {waiting} (handler, key, seq, due_at, claims, attempts, last_error, failures)
    SELECT handler, key, seq, due_at, claims, attempts, last_error, failures FROM {ready}
    WHERE handler = NEW.handler AND key = NEW.key AND session IS NULL AND seq > NEW.seq;
  DELETE FROM {ready}
    WHERE handler = NEW.handler AND key = NEW.key AND session IS NULL AND seq > NEW.seq;
  INSERT INTO {ready} (handler, due_at, seq, claims, attempts, key, last_error, failures, moved)
    VALUES (NEW.handler, NEW.due_at, NEW.seq, NEW.claims, NEW.attempts, NEW.key, NEW.last_error, NEW.failures, NEW.moved)
    ON CONFLICT DO NOTHING;
  INSERT INTO {waiting} (handler, key, seq, due_at, claims, attempts, last_error, failures)
    SELECT NEW.handler, NEW.key, NEW.seq, NEW.due_at, NEW.claims, NEW.attempts, NEW.last_error, NEW.failures
    WHERE NEW.key IS NOT NULL AND NOT EXISTS (SELECT 1 FROM {ready} r
      WHERE r.handler = NEW.handler AND r.due_at = NEW.due_at AND r.seq = NEW.seq);
END;

-- An insert into this view stores an event whose id may already exist, and adds a delivery for each handler that the
-- stored event does not list yet.
CREATE VIEW IF NOT EXISTS {known_events} AS
  SELECT id, created_at, occurred_at, type, source, key, correlation, causation, payload, headers, handlers,
    0 AS due_at, unordered FROM {events} WHERE 0;
CREATE TRIGGER IF NOT EXISTS {receive} INSTEAD OF INSERT ON {known_events} BEGIN
  INSERT INTO {events} (id, created_at, occurred_at, type, source, key, correlation, causation, payload, headers, handlers,
      unordered, due_at)
    VALUES (NEW.id, NEW.created_at, NEW.occurred_at, NEW.type, NEW.source, NEW.key, NEW.correlation, NEW.causation,
      NEW.payload, NEW.headers, '[]', NEW.unordered, nullif(NEW.due_at, NEW.created_at)) ON CONFLICT (id) DO NOTHING;
  INSERT INTO {place} (handler, due_at, seq, claims, attempts, key, moved)
    SELECT h.value, NEW.due_at, e.seq, 0, 0, CASE WHEN e.unordered IS NULL THEN e.key END,
      NEW.due_at <> coalesce(e.due_at, e.created_at)
    FROM {events} e CROSS JOIN json_each(NEW.handlers) h
    WHERE e.id = NEW.id AND NOT EXISTS (SELECT 1 FROM json_each(e.handlers) k WHERE k.value = h.value);
  UPDATE {events} SET handlers = (SELECT json_group_array(value) FROM (
      SELECT k.value FROM json_each({events}.handlers) k
      UNION SELECT h.value FROM json_each(NEW.handlers) h))
    WHERE id = NEW.id AND EXISTS (SELECT 1 FROM json_each(NEW.handlers) h
      WHERE NOT EXISTS (SELECT 1 FROM json_each({events}.handlers) k WHERE k.value = h.value));
END;

-- An insert into this view completes a delivery if its session and `claims` still match, and promotes the next delivery
-- of its key to head.
-- - If the run continues, `next` is the `seq` of the run's next delivery, or 0 if that is unknown. The same session
--   then owns the new head, unless the session is marked as ended (by a negative expiry) or an admin action has changed
--   that delivery and so raised its `claims`.
-- - After the last delivery of a run, `next` is NULL, and the new head is unclaimed.
--
-- If no delivery matches, the trigger raises an error. A dispatch cycle then repeats its completions one at a time.
CREATE VIEW IF NOT EXISTS {completions} AS
  SELECT handler, due_at, seq, claims, key, 0 AS next, 0 AS late, session, 0 AS now, 0 AS history FROM {ready} WHERE 0;
CREATE TRIGGER IF NOT EXISTS {complete} INSTEAD OF INSERT ON {completions} BEGIN
  INSERT INTO {completed_deliveries} (seq, handler, key, due_at, claims, attempts, completed_at, last_error)
    SELECT seq, handler, key, due_at, claims, attempts, NEW.now, last_error FROM {ready}
    WHERE NEW.history AND handler = NEW.handler AND due_at = NEW.due_at AND seq = NEW.seq AND session = NEW.session
      AND claims = NEW.claims ON CONFLICT DO NOTHING;
  DELETE FROM {ready} WHERE handler = NEW.handler AND due_at = NEW.due_at AND seq = NEW.seq AND session = NEW.session
    AND claims = NEW.claims;
  SELECT RAISE(ABORT, 'relaybus: not there') WHERE changes() = 0;
  INSERT INTO {ready} (handler, due_at, seq, claims, attempts, key, last_error, failures, session)
    SELECT handler, due_at, seq, claims, attempts, key, last_error, failures, CASE WHEN NEW.next IS NOT NULL AND claims = 0
      AND EXISTS (SELECT 1 FROM {sessions} WHERE id = NEW.session AND expires_at >= 0) THEN NEW.session END
    FROM {waiting} WHERE NEW.key IS NOT NULL AND handler = NEW.handler AND key = NEW.key
      AND seq BETWEEN coalesce(NEW.next, 0) AND coalesce(nullif(NEW.next, 0), 9223372036854775807)
    ORDER BY seq LIMIT 1 ON CONFLICT DO NOTHING;
  DELETE FROM {waiting} WHERE NEW.key IS NOT NULL AND handler = NEW.handler AND key = NEW.key
    AND seq = (SELECT seq FROM {ready} WHERE handler = NEW.handler AND key = NEW.key);
  INSERT INTO {event_completions} (seq, completed_at)
    SELECT seq, NEW.now FROM {events} WHERE NEW.late IS NOT NULL AND seq = NEW.seq AND created_at < NEW.late
    ON CONFLICT (seq) DO UPDATE SET completed_at = max(completed_at, excluded.completed_at);
END;

-- An insert into this view claims a delivery by setting its `session`. The caller has read in the same transaction that
-- the delivery is unclaimed.
CREATE VIEW IF NOT EXISTS {marks} AS SELECT handler, due_at, seq, session FROM {ready} WHERE 0;
CREATE TRIGGER IF NOT EXISTS {mark} INSTEAD OF INSERT ON {marks} BEGIN
  UPDATE {ready} SET session = NEW.session
    WHERE handler = NEW.handler AND due_at = NEW.due_at AND seq = NEW.seq AND session IS NULL;
END;
{#scheduling}{>scheduling_schema}{/scheduling}{#with_timers}
{>timers_schema}{/with_timers}