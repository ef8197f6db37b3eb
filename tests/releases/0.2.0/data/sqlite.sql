PRAGMA foreign_keys=OFF;
BEGIN TRANSACTION;
CREATE TABLE relaybus_events (
  seq INTEGER PRIMARY KEY, id BLOB NOT NULL UNIQUE, created_at INTEGER NOT NULL, occurred_at INTEGER, type TEXT NOT NULL,
  source TEXT, key TEXT, correlation BLOB, causation BLOB, payload TEXT NOT NULL, headers TEXT NOT NULL,
  handlers TEXT NOT NULL, unordered INTEGER, due_at INTEGER) STRICT;
INSERT INTO relaybus_events VALUES(501,X'01a2affb3fed73e79a20cb5a24c552fb',1798248808428026,NULL,'row.imported.v1','writer',NULL,NULL,NULL,'{}','{}','["importer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(502,X'01a2affb3fed73e79a20cb5a256609ca',1798248808428026,NULL,'row.imported.v1','writer',NULL,NULL,NULL,'{}','{}','["importer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(503,X'01a2affb3fed73e79a20cb5a25f5bd9c',1798248808428026,NULL,'row.imported.v1','writer',NULL,NULL,NULL,'{}','{}','["importer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(504,X'00636f6d706c657465642d756e6b65796564',1798248810537819,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":0,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(505,X'0000636f6d706c657465642d6b65796564',1798248810539739,NULL,'entry.booked.v1','writer','pending',NULL,NULL,'{"position":1,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(506,X'0000696e626f782d636f6d706c65746564',1798248810540331,1798248810540297,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":2,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(507,X'00646561642d756e6b65796564',1798248810540767,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":3,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(508,X'00646561642d6b65796564',1798248810541137,NULL,'entry.booked.v1','writer','dead',NULL,NULL,'{"position":4,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(509,X'007265747279696e672d756e6b65796564',1798248810541509,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":5,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(510,X'007265747279696e672d6b65796564',1798248810544547,NULL,'entry.booked.v1','writer','retrying',NULL,NULL,'{"position":6,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(511,X'0000626568696e642d7265747279696e67',1798248810548738,NULL,'entry.booked.v1','writer','retrying',NULL,NULL,'{"position":7,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(512,X'007061757365642d31',1798248810620430,NULL,'entry.booked.v1','writer','paused',NULL,NULL,'{"position":8,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(513,X'007061757365642d32',1798248810624143,NULL,'entry.booked.v1','writer','paused',NULL,NULL,'{"position":9,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(514,X'00696e2d666c696768742d756e6b65796564',1798248810626897,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":10,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(515,X'0000696e2d666c696768742d6b65796564',1798248810627475,NULL,'entry.booked.v1','writer','in-flight',NULL,NULL,'{"position":11,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(516,X'00626568696e642d696e2d666c69676874',1798248810632419,NULL,'entry.booked.v1','writer','in-flight',NULL,NULL,'{"position":12,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(517,X'0070656e64696e672d33',1798248810703034,NULL,'entry.booked.v1','writer','pending',NULL,NULL,'{"position":13,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(518,X'0070656e64696e672d31',1798248810708075,NULL,'entry.booked.v1','writer','pending',NULL,NULL,'{"position":14,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(519,X'0070656e64696e672d32',1798248810709294,NULL,'entry.booked.v1','writer','pending',NULL,NULL,'{"position":15,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(520,X'0193d2b11c407c3a9f552a41c0e7d8b1',1798248810709998,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":16,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(521,X'00696e626f782d70656e64696e67',1798248810711810,1798248810711752,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":17,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(522,X'000064656c617965642d756e6b65796564',1798248810716631,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":18,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,64870248810716631);
INSERT INTO relaybus_events VALUES(523,X'0064656c617965642d6b65796564',1798248810717519,NULL,'entry.booked.v1','writer','delayed',NULL,NULL,'{"position":19,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,64870248810717519);
INSERT INTO relaybus_events VALUES(524,X'00626568696e642d64656c61796564',1798248810718188,NULL,'entry.booked.v1','writer','delayed',NULL,NULL,'{"position":20,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(525,X'0064656c617965642d756e6f726465726564',1798248810721192,NULL,'entry.booked.v1','writer','unordered',NULL,NULL,'{"position":21,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',1,64870248810721192);
CREATE TABLE relaybus_ready (
  handler TEXT NOT NULL, due_at INTEGER NOT NULL, seq INTEGER NOT NULL, claims INTEGER NOT NULL DEFAULT 0,
  attempts INTEGER NOT NULL DEFAULT 0, session INTEGER, key TEXT, last_error TEXT, failures TEXT, moved INTEGER,
  PRIMARY KEY (handler, due_at, seq)) STRICT, WITHOUT ROWID;
INSERT INTO relaybus_ready VALUES('ledger',1798248810620430,512,0,0,NULL,'paused',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',1798248810626897,514,0,0,3,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',1798248810627475,515,0,0,3,'in-flight',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',1798248810703034,517,0,0,NULL,'pending',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',1798248810709998,520,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',1798248810711810,521,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',43782527665318628,509,1,1,NULL,NULL,'{"name":"Error","message":"bank answered 503"}','["[1798248810584489,\"bank answered 503\"]"]',0);
INSERT INTO relaybus_ready VALUES('ledger',58495225940731354,510,1,1,NULL,'retrying','{"name":"Error","message":"bank answered 503"}','["[1798248810589126,\"bank answered 503\"]"]',0);
INSERT INTO relaybus_ready VALUES('ledger',64870248810716631,522,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',64870248810717519,523,0,0,NULL,'delayed',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',64870248810721192,525,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',1798248810620430,512,0,0,NULL,'paused',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',1798248810626897,514,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',1798248810627475,515,0,0,NULL,'in-flight',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',1798248810703034,517,0,0,NULL,'pending',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',1798248810709998,520,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',1798248810711810,521,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',64870248810716631,522,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',64870248810717519,523,0,0,NULL,'delayed',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',64870248810721192,525,0,0,NULL,NULL,NULL,NULL,0);
CREATE TABLE relaybus_waiting (
  handler TEXT NOT NULL, key TEXT NOT NULL, seq INTEGER NOT NULL, due_at INTEGER NOT NULL,
  claims INTEGER NOT NULL DEFAULT 0, attempts INTEGER NOT NULL DEFAULT 0, last_error TEXT, failures TEXT,
  PRIMARY KEY (handler, key, seq)) STRICT, WITHOUT ROWID;
INSERT INTO relaybus_waiting VALUES('ledger','delayed',524,1798248810718188,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('ledger','in-flight',516,1798248810632419,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('ledger','paused',513,1798248810624143,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('ledger','pending',518,1798248810708075,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('ledger','pending',519,1798248810709294,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('ledger','retrying',511,1798248810548738,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('mailer','delayed',524,1798248810718188,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('mailer','in-flight',516,1798248810632419,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('mailer','paused',513,1798248810624143,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('mailer','pending',518,1798248810708075,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('mailer','pending',519,1798248810709294,0,0,NULL,NULL);
CREATE TABLE relaybus_dead (
  seq INTEGER NOT NULL, handler TEXT NOT NULL, key TEXT, due_at INTEGER NOT NULL, claims INTEGER NOT NULL,
  attempts INTEGER NOT NULL, died_at INTEGER NOT NULL, last_error TEXT, failures TEXT, error_id INTEGER NOT NULL DEFAULT 0,
  PRIMARY KEY (seq, handler)) STRICT, WITHOUT ROWID;
INSERT INTO relaybus_dead VALUES(501,'importer',NULL,1798248808428026,1,1,1798248809462003,'{"name":"NonRetryableError","message":"the handler gave up without a retry: row is malformed","code":"RELAYBUS_NON_RETRYABLE"}','["[1798248809462003,\"the handler gave up without a retry: row is malformed\"]"]',-1321453090);
INSERT INTO relaybus_dead VALUES(502,'importer',NULL,1798248808428026,1,1,1798248809462401,'{"name":"NonRetryableError","message":"the handler gave up without a retry: row is malformed","code":"RELAYBUS_NON_RETRYABLE"}','["[1798248809462401,\"the handler gave up without a retry: row is malformed\"]"]',-1321453090);
INSERT INTO relaybus_dead VALUES(503,'importer',NULL,1798248808428026,1,1,1798248809464441,'{"name":"NonRetryableError","message":"the handler gave up without a retry: row is malformed","code":"RELAYBUS_NON_RETRYABLE"}','["[1798248809464441,\"the handler gave up without a retry: row is malformed\"]"]',-1321453090);
INSERT INTO relaybus_dead VALUES(507,'ledger',NULL,1798248810540767,1,1,1798248810572745,'{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}','["[1798248810572745,\"the handler gave up without a retry: account is closed\"]"]',-511527012);
INSERT INTO relaybus_dead VALUES(508,'ledger','dead',1798248810541137,1,1,1798248810575527,'{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}','["[1798248810575527,\"the handler gave up without a retry: account is closed\"]"]',-511527012);
CREATE TABLE relaybus_sessions (
  id INTEGER PRIMARY KEY AUTOINCREMENT, owner TEXT NOT NULL, expires_at INTEGER NOT NULL, handlers TEXT) STRICT;
INSERT INTO relaybus_sessions VALUES(3,'writer-9717692106322361591e0f086c6d5fda',1540016818,'["importer","ledger","mailer"]');
CREATE TABLE relaybus_pauses (
  handler TEXT NOT NULL, tenant TEXT NOT NULL DEFAULT '', key TEXT NOT NULL, until INTEGER, since INTEGER NOT NULL,
  actor TEXT NOT NULL, reason TEXT NOT NULL, PRIMARY KEY (handler, tenant, key)) STRICT;
INSERT INTO relaybus_pauses VALUES('mailer','','',NULL,1798248810606212,'maria','maintenance');
INSERT INTO relaybus_pauses VALUES('ledger','','paused',NULL,1798248810618537,'maria','maintenance');
CREATE TABLE relaybus_actions (
  number INTEGER PRIMARY KEY, plan TEXT NOT NULL UNIQUE, steps INTEGER NOT NULL DEFAULT 0, count INTEGER NOT NULL DEFAULT 0,
  finished INTEGER NOT NULL DEFAULT 0, body TEXT NOT NULL DEFAULT '') STRICT;
INSERT INTO relaybus_actions VALUES(1,'f7590484bba74d74b072807db926ddbe',1,500,0,'{"plan":"f7590484bba74d74b072807db926ddbe","plannedAt":1798248809473413,"action":{"do":"discard","selection":{"handler":"importer","error":null,"event":null,"eventType":null,"key":null,"since":null,"until":1798248809473413}},"planned":503,"deletes":503,"stopped":null,"actor":"maria","continuedBy":null,"reason":"bad import","at":1798248809478075,"updatedAt":1798248809478093,"place":"o_-1321453090_1798248809460876_500_","selected":500,"lastDueAt":null,"tried":[]}');
INSERT INTO relaybus_actions VALUES(2,'f9ea67087b1e4ab250ff3028522df273',1,1,1,'{"plan":"f9ea67087b1e4ab250ff3028522df273","plannedAt":1798248810600988,"action":{"do":"pause","handler":"mailer","key":null},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"maintenance","at":1798248810606212,"updatedAt":1798248810606233,"place":null,"selected":0,"lastDueAt":null,"tried":[]}');
INSERT INTO relaybus_actions VALUES(3,'f2d687caf30c1e091d90166ce42bb628',1,1,1,'{"plan":"f2d687caf30c1e091d90166ce42bb628","plannedAt":1798248810609064,"action":{"do":"pause","handler":"ledger","key":"paused"},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"maintenance","at":1798248810618537,"updatedAt":1798248810618591,"place":null,"selected":0,"lastDueAt":null,"tried":[]}');
CREATE TABLE relaybus_reports (
  kind INTEGER NOT NULL, at INTEGER NOT NULL, name TEXT NOT NULL, body TEXT NOT NULL, PRIMARY KEY (kind, at, name)) STRICT;
INSERT INTO relaybus_reports VALUES(5,1798248780000000,'97176921','{"importer":{"handled":0,"failed":0,"dead":503,"deadByError":{"b13c39de":503},"wait":[0,0,0,0,0,0,0,22,78,150,246,7],"run":[502,1],"waiting":0,"oldest":0.0},"ledger":{"handled":3,"failed":2,"dead":2,"deadByError":{"e182b79c":2},"wait":[0,0,0,0,0,4,3],"run":[7],"waiting":0,"oldest":0.0},"mailer":{"handled":8,"failed":0,"dead":0,"deadByError":{},"wait":[0,0,0,0,0,3,5],"run":[8],"waiting":0,"oldest":0.0}}');
INSERT INTO relaybus_reports VALUES(1,1798248810681073,'97176921','{"id":"writer-97176921","service":"writer","version":null,"host":"vm","process":18001,"startedAt":1798248810681073,"seenAt":1798248810681249,"hasStopped":false,"slots":2,"running":0,"pollInterval":1.0,"handlers":{"importer":{"policy":{"events":["row.imported.v1"],"isRoute":false,"isTransactional":false,"replays":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":2,"running":0,"free":2},"ledger":{"policy":{"events":["entry.booked.v1"],"isRoute":false,"isTransactional":false,"replays":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":2,"running":0,"free":2},"mailer":{"policy":{"events":["entry.booked.v1"],"isRoute":false,"isTransactional":false,"replays":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":2,"running":0,"free":2}},"longRuns":[]}');
CREATE TABLE relaybus_event_completions (seq INTEGER PRIMARY KEY, completed_at INTEGER NOT NULL) STRICT;
CREATE TABLE relaybus_completed_deliveries (
  seq INTEGER NOT NULL, handler TEXT NOT NULL, key TEXT, due_at INTEGER NOT NULL, claims INTEGER NOT NULL,
  attempts INTEGER NOT NULL, completed_at INTEGER NOT NULL, last_error TEXT,
  PRIMARY KEY (seq, handler)) STRICT, WITHOUT ROWID;
INSERT INTO relaybus_completed_deliveries VALUES(504,'ledger',NULL,1798248810537819,0,0,1798248810554368,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(504,'mailer',NULL,1798248810537819,0,0,1798248810554368,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(505,'ledger','pending',1798248810539739,0,0,1798248810564682,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(505,'mailer','pending',1798248810539739,0,0,1798248810564682,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(506,'ledger',NULL,1798248810540331,0,0,1798248810566126,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(506,'mailer',NULL,1798248810540331,0,0,1798248810566126,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(507,'mailer',NULL,1798248810540767,0,0,1798248810573522,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(508,'mailer','dead',1798248810541137,0,0,1798248810581053,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(509,'mailer',NULL,1798248810541509,0,0,1798248810585354,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(510,'mailer','retrying',1798248810544547,0,0,1798248810590244,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(511,'mailer','retrying',1798248810548738,0,0,1798248810591331,NULL);
CREATE TABLE relaybus_meta (name TEXT PRIMARY KEY, value TEXT NOT NULL) STRICT, WITHOUT ROWID;
INSERT INTO relaybus_meta VALUES('clock','a8390e57-9560-4c2d-a54f-1e4c1e6d905e time:[4026531834]');
INSERT INTO relaybus_meta VALUES('handed_back','5');
INSERT INTO relaybus_meta VALUES('schema_version','3');
DELETE FROM sqlite_sequence;
INSERT INTO sqlite_sequence VALUES('relaybus_sessions',3);
CREATE UNIQUE INDEX relaybus_ready_key ON relaybus_ready (handler, key) WHERE key IS NOT NULL;
CREATE INDEX relaybus_ready_moved ON relaybus_ready (seq) WHERE (claims > 0 OR moved = 1) AND key IS NULL;
CREATE INDEX relaybus_ready_failing ON relaybus_ready (handler, due_at, seq) WHERE attempts > 0 AND key IS NOT NULL;
CREATE INDEX relaybus_dead_at ON relaybus_dead (died_at);
CREATE INDEX relaybus_dead_kind ON relaybus_dead (handler, error_id, died_at, seq);
CREATE VIEW relaybus_new_events AS
  SELECT id, created_at, occurred_at, type, source, key, correlation, causation, payload, headers, handlers,
    0 AS due_at, unordered FROM relaybus_events WHERE 0;
CREATE TRIGGER relaybus_append INSTEAD OF INSERT ON relaybus_new_events BEGIN
  INSERT INTO relaybus_events (id, created_at, occurred_at, type, source, key, correlation, causation, payload, headers, handlers,
      unordered, due_at)
    VALUES (NEW.id, NEW.created_at, NEW.occurred_at, NEW.type, NEW.source, NEW.key, NEW.correlation, NEW.causation,
      NEW.payload, NEW.headers, NEW.handlers, NEW.unordered, nullif(NEW.due_at, NEW.created_at));
  INSERT INTO relaybus_ready (handler, due_at, seq, key)
    SELECT h.value, NEW.due_at, last_insert_rowid(), CASE WHEN NEW.unordered IS NULL THEN NEW.key END
    FROM json_each(NEW.handlers) h WHERE true ON CONFLICT DO NOTHING;
  INSERT INTO relaybus_waiting (handler, key, seq, due_at)
    SELECT h.value, NEW.key, last_insert_rowid(), NEW.due_at FROM json_each(NEW.handlers) h
    WHERE NEW.key IS NOT NULL AND NEW.unordered IS NULL AND NOT EXISTS (SELECT 1 FROM relaybus_ready r
      WHERE r.handler = h.value AND r.due_at = NEW.due_at AND r.seq = last_insert_rowid());
END;
CREATE VIEW relaybus_place AS
  SELECT handler, due_at, seq, claims, attempts, key, last_error, failures, moved FROM relaybus_ready WHERE 0;
CREATE TRIGGER relaybus_place_delivery INSTEAD OF INSERT ON relaybus_place BEGIN
  INSERT INTO relaybus_waiting (handler, key, seq, due_at, claims, attempts, last_error, failures)
    SELECT handler, key, seq, due_at, claims, attempts, last_error, failures FROM relaybus_ready
    WHERE handler = NEW.handler AND key = NEW.key AND session IS NULL AND seq > NEW.seq;
  DELETE FROM relaybus_ready
    WHERE handler = NEW.handler AND key = NEW.key AND session IS NULL AND seq > NEW.seq;
  INSERT INTO relaybus_ready (handler, due_at, seq, claims, attempts, key, last_error, failures, moved)
    VALUES (NEW.handler, NEW.due_at, NEW.seq, NEW.claims, NEW.attempts, NEW.key, NEW.last_error, NEW.failures, NEW.moved)
    ON CONFLICT DO NOTHING;
  INSERT INTO relaybus_waiting (handler, key, seq, due_at, claims, attempts, last_error, failures)
    SELECT NEW.handler, NEW.key, NEW.seq, NEW.due_at, NEW.claims, NEW.attempts, NEW.last_error, NEW.failures
    WHERE NEW.key IS NOT NULL AND NOT EXISTS (SELECT 1 FROM relaybus_ready r
      WHERE r.handler = NEW.handler AND r.due_at = NEW.due_at AND r.seq = NEW.seq);
END;
CREATE VIEW relaybus_known_events AS
  SELECT id, created_at, occurred_at, type, source, key, correlation, causation, payload, headers, handlers,
    0 AS due_at, unordered FROM relaybus_events WHERE 0;
CREATE TRIGGER relaybus_receive INSTEAD OF INSERT ON relaybus_known_events BEGIN
  INSERT INTO relaybus_events (id, created_at, occurred_at, type, source, key, correlation, causation, payload, headers, handlers,
      unordered, due_at)
    VALUES (NEW.id, NEW.created_at, NEW.occurred_at, NEW.type, NEW.source, NEW.key, NEW.correlation, NEW.causation,
      NEW.payload, NEW.headers, '[]', NEW.unordered, nullif(NEW.due_at, NEW.created_at)) ON CONFLICT (id) DO NOTHING;
  INSERT INTO relaybus_place (handler, due_at, seq, claims, attempts, key, moved)
    SELECT h.value, NEW.due_at, e.seq, 0, 0, CASE WHEN e.unordered IS NULL THEN e.key END,
      NEW.due_at <> coalesce(e.due_at, e.created_at)
    FROM relaybus_events e CROSS JOIN json_each(NEW.handlers) h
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
  INSERT INTO relaybus_ready (handler, due_at, seq, claims, attempts, key, last_error, failures, session)
    SELECT handler, due_at, seq, claims, attempts, key, last_error, failures, CASE WHEN NEW.next IS NOT NULL AND claims = 0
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
