-- The tables of version 2, as files of that time have them.
CREATE TABLE IF NOT EXISTS relaybus_events (
  seq INTEGER PRIMARY KEY, id BLOB NOT NULL UNIQUE, created_at INTEGER NOT NULL, occurred_at INTEGER, type TEXT NOT NULL,
  source TEXT, key TEXT, correlation BLOB, causation BLOB, payload TEXT NOT NULL, headers TEXT NOT NULL,
  handlers TEXT NOT NULL, unordered INTEGER) STRICT;
CREATE TABLE IF NOT EXISTS relaybus_ready (
  handler TEXT NOT NULL, due_at INTEGER NOT NULL, seq INTEGER NOT NULL, claims INTEGER NOT NULL DEFAULT 0,
  attempts INTEGER NOT NULL DEFAULT 0, session INTEGER, key TEXT, last_error TEXT,
  PRIMARY KEY (handler, due_at, seq)) STRICT, WITHOUT ROWID;
CREATE UNIQUE INDEX IF NOT EXISTS relaybus_ready_key ON relaybus_ready (handler, key) WHERE key IS NOT NULL;
CREATE TABLE IF NOT EXISTS relaybus_waiting (
  handler TEXT NOT NULL, key TEXT NOT NULL, seq INTEGER NOT NULL, due_at INTEGER NOT NULL,
  claims INTEGER NOT NULL DEFAULT 0, attempts INTEGER NOT NULL DEFAULT 0, last_error TEXT,
  PRIMARY KEY (handler, key, seq)) STRICT, WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS relaybus_dead (
  seq INTEGER NOT NULL, handler TEXT NOT NULL, key TEXT, due_at INTEGER NOT NULL, claims INTEGER NOT NULL,
  attempts INTEGER NOT NULL, died_at INTEGER NOT NULL, last_error TEXT,
  PRIMARY KEY (seq, handler)) STRICT, WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS relaybus_dead_at ON relaybus_dead (died_at);
CREATE TABLE IF NOT EXISTS relaybus_sessions (
  id INTEGER PRIMARY KEY AUTOINCREMENT, owner TEXT NOT NULL, expires_at INTEGER NOT NULL) STRICT;
CREATE TABLE IF NOT EXISTS relaybus_event_completions (seq INTEGER PRIMARY KEY, completed_at INTEGER NOT NULL) STRICT;
CREATE TABLE IF NOT EXISTS relaybus_completed_deliveries (
  seq INTEGER NOT NULL, handler TEXT NOT NULL, key TEXT, due_at INTEGER NOT NULL, claims INTEGER NOT NULL,
  attempts INTEGER NOT NULL, completed_at INTEGER NOT NULL, last_error TEXT,
  PRIMARY KEY (seq, handler)) STRICT, WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS relaybus_meta (name TEXT PRIMARY KEY, value TEXT NOT NULL) STRICT, WITHOUT ROWID;
CREATE VIEW IF NOT EXISTS relaybus_new_events AS
  SELECT id, created_at, occurred_at, type, source, key, correlation, causation, payload, headers, handlers,
    0 AS due_at, unordered FROM relaybus_events WHERE 0;
CREATE TRIGGER IF NOT EXISTS relaybus_append INSTEAD OF INSERT ON relaybus_new_events BEGIN
  INSERT INTO relaybus_events (id, created_at, occurred_at, type, source, key, correlation, causation, payload, headers, handlers,
      unordered)
    VALUES (NEW.id, NEW.created_at, NEW.occurred_at, NEW.type, NEW.source, NEW.key, NEW.correlation, NEW.causation,
      NEW.payload, NEW.headers, NEW.handlers, NEW.unordered);
  INSERT INTO relaybus_ready (handler, due_at, seq, key)
    SELECT h.value, NEW.due_at, last_insert_rowid(), CASE WHEN NEW.unordered IS NULL THEN NEW.key END
    FROM json_each(NEW.handlers) h WHERE true ON CONFLICT DO NOTHING;
  INSERT INTO relaybus_waiting (handler, key, seq, due_at)
    SELECT h.value, NEW.key, last_insert_rowid(), NEW.due_at FROM json_each(NEW.handlers) h
    WHERE NEW.key IS NOT NULL AND NEW.unordered IS NULL AND NOT EXISTS (SELECT 1 FROM relaybus_ready r
      WHERE r.handler = h.value AND r.due_at = NEW.due_at AND r.seq = last_insert_rowid());
END;
CREATE VIEW IF NOT EXISTS relaybus_place AS
  SELECT handler, due_at, seq, claims, attempts, key, last_error FROM relaybus_ready WHERE 0;
CREATE TRIGGER IF NOT EXISTS relaybus_place_delivery INSTEAD OF INSERT ON relaybus_place BEGIN
  INSERT INTO relaybus_waiting (handler, key, seq, due_at, claims, attempts, last_error)
    SELECT handler, key, seq, due_at, claims, attempts, last_error FROM relaybus_ready
    WHERE handler = NEW.handler AND key = NEW.key AND session IS NULL AND seq > NEW.seq;
  DELETE FROM relaybus_ready
    WHERE handler = NEW.handler AND key = NEW.key AND session IS NULL AND seq > NEW.seq;
  INSERT INTO relaybus_ready (handler, due_at, seq, claims, attempts, key, last_error)
    VALUES (NEW.handler, NEW.due_at, NEW.seq, NEW.claims, NEW.attempts, NEW.key, NEW.last_error)
    ON CONFLICT DO NOTHING;
  INSERT INTO relaybus_waiting (handler, key, seq, due_at, claims, attempts, last_error)
    SELECT NEW.handler, NEW.key, NEW.seq, NEW.due_at, NEW.claims, NEW.attempts, NEW.last_error
    WHERE NEW.key IS NOT NULL AND NOT EXISTS (SELECT 1 FROM relaybus_ready r
      WHERE r.handler = NEW.handler AND r.due_at = NEW.due_at AND r.seq = NEW.seq);
END;
CREATE VIEW IF NOT EXISTS relaybus_known_events AS
  SELECT id, created_at, occurred_at, type, source, key, correlation, causation, payload, headers, handlers,
    0 AS due_at, unordered FROM relaybus_events WHERE 0;
CREATE TRIGGER IF NOT EXISTS relaybus_receive INSTEAD OF INSERT ON relaybus_known_events BEGIN
  INSERT INTO relaybus_events (id, created_at, occurred_at, type, source, key, correlation, causation, payload, headers, handlers,
      unordered)
    VALUES (NEW.id, NEW.created_at, NEW.occurred_at, NEW.type, NEW.source, NEW.key, NEW.correlation, NEW.causation,
      NEW.payload, NEW.headers, '[]', NEW.unordered) ON CONFLICT (id) DO NOTHING;
  INSERT INTO relaybus_place (handler, due_at, seq, claims, attempts, key, last_error)
    SELECT h.value, NEW.due_at, e.seq, 0, 0, CASE WHEN e.unordered IS NULL THEN e.key END, NULL
    FROM relaybus_events e CROSS JOIN json_each(NEW.handlers) h
    WHERE e.id = NEW.id AND NOT EXISTS (SELECT 1 FROM json_each(e.handlers) k WHERE k.value = h.value);
  UPDATE relaybus_events SET handlers = (SELECT json_group_array(value) FROM (
      SELECT k.value FROM json_each(relaybus_events.handlers) k
      UNION SELECT h.value FROM json_each(NEW.handlers) h))
    WHERE id = NEW.id AND EXISTS (SELECT 1 FROM json_each(NEW.handlers) h
      WHERE NOT EXISTS (SELECT 1 FROM json_each(relaybus_events.handlers) k WHERE k.value = h.value));
END;
CREATE VIEW IF NOT EXISTS relaybus_completions AS
  SELECT handler, due_at, seq, claims, key, 0 AS next, 0 AS late, session, 0 AS now, 0 AS history FROM relaybus_ready WHERE 0;
CREATE TRIGGER IF NOT EXISTS relaybus_complete INSTEAD OF INSERT ON relaybus_completions BEGIN
  INSERT INTO relaybus_completed_deliveries (seq, handler, key, due_at, claims, attempts, completed_at, last_error)
    SELECT seq, handler, key, due_at, claims, attempts, NEW.now, last_error FROM relaybus_ready
    WHERE NEW.history AND handler = NEW.handler AND due_at = NEW.due_at AND seq = NEW.seq AND session = NEW.session
      AND claims = NEW.claims ON CONFLICT DO NOTHING;
  DELETE FROM relaybus_ready WHERE handler = NEW.handler AND due_at = NEW.due_at AND seq = NEW.seq AND session = NEW.session
    AND claims = NEW.claims;
  SELECT RAISE(ABORT, 'relaybus: not there') WHERE changes() = 0;
  INSERT INTO relaybus_ready (handler, due_at, seq, claims, attempts, key, last_error, session)
    SELECT handler, due_at, seq, claims, attempts, key, last_error, CASE WHEN NEW.next IS NOT NULL
      AND EXISTS (SELECT 1 FROM relaybus_sessions WHERE id = NEW.session AND expires_at >= 0) THEN NEW.session END
    FROM relaybus_waiting WHERE NEW.key IS NOT NULL AND handler = NEW.handler AND key = NEW.key
      AND seq BETWEEN coalesce(NEW.next, 0) AND coalesce(nullif(NEW.next, 0), 9223372036854775807)
    ORDER BY seq LIMIT 1 ON CONFLICT DO NOTHING;
  DELETE FROM relaybus_waiting WHERE NEW.key IS NOT NULL AND handler = NEW.handler AND key = NEW.key
    AND seq = (SELECT seq FROM relaybus_ready WHERE handler = NEW.handler AND key = NEW.key);
  INSERT INTO relaybus_event_completions (seq, completed_at)
    SELECT seq, NEW.now FROM relaybus_events WHERE NEW.late IS NOT NULL AND seq = NEW.seq AND created_at < NEW.late
    ON CONFLICT (seq) DO UPDATE SET completed_at = max(completed_at, excluded.completed_at);
END;
CREATE VIEW IF NOT EXISTS relaybus_marks AS SELECT handler, due_at, seq, session FROM relaybus_ready WHERE 0;
CREATE TRIGGER IF NOT EXISTS relaybus_mark INSTEAD OF INSERT ON relaybus_marks BEGIN
  UPDATE relaybus_ready SET session = NEW.session
    WHERE handler = NEW.handler AND due_at = NEW.due_at AND seq = NEW.seq AND session IS NULL;
END;
INSERT INTO relaybus_meta VALUES ('schema_version', '2');
