-- The tables of the SQLite store. Everything is created in one transaction and nothing is changed when it is there, so
-- that any number of processes can run it at once. SQLite keeps these texts, and a store compares them with those of a file:
-- a change of one, be it a space, is another version of the tables.

-- name: schema

-- `seq` is the commit order: it is the greatest number plus one, drawn while the only write lock is held. Purging
-- never deletes the row with the greatest number, so that no number is ever used twice. `unordered` is 1 for an event
-- outside of the order of its key: its deliveries have none. `due_at` is there only for an event that was delayed.
CREATE TABLE IF NOT EXISTS {events} (
  seq INTEGER PRIMARY KEY, id BLOB NOT NULL UNIQUE, created_at INTEGER NOT NULL, occurred_at INTEGER, type TEXT NOT NULL,
  source TEXT, key TEXT, correlation BLOB, causation BLOB, payload TEXT NOT NULL, headers TEXT NOT NULL,
  handlers TEXT NOT NULL, unordered INTEGER, due_at INTEGER) STRICT;

-- What can be claimed: deliveries without a key, and of each handler and key only the head. `failures` is a JSON list of
-- texts. `moved` is 1 where a delivery that was never claimed may be due at another time than its event says.
CREATE TABLE IF NOT EXISTS {ready} (
  handler TEXT NOT NULL, due_at INTEGER NOT NULL, seq INTEGER NOT NULL, claims INTEGER NOT NULL DEFAULT 0,
  attempts INTEGER NOT NULL DEFAULT 0, session INTEGER, key TEXT, last_error TEXT, failures TEXT, moved INTEGER,
  PRIMARY KEY (handler, due_at, seq)) STRICT, WITHOUT ROWID;
CREATE UNIQUE INDEX IF NOT EXISTS {ready_key} ON {ready} (handler, key) WHERE key IS NOT NULL;
-- For operators: what neither its key nor its event's time leads to, and the heads that hold their keys up.
CREATE INDEX IF NOT EXISTS {ready_moved} ON {ready} (seq) WHERE (claims > 0 OR moved = 1) AND key IS NULL;
CREATE INDEX IF NOT EXISTS {ready_failing} ON {ready} (handler, due_at, seq) WHERE attempts > 0 AND key IS NOT NULL;

-- The followers of the heads. Where a key has followers it has a head in `ready`.
CREATE TABLE IF NOT EXISTS {waiting} (
  handler TEXT NOT NULL, key TEXT NOT NULL, seq INTEGER NOT NULL, due_at INTEGER NOT NULL,
  claims INTEGER NOT NULL DEFAULT 0, attempts INTEGER NOT NULL DEFAULT 0, last_error TEXT, failures TEXT,
  PRIMARY KEY (handler, key, seq)) STRICT, WITHOUT ROWID;

-- In the order in which they are listed.
CREATE TABLE IF NOT EXISTS {dead} (
  seq INTEGER NOT NULL, handler TEXT NOT NULL, key TEXT, due_at INTEGER NOT NULL, claims INTEGER NOT NULL,
  attempts INTEGER NOT NULL, died_at INTEGER NOT NULL, last_error TEXT, failures TEXT, error_id INTEGER NOT NULL DEFAULT 0,
  PRIMARY KEY (seq, handler)) STRICT, WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS {dead_at} ON {dead} (died_at);
CREATE INDEX IF NOT EXISTS {dead_kind} ON {dead} (handler, error_id, died_at, seq);

-- One row a dispatcher. `expires_at` is negative once the session is being ended by another.
CREATE TABLE IF NOT EXISTS {sessions} (
  id INTEGER PRIMARY KEY AUTOINCREMENT, owner TEXT NOT NULL, expires_at INTEGER NOT NULL, handlers TEXT) STRICT;

-- An empty key is the whole handler. `tenant` and `until` are room for pauses of a tenant, and for those that end by themselves.
CREATE TABLE IF NOT EXISTS {pauses} (
  handler TEXT NOT NULL, tenant TEXT NOT NULL DEFAULT '', key TEXT NOT NULL, until INTEGER, since INTEGER NOT NULL,
  actor TEXT NOT NULL, reason TEXT NOT NULL, PRIMARY KEY (handler, tenant, key)) STRICT;

-- What operators did: one row an action.
CREATE TABLE IF NOT EXISTS {actions} (
  number INTEGER PRIMARY KEY, plan TEXT NOT NULL UNIQUE, steps INTEGER NOT NULL DEFAULT 0, count INTEGER NOT NULL DEFAULT 0,
  finished INTEGER NOT NULL DEFAULT 0, body TEXT NOT NULL DEFAULT '') STRICT;

-- What workers write down about themselves.
CREATE TABLE IF NOT EXISTS {reports} (
  kind INTEGER NOT NULL, at INTEGER NOT NULL, name TEXT NOT NULL, body TEXT NOT NULL, PRIMARY KEY (kind, at, name)) STRICT;

-- The last completion of an event, where it was late; an earlier one is covered by the slack of the purge.
CREATE TABLE IF NOT EXISTS {event_completions} (seq INTEGER PRIMARY KEY, completed_at INTEGER NOT NULL) STRICT;

-- The completion history: filled only where it is switched on.
CREATE TABLE IF NOT EXISTS {completed_deliveries} (
  seq INTEGER NOT NULL, handler TEXT NOT NULL, key TEXT, due_at INTEGER NOT NULL, claims INTEGER NOT NULL,
  attempts INTEGER NOT NULL, completed_at INTEGER NOT NULL, last_error TEXT,
  PRIMARY KEY (seq, handler)) STRICT, WITHOUT ROWID;

CREATE TABLE IF NOT EXISTS {meta} (name TEXT PRIMARY KEY, value TEXT NOT NULL) STRICT, WITHOUT ROWID;

-- Inserting here stores an event of a new id with its deliveries. One statement, so it happens as a whole or not at all,
-- even when the caller of a statement goes away between two of them.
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

-- Inserting here makes a delivery pending in the order of its key: in front of a later head that nobody holds.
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

-- Inserting here stores an event whose id may be known, and adds deliveries for the handlers it never had.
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

-- Inserting here completes a delivery, fenced by its session and claims, and makes the next of its key the head: under
-- the same session while the run goes on (`next` is the number of the one behind it, 0 when that is not known), free
-- after its last (`next` is NULL). A session that is being ended gets no more, and none gets a follower whose token an
-- operator has ended. What was not there is an error, so that a batch that met one is done again one by one.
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

-- Inserting here gives a free delivery to a session. That it is free was read in the same transaction.
CREATE VIEW IF NOT EXISTS {marks} AS SELECT handler, due_at, seq, session FROM {ready} WHERE 0;
CREATE TRIGGER IF NOT EXISTS {mark} INSTEAD OF INSERT ON {marks} BEGIN
  UPDATE {ready} SET session = NEW.session
    WHERE handler = NEW.handler AND due_at = NEW.due_at AND seq = NEW.seq AND session IS NULL;
END;
{#scheduling}{>scheduling_schema}{/scheduling}