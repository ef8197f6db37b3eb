PRAGMA foreign_keys=OFF;
BEGIN TRANSACTION;
CREATE TABLE relaybus_events (
  seq INTEGER PRIMARY KEY, id BLOB NOT NULL UNIQUE, created_at INTEGER NOT NULL, occurred_at INTEGER, type TEXT NOT NULL,
  source TEXT, key TEXT, correlation BLOB, causation BLOB, payload TEXT NOT NULL, headers TEXT NOT NULL,
  handlers TEXT NOT NULL) STRICT;
INSERT INTO relaybus_events VALUES(1,X'00636f6d706c657465642d756e6b65796564',1798248807109422,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":0,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]');
INSERT INTO relaybus_events VALUES(2,X'0000636f6d706c657465642d6b65796564',1798248807114457,NULL,'entry.booked.v1','writer','pending',NULL,NULL,'{"position":1,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]');
INSERT INTO relaybus_events VALUES(3,X'0000696e626f782d636f6d706c65746564',1798248807115370,1798248807115315,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":2,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]');
INSERT INTO relaybus_events VALUES(4,X'00646561642d756e6b65796564',1798248807115734,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":3,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]');
INSERT INTO relaybus_events VALUES(5,X'00646561642d6b65796564',1798248807116826,NULL,'entry.booked.v1','writer','dead',NULL,NULL,'{"position":4,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]');
INSERT INTO relaybus_events VALUES(6,X'007265747279696e672d756e6b65796564',1798248807117206,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":5,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]');
INSERT INTO relaybus_events VALUES(7,X'007265747279696e672d6b65796564',1798248807117670,NULL,'entry.booked.v1','writer','retrying',NULL,NULL,'{"position":6,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]');
INSERT INTO relaybus_events VALUES(8,X'0000626568696e642d7265747279696e67',1798248807118050,NULL,'entry.booked.v1','writer','retrying',NULL,NULL,'{"position":7,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]');
INSERT INTO relaybus_events VALUES(9,X'00696e2d666c696768742d756e6b65796564',1798248807143685,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":8,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]');
INSERT INTO relaybus_events VALUES(10,X'0000696e2d666c696768742d6b65796564',1798248807144210,NULL,'entry.booked.v1','writer','in-flight',NULL,NULL,'{"position":9,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]');
INSERT INTO relaybus_events VALUES(11,X'00626568696e642d696e2d666c69676874',1798248807144632,NULL,'entry.booked.v1','writer','in-flight',NULL,NULL,'{"position":10,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]');
INSERT INTO relaybus_events VALUES(12,X'0070656e64696e672d33',1798248807227179,NULL,'entry.booked.v1','writer','pending',NULL,NULL,'{"position":11,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]');
INSERT INTO relaybus_events VALUES(13,X'0070656e64696e672d31',1798248807228208,NULL,'entry.booked.v1','writer','pending',NULL,NULL,'{"position":12,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]');
INSERT INTO relaybus_events VALUES(14,X'0070656e64696e672d32',1798248807236165,NULL,'entry.booked.v1','writer','pending',NULL,NULL,'{"position":13,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]');
INSERT INTO relaybus_events VALUES(15,X'0193d2b11c407c3a9f552a41c0e7d8b1',1798248807236875,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":14,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]');
INSERT INTO relaybus_events VALUES(16,X'00696e626f782d70656e64696e67',1798248807237347,1798248807237313,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":15,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]');
INSERT INTO relaybus_events VALUES(17,X'000064656c617965642d756e6b65796564',1798248807237770,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":16,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]');
INSERT INTO relaybus_events VALUES(18,X'0064656c617965642d6b65796564',1798248807238181,NULL,'entry.booked.v1','writer','delayed',NULL,NULL,'{"position":17,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]');
INSERT INTO relaybus_events VALUES(19,X'00626568696e642d64656c61796564',1798248807238952,NULL,'entry.booked.v1','writer','delayed',NULL,NULL,'{"position":18,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]');
CREATE TABLE relaybus_ready (
  handler TEXT NOT NULL, due_at INTEGER NOT NULL, seq INTEGER NOT NULL, claims INTEGER NOT NULL DEFAULT 0,
  attempts INTEGER NOT NULL DEFAULT 0, session INTEGER, key TEXT, last_error TEXT,
  PRIMARY KEY (handler, due_at, seq)) STRICT, WITHOUT ROWID;
INSERT INTO relaybus_ready VALUES('ledger',1798248807143685,9,0,0,2,NULL,NULL);
INSERT INTO relaybus_ready VALUES('ledger',1798248807144210,10,0,0,2,'in-flight',NULL);
INSERT INTO relaybus_ready VALUES('ledger',1798248807227179,12,0,0,NULL,'pending',NULL);
INSERT INTO relaybus_ready VALUES('ledger',1798248807236875,15,0,0,NULL,NULL,NULL);
INSERT INTO relaybus_ready VALUES('ledger',1798248807237347,16,0,0,NULL,NULL,NULL);
INSERT INTO relaybus_ready VALUES('ledger',16912518276224495,6,1,1,NULL,NULL,'{"name":"Error","message":"bank answered 503"}');
INSERT INTO relaybus_ready VALUES('ledger',50922987959735545,7,1,1,NULL,'retrying','{"name":"Error","message":"bank answered 503"}');
INSERT INTO relaybus_ready VALUES('ledger',64870248807237770,17,0,0,NULL,NULL,NULL);
INSERT INTO relaybus_ready VALUES('ledger',64870248807238181,18,0,0,NULL,'delayed',NULL);
INSERT INTO relaybus_ready VALUES('mailer',1798248807144210,10,0,0,NULL,'in-flight',NULL);
INSERT INTO relaybus_ready VALUES('mailer',1798248807227179,12,0,0,NULL,'pending',NULL);
INSERT INTO relaybus_ready VALUES('mailer',1798248807236875,15,0,0,NULL,NULL,NULL);
INSERT INTO relaybus_ready VALUES('mailer',1798248807237347,16,0,0,NULL,NULL,NULL);
INSERT INTO relaybus_ready VALUES('mailer',64870248807237770,17,0,0,NULL,NULL,NULL);
INSERT INTO relaybus_ready VALUES('mailer',64870248807238181,18,0,0,NULL,'delayed',NULL);
CREATE TABLE relaybus_waiting (
  handler TEXT NOT NULL, key TEXT NOT NULL, seq INTEGER NOT NULL, due_at INTEGER NOT NULL,
  claims INTEGER NOT NULL DEFAULT 0, attempts INTEGER NOT NULL DEFAULT 0, last_error TEXT,
  PRIMARY KEY (handler, key, seq)) STRICT, WITHOUT ROWID;
INSERT INTO relaybus_waiting VALUES('ledger','delayed',19,1798248807238952,0,0,NULL);
INSERT INTO relaybus_waiting VALUES('ledger','in-flight',11,1798248807144632,0,0,NULL);
INSERT INTO relaybus_waiting VALUES('ledger','pending',13,1798248807228208,0,0,NULL);
INSERT INTO relaybus_waiting VALUES('ledger','pending',14,1798248807236165,0,0,NULL);
INSERT INTO relaybus_waiting VALUES('ledger','retrying',8,1798248807118050,0,0,NULL);
INSERT INTO relaybus_waiting VALUES('mailer','delayed',19,1798248807238952,0,0,NULL);
INSERT INTO relaybus_waiting VALUES('mailer','in-flight',11,1798248807144632,0,0,NULL);
INSERT INTO relaybus_waiting VALUES('mailer','pending',13,1798248807228208,0,0,NULL);
INSERT INTO relaybus_waiting VALUES('mailer','pending',14,1798248807236165,0,0,NULL);
CREATE TABLE relaybus_dead (
  seq INTEGER NOT NULL, handler TEXT NOT NULL, key TEXT, due_at INTEGER NOT NULL, claims INTEGER NOT NULL,
  attempts INTEGER NOT NULL, died_at INTEGER NOT NULL, last_error TEXT,
  PRIMARY KEY (seq, handler)) STRICT, WITHOUT ROWID;
INSERT INTO relaybus_dead VALUES(4,'ledger',NULL,1798248807115734,1,1,1798248807131961,'{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}');
INSERT INTO relaybus_dead VALUES(5,'ledger','dead',1798248807116826,1,1,1798248807135192,'{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}');
CREATE TABLE relaybus_sessions (
  id INTEGER PRIMARY KEY AUTOINCREMENT, owner TEXT NOT NULL, expires_at INTEGER NOT NULL) STRICT;
INSERT INTO relaybus_sessions VALUES(2,'writer-027a617d2237a6c9c7f4e5c44c95357a',1798248812202927);
CREATE TABLE relaybus_event_completions (seq INTEGER PRIMARY KEY, completed_at INTEGER NOT NULL) STRICT;
CREATE TABLE relaybus_completed_deliveries (
  seq INTEGER NOT NULL, handler TEXT NOT NULL, key TEXT, due_at INTEGER NOT NULL, claims INTEGER NOT NULL,
  attempts INTEGER NOT NULL, completed_at INTEGER NOT NULL, last_error TEXT,
  PRIMARY KEY (seq, handler)) STRICT, WITHOUT ROWID;
INSERT INTO relaybus_completed_deliveries VALUES(1,'ledger',NULL,1798248807109422,0,0,1798248807126167,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(1,'mailer',NULL,1798248807109422,0,0,1798248807126167,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(2,'ledger','pending',1798248807114457,0,0,1798248807129261,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(2,'mailer','pending',1798248807114457,0,0,1798248807129261,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(3,'ledger',NULL,1798248807115370,0,0,1798248807130719,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(3,'mailer',NULL,1798248807115370,0,0,1798248807130719,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(4,'mailer',NULL,1798248807115734,0,0,1798248807132563,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(5,'mailer','dead',1798248807116826,0,0,1798248807134707,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(6,'mailer',NULL,1798248807117206,0,0,1798248807136946,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(7,'mailer','retrying',1798248807117670,0,0,1798248807138643,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(8,'mailer','retrying',1798248807118050,0,0,1798248807141215,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(9,'mailer',NULL,1798248807143685,0,0,1798248807210869,NULL);
CREATE TABLE relaybus_meta (name TEXT PRIMARY KEY, value TEXT NOT NULL) STRICT, WITHOUT ROWID;
INSERT INTO relaybus_meta VALUES('schema_version','1');
DELETE FROM sqlite_sequence;
INSERT INTO sqlite_sequence VALUES('relaybus_sessions',2);
CREATE UNIQUE INDEX relaybus_ready_key ON relaybus_ready (handler, key) WHERE key IS NOT NULL;
CREATE INDEX relaybus_dead_at ON relaybus_dead (died_at);
CREATE VIEW relaybus_new_events AS
  SELECT id, created_at, occurred_at, type, source, key, correlation, causation, payload, headers, handlers,
    0 AS due_at FROM relaybus_events WHERE 0;
CREATE TRIGGER relaybus_append INSTEAD OF INSERT ON relaybus_new_events BEGIN
  INSERT INTO relaybus_events (id, created_at, occurred_at, type, source, key, correlation, causation, payload, headers, handlers)
    VALUES (NEW.id, NEW.created_at, NEW.occurred_at, NEW.type, NEW.source, NEW.key, NEW.correlation, NEW.causation,
      NEW.payload, NEW.headers, NEW.handlers);
  INSERT INTO relaybus_ready (handler, due_at, seq, key)
    SELECT h.value, NEW.due_at, last_insert_rowid(), NEW.key FROM json_each(NEW.handlers) h
    WHERE true ON CONFLICT DO NOTHING;
  INSERT INTO relaybus_waiting (handler, key, seq, due_at)
    SELECT h.value, NEW.key, last_insert_rowid(), NEW.due_at FROM json_each(NEW.handlers) h
    WHERE NEW.key IS NOT NULL AND NOT EXISTS (SELECT 1 FROM relaybus_ready r
      WHERE r.handler = h.value AND r.due_at = NEW.due_at AND r.seq = last_insert_rowid());
END;
CREATE VIEW relaybus_place AS
  SELECT handler, due_at, seq, claims, attempts, key, last_error FROM relaybus_ready WHERE 0;
CREATE TRIGGER relaybus_place_delivery INSTEAD OF INSERT ON relaybus_place BEGIN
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
CREATE VIEW relaybus_known_events AS
  SELECT id, created_at, occurred_at, type, source, key, correlation, causation, payload, headers, handlers,
    0 AS due_at FROM relaybus_events WHERE 0;
CREATE TRIGGER relaybus_receive INSTEAD OF INSERT ON relaybus_known_events BEGIN
  INSERT INTO relaybus_events (id, created_at, occurred_at, type, source, key, correlation, causation, payload, headers, handlers)
    VALUES (NEW.id, NEW.created_at, NEW.occurred_at, NEW.type, NEW.source, NEW.key, NEW.correlation, NEW.causation,
      NEW.payload, NEW.headers, '[]') ON CONFLICT (id) DO NOTHING;
  INSERT INTO relaybus_place (handler, due_at, seq, claims, attempts, key, last_error)
    SELECT h.value, NEW.due_at, e.seq, 0, 0, e.key, NULL FROM relaybus_events e CROSS JOIN json_each(NEW.handlers) h
    WHERE e.id = NEW.id AND NOT EXISTS (SELECT 1 FROM json_each(e.handlers) k WHERE k.value = h.value);
  UPDATE relaybus_events SET handlers = (SELECT json_group_array(value) FROM (
      SELECT k.value FROM json_each(relaybus_events.handlers) k
      UNION SELECT h.value FROM json_each(NEW.handlers) h))
    WHERE id = NEW.id AND EXISTS (SELECT 1 FROM json_each(NEW.handlers) h
      WHERE NOT EXISTS (SELECT 1 FROM json_each(relaybus_events.handlers) k WHERE k.value = h.value));
END;
CREATE VIEW relaybus_completions AS
  SELECT handler, due_at, seq, claims, key, 0 AS next, 0 AS late, session, 0 AS now, 0 AS history FROM relaybus_ready WHERE 0;
CREATE TRIGGER relaybus_complete INSTEAD OF INSERT ON relaybus_completions BEGIN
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
CREATE VIEW relaybus_marks AS SELECT handler, due_at, seq, session FROM relaybus_ready WHERE 0;
CREATE TRIGGER relaybus_mark INSTEAD OF INSERT ON relaybus_marks BEGIN
  UPDATE relaybus_ready SET session = NEW.session
    WHERE handler = NEW.handler AND due_at = NEW.due_at AND seq = NEW.seq AND session IS NULL;
END;
COMMIT;
