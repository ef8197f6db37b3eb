PRAGMA foreign_keys=OFF;
BEGIN TRANSACTION;
CREATE TABLE relaybus_events (
  seq INTEGER PRIMARY KEY, id BLOB NOT NULL UNIQUE, created_at INTEGER NOT NULL, occurred_at INTEGER, type TEXT NOT NULL,
  source TEXT, key TEXT, correlation BLOB, causation BLOB, payload TEXT NOT NULL, headers TEXT NOT NULL,
  handlers TEXT NOT NULL, unordered INTEGER, due_at INTEGER, removed TEXT, handed_over TEXT) STRICT;
INSERT INTO relaybus_events VALUES(501,X'01a2fd23251873f885ba2ef63bfd9118',1799543268631272,NULL,'row.imported.v1','writer',NULL,NULL,NULL,'{}','{}','["importer"]',NULL,NULL,NULL,NULL);
INSERT INTO relaybus_events VALUES(502,X'01a2fd23251873f885ba2ef63c9e47e7',1799543268631272,NULL,'row.imported.v1','writer',NULL,NULL,NULL,'{}','{}','["importer"]',NULL,NULL,NULL,NULL);
INSERT INTO relaybus_events VALUES(503,X'01a2fd23251873f885ba2ef63d2dfbb9',1799543268631272,NULL,'row.imported.v1','writer',NULL,NULL,NULL,'{}','{}','["importer"]',NULL,NULL,NULL,NULL);
INSERT INTO relaybus_events VALUES(504,X'00636f6d706c657465642d756e6b65796564',1799543270139319,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":0,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL,NULL,NULL);
INSERT INTO relaybus_events VALUES(505,X'0000636f6d706c657465642d6b65796564',1799543270142165,NULL,'entry.booked.v1','writer','pending',NULL,NULL,'{"position":1,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL,NULL,NULL);
INSERT INTO relaybus_events VALUES(506,X'0000696e626f782d636f6d706c65746564',1799543270143221,1799543270143172,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":2,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé","relaybus-received":"true"}','["ledger","mailer"]',NULL,NULL,NULL,NULL);
INSERT INTO relaybus_events VALUES(507,X'00646561642d756e6b65796564',1799543270143890,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":3,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL,NULL,NULL);
INSERT INTO relaybus_events VALUES(508,X'00646561642d6b65796564',1799543270144535,NULL,'entry.booked.v1','writer','dead',NULL,NULL,'{"position":4,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL,NULL,NULL);
INSERT INTO relaybus_events VALUES(509,X'007265747279696e672d756e6b65796564',1799543270145327,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":5,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL,NULL,NULL);
INSERT INTO relaybus_events VALUES(510,X'007265747279696e672d6b65796564',1799543270146237,NULL,'entry.booked.v1','writer','retrying',NULL,NULL,'{"position":6,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL,NULL,NULL);
INSERT INTO relaybus_events VALUES(511,X'0000626568696e642d7265747279696e67',1799543270147129,NULL,'entry.booked.v1','writer','retrying',NULL,NULL,'{"position":7,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL,NULL,NULL);
INSERT INTO relaybus_events VALUES(512,X'007061757365642d31',1799543270191251,NULL,'entry.booked.v1','writer','paused',NULL,NULL,'{"position":8,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL,NULL,NULL);
INSERT INTO relaybus_events VALUES(513,X'007061757365642d32',1799543270192354,NULL,'entry.booked.v1','writer','paused',NULL,NULL,'{"position":9,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL,NULL,NULL);
INSERT INTO relaybus_events VALUES(514,X'00696e2d666c696768742d756e6b65796564',1799543270193109,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":10,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL,NULL,NULL);
INSERT INTO relaybus_events VALUES(515,X'0000696e2d666c696768742d6b65796564',1799543270193790,NULL,'entry.booked.v1','writer','in-flight',NULL,NULL,'{"position":11,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL,NULL,NULL);
INSERT INTO relaybus_events VALUES(516,X'00626568696e642d696e2d666c69676874',1799543270194430,NULL,'entry.booked.v1','writer','in-flight',NULL,NULL,'{"position":12,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL,NULL,NULL);
INSERT INTO relaybus_events VALUES(517,X'0070656e64696e672d33',1799543270254891,NULL,'entry.booked.v1','writer','pending',NULL,NULL,'{"position":13,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL,NULL,NULL);
INSERT INTO relaybus_events VALUES(518,X'0070656e64696e672d31',1799543270256561,NULL,'entry.booked.v1','writer','pending',NULL,NULL,'{"position":14,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL,NULL,NULL);
INSERT INTO relaybus_events VALUES(519,X'0070656e64696e672d32',1799543270257534,NULL,'entry.booked.v1','writer','pending',NULL,NULL,'{"position":15,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL,NULL,NULL);
INSERT INTO relaybus_events VALUES(520,X'0193d2b11c407c3a9f552a41c0e7d8b1',1799543270258339,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":16,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL,NULL,NULL);
INSERT INTO relaybus_events VALUES(521,X'00696e626f782d70656e64696e67',1799543270259320,1799543270259262,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":17,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé","relaybus-received":"true"}','["ledger","mailer"]',NULL,NULL,NULL,NULL);
INSERT INTO relaybus_events VALUES(522,X'000064656c617965642d756e6b65796564',1799543270260218,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":18,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,64871543270260218,NULL,NULL);
INSERT INTO relaybus_events VALUES(523,X'0064656c617965642d6b65796564',1799543270261463,NULL,'entry.booked.v1','writer','delayed',NULL,NULL,'{"position":19,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,64871543270261463,NULL,NULL);
INSERT INTO relaybus_events VALUES(524,X'00626568696e642d64656c61796564',1799543270262421,NULL,'entry.booked.v1','writer','delayed',NULL,NULL,'{"position":20,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL,NULL,NULL);
INSERT INTO relaybus_events VALUES(525,X'0064656c617965642d756e6f726465726564',1799543270263429,NULL,'entry.booked.v1','writer','unordered',NULL,NULL,'{"position":21,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',1,64871543270263429,NULL,NULL);
CREATE TABLE relaybus_ready (
  handler TEXT NOT NULL, due_at INTEGER NOT NULL, seq INTEGER NOT NULL, claims INTEGER NOT NULL DEFAULT 0,
  attempts INTEGER NOT NULL DEFAULT 0, session INTEGER, key TEXT, last_error TEXT, failures TEXT, moved INTEGER,
  PRIMARY KEY (handler, due_at, seq)) STRICT, WITHOUT ROWID;
INSERT INTO relaybus_ready VALUES('ledger',1799543270191251,512,0,0,NULL,'paused',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',1799543270193109,514,0,0,1799543270231,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',1799543270193790,515,0,0,1799543270231,'in-flight',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',1799543270254891,517,0,0,NULL,'pending',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',1799543270258339,520,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',1799543270259320,521,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',43783822124906265,509,1,1,NULL,NULL,'{"name":"Error","message":"bank answered 503","attempts":1}','["[1799543270172873,\"bank answered 503\"]"]',0);
INSERT INTO relaybus_ready VALUES('ledger',58496520400317826,510,1,1,NULL,'retrying','{"name":"Error","message":"bank answered 503","attempts":1}','["[1799543270176531,\"bank answered 503\"]"]',0);
INSERT INTO relaybus_ready VALUES('ledger',64871543270260218,522,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',64871543270261463,523,0,0,NULL,'delayed',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',64871543270263429,525,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',9223372036854775807,508,-1,0,NULL,'dead',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',1799543270191251,512,0,0,NULL,'paused',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',1799543270193109,514,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',1799543270193790,515,0,0,NULL,'in-flight',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',1799543270254891,517,0,0,NULL,'pending',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',1799543270258339,520,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',1799543270259320,521,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',64871543270260218,522,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',64871543270261463,523,0,0,NULL,'delayed',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',64871543270263429,525,0,0,NULL,NULL,NULL,NULL,0);
CREATE TABLE relaybus_waiting (
  handler TEXT NOT NULL, key TEXT NOT NULL, seq INTEGER NOT NULL, due_at INTEGER NOT NULL,
  claims INTEGER NOT NULL DEFAULT 0, attempts INTEGER NOT NULL DEFAULT 0, last_error TEXT, failures TEXT,
  PRIMARY KEY (handler, key, seq)) STRICT, WITHOUT ROWID;
INSERT INTO relaybus_waiting VALUES('ledger','delayed',524,1799543270262421,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('ledger','in-flight',516,1799543270194430,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('ledger','paused',513,1799543270192354,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('ledger','pending',518,1799543270256561,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('ledger','pending',519,1799543270257534,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('ledger','retrying',511,1799543270147129,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('mailer','delayed',524,1799543270262421,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('mailer','in-flight',516,1799543270194430,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('mailer','paused',513,1799543270192354,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('mailer','pending',518,1799543270256561,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('mailer','pending',519,1799543270257534,0,0,NULL,NULL);
CREATE TABLE relaybus_dead (
  seq INTEGER NOT NULL, handler TEXT NOT NULL, key TEXT, due_at INTEGER NOT NULL, claims INTEGER NOT NULL,
  attempts INTEGER NOT NULL, died_at INTEGER NOT NULL, last_error TEXT, failures TEXT, error_id INTEGER NOT NULL DEFAULT 0,
  announced INTEGER, PRIMARY KEY (seq, handler)) STRICT, WITHOUT ROWID;
INSERT INTO relaybus_dead VALUES(501,'importer',NULL,1799543268631272,1,1,1799543269462667,'{"name":"NonRetryableError","message":"the handler gave up without a retry: row is malformed","code":"RELAYBUS_NON_RETRYABLE"}','["[1799543269462667,\"the handler gave up without a retry: row is malformed\"]"]',-1321453090,NULL);
INSERT INTO relaybus_dead VALUES(502,'importer',NULL,1799543268631272,1,1,1799543269462667,'{"name":"NonRetryableError","message":"the handler gave up without a retry: row is malformed","code":"RELAYBUS_NON_RETRYABLE"}','["[1799543269462667,\"the handler gave up without a retry: row is malformed\"]"]',-1321453090,NULL);
INSERT INTO relaybus_dead VALUES(503,'importer',NULL,1799543268631272,1,1,1799543269465214,'{"name":"NonRetryableError","message":"the handler gave up without a retry: row is malformed","code":"RELAYBUS_NON_RETRYABLE"}','["[1799543269465214,\"the handler gave up without a retry: row is malformed\"]"]',-1321453090,NULL);
INSERT INTO relaybus_dead VALUES(507,'ledger',NULL,1799543270143890,1,1,1799543270164958,'{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}','["[1799543270164958,\"the handler gave up without a retry: account is closed\"]"]',-511527012,NULL);
INSERT INTO relaybus_dead VALUES(508,'ledger','dead',1799543270144535,1,1,1799543270168521,'{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}','["[1799543270168521,\"the handler gave up without a retry: account is closed\"]"]',-511527012,NULL);
CREATE TABLE relaybus_sessions (
  id INTEGER PRIMARY KEY AUTOINCREMENT, owner TEXT NOT NULL, expires_at INTEGER NOT NULL, handlers TEXT) STRICT;
INSERT INTO relaybus_sessions VALUES(1799543270231,'writer-9717692106322361591e0f086c6d5fda',1051401424,'["importer","ledger","mailer"]');
CREATE TABLE relaybus_pauses (
  handler TEXT NOT NULL, tenant TEXT NOT NULL DEFAULT '', key TEXT NOT NULL, until INTEGER, since INTEGER NOT NULL,
  actor TEXT NOT NULL, reason TEXT NOT NULL, PRIMARY KEY (handler, tenant, key)) STRICT;
INSERT INTO relaybus_pauses VALUES('mailer','','',NULL,1799543270185386,'maria','maintenance');
INSERT INTO relaybus_pauses VALUES('ledger','','paused',NULL,1799543270189646,'maria','maintenance');
CREATE TABLE relaybus_actions (
  number INTEGER PRIMARY KEY, plan TEXT NOT NULL UNIQUE, steps INTEGER NOT NULL DEFAULT 0, count INTEGER NOT NULL DEFAULT 0,
  finished INTEGER NOT NULL DEFAULT 0, body TEXT NOT NULL DEFAULT '') STRICT;
INSERT INTO relaybus_actions VALUES(1,'04546508c74c0058b146fe87e729b8fd',1,500,0,'{"plan":"04546508c74c0058b146fe87e729b8fd","plannedAt":1799543269469762,"action":{"do":"discard","selection":{"handler":"importer","error":null,"event":null,"eventType":null,"key":null,"since":null,"until":1799543269469762}},"planned":503,"deletes":503,"stopped":null,"actor":"maria","continuedBy":null,"reason":"bad import","at":1799543269494406,"updatedAt":1799543269494438,"place":"o_-1321453090_1799543269459016_500_","selected":500,"lastDueAt":null,"tried":[],"stage":"none","types":[],"takesWaiting":false,"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO relaybus_actions VALUES(2,'577944588805fd7aa9003a62e1813170',1,1,1,'{"plan":"577944588805fd7aa9003a62e1813170","plannedAt":1799543270183217,"action":{"do":"pause","handler":"mailer","key":null},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"maintenance","at":1799543270185386,"updatedAt":1799543270185578,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"none","types":[],"takesWaiting":false,"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO relaybus_actions VALUES(3,'603c29e7c970b90e7a0367b94b9f99ed',1,1,1,'{"plan":"603c29e7c970b90e7a0367b94b9f99ed","plannedAt":1799543270187544,"action":{"do":"pause","handler":"ledger","key":"paused"},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"maintenance","at":1799543270189646,"updatedAt":1799543270189662,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"none","types":[],"takesWaiting":false,"ownsPause":false,"uncounted":0,"passBeganAt":null}');
CREATE TABLE relaybus_reports (
  kind INTEGER NOT NULL, at INTEGER NOT NULL, name TEXT NOT NULL, body TEXT NOT NULL, PRIMARY KEY (kind, at, name)) STRICT;
INSERT INTO relaybus_reports VALUES(9,0,'','1799543270226371');
INSERT INTO relaybus_reports VALUES(5,1799543220000000,'97176921','{"importer":{"handled":0,"failed":0,"dead":503,"deadByError":{"b13c39de":503},"wait":[0,0,0,0,0,0,0,30,74,142,257],"run":[503],"waiting":0,"oldest":0.0},"ledger":{"handled":3,"failed":2,"dead":2,"deadByError":{"e182b79c":2},"wait":[0,0,0,0,2,5],"run":[7],"waiting":0,"oldest":0.0},"mailer":{"handled":8,"failed":0,"dead":0,"deadByError":{},"wait":[0,0,0,0,2,5,1],"run":[8],"waiting":0,"oldest":0.0}}');
INSERT INTO relaybus_reports VALUES(1,1799543270229860,'97176921','{"id":"writer-97176921","service":"writer","version":null,"host":"vm","process":25808,"startedAt":1799543270229860,"seenAt":1799543270232906,"hasStopped":false,"slots":2,"running":0,"pollInterval":1.0,"lease":5.0,"retention":[],"handlers":{"importer":{"policy":{"events":["row.imported.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":2,"running":0,"free":2},"ledger":{"policy":{"events":["entry.booked.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":2,"running":0,"free":2,"progressed":true},"mailer":{"policy":{"events":["entry.booked.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":2,"running":0,"free":2,"progressed":true}},"longRuns":[]}');
CREATE TABLE relaybus_event_completions (seq INTEGER PRIMARY KEY, completed_at INTEGER NOT NULL) STRICT;
CREATE TABLE relaybus_completed_deliveries (
  seq INTEGER NOT NULL, handler TEXT NOT NULL, key TEXT, due_at INTEGER NOT NULL, claims INTEGER NOT NULL,
  attempts INTEGER NOT NULL, completed_at INTEGER NOT NULL, last_error TEXT,
  PRIMARY KEY (seq, handler)) STRICT, WITHOUT ROWID;
INSERT INTO relaybus_completed_deliveries VALUES(504,'ledger',NULL,1799543270139319,0,0,1799543270154736,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(504,'mailer',NULL,1799543270139319,0,0,1799543270154736,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(505,'ledger','pending',1799543270142165,0,0,1799543270158116,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(505,'mailer','pending',1799543270142165,0,0,1799543270158116,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(506,'ledger',NULL,1799543270143221,0,0,1799543270160595,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(506,'mailer',NULL,1799543270143221,0,0,1799543270160595,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(507,'mailer',NULL,1799543270143890,0,0,1799543270163164,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(508,'mailer','dead',1799543270144535,0,0,1799543270167688,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(509,'mailer',NULL,1799543270145327,0,0,1799543270172102,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(510,'mailer','retrying',1799543270146237,0,0,1799543270175586,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(511,'mailer','retrying',1799543270147129,0,0,1799543270179674,NULL);
CREATE TABLE relaybus_meta (name TEXT PRIMARY KEY, value TEXT NOT NULL) STRICT, WITHOUT ROWID;
INSERT INTO relaybus_meta VALUES('clock','eb7690a6-1bf5-4c2c-9857-a26940782ea3 time:[4026531834]');
INSERT INTO relaybus_meta VALUES('details subscription entry.booked.v1 ledger','{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO relaybus_meta VALUES('details subscription entry.booked.v1 mailer','{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO relaybus_meta VALUES('details subscription row.imported.v1 importer','{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO relaybus_meta VALUES('handed_back','5');
INSERT INTO relaybus_meta VALUES('revision','6');
INSERT INTO relaybus_meta VALUES('schema_version','5');
INSERT INTO relaybus_meta VALUES('session:writer-9717692106322361591e0f086c6d5fda','6');
INSERT INTO relaybus_meta VALUES('subscription entry.booked.v1 ledger','[1,1799543270228074]');
INSERT INTO relaybus_meta VALUES('subscription entry.booked.v1 mailer','[1,1799543270228074]');
INSERT INTO relaybus_meta VALUES('subscription row.imported.v1 importer','[1,1799543270228074]');
INSERT INTO relaybus_meta VALUES('subscriptions','565112105429415285');
CREATE TABLE features_events (
  seq INTEGER PRIMARY KEY, id BLOB NOT NULL UNIQUE, created_at INTEGER NOT NULL, occurred_at INTEGER, type TEXT NOT NULL,
  source TEXT, key TEXT, correlation BLOB, causation BLOB, payload TEXT NOT NULL, headers TEXT NOT NULL,
  handlers TEXT NOT NULL, unordered INTEGER, due_at INTEGER, removed TEXT, handed_over TEXT) STRICT;
INSERT INTO features_events VALUES(1,X'00657261736564',1799543270354082,NULL,'secret.stored.v1','writer',NULL,NULL,NULL,'"erased"','{"relaybus-erased":"true"}','["vault"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(2,X'00646561642d657261736564',1799543270361440,NULL,'secret.stored.v1','writer',NULL,NULL,NULL,'"erased"','{"relaybus-erased":"true"}','["vault"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(3,X'006e6f74652d31',1799543270414081,NULL,'note.added.v1','writer','notes',NULL,NULL,'{}','{}','[]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(4,X'006e6f74652d32',1799543270431367,NULL,'note.added.v1','writer','notes',NULL,NULL,'{}','{}','[]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(5,X'006e6f74652d64656c61796564',1799543270432527,NULL,'note.added.v1','writer',NULL,NULL,NULL,'{}','{}','[]',NULL,64871543270432527,NULL,NULL);
INSERT INTO features_events VALUES(6,X'00646561642d7061726b6564',1799543270576517,NULL,'account.changed.v1','writer','parked',NULL,NULL,'{}','{}','["accounts"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(7,X'0000626568696e642d7061726b65642d31',1799543270578431,NULL,'account.changed.v1','writer','parked',NULL,NULL,'{}','{}','["accounts"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(8,X'0000626568696e642d7061726b65642d32',1799543270579390,NULL,'account.changed.v1','writer','parked',NULL,NULL,'{}','{}','["accounts"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(9,X'00706f7374706f6e6564',1799543270580472,NULL,'account.changed.v1','writer',NULL,NULL,NULL,'{}','{}','["accounts"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(10,X'00676976656e2d7570',1799543270581513,NULL,'account.changed.v1','writer',NULL,NULL,NULL,'{}','{}','["accounts"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(11,X'006c696d69746564',1799543270582454,NULL,'call.requested.v1','writer',NULL,NULL,NULL,'{}','{}','["calls"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(12,X'0074656e616e742d6c696d69746564',1799543270583481,NULL,'text.requested.v1','writer',NULL,NULL,NULL,'{"account":"acmé"}','{"relaybus-priority":"normal","relaybus-tenant":"acmé"}','["texts"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(13,X'006f746865722d74656e616e74',1799543270648383,NULL,'text.requested.v1','writer',NULL,NULL,NULL,'{"account":"globex"}','{"relaybus-priority":"normal","relaybus-tenant":"globex"}','["texts"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(14,X'006e6f74652d33',1799543270649701,NULL,'note.added.v1','writer','notes',NULL,NULL,'{}','{}','["projection"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(15,X'007365616c6564',1799543270650765,NULL,'secret.stored.v1','writer',NULL,NULL,NULL,'"}\"😀 \"\\drow\"\\ s''ëoZ\":\"drow\"{"','{"relaybus-sealed":"true"}','["vault","archive"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(16,X'007368617265642d6964',1799543270651738,NULL,'account.changed.v1','writer',NULL,NULL,NULL,'{}','{}','["accounts"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(17,X'007368617265642d69644030613234616436316332353632613535',1799543270675609,NULL,'account.changed.v1','other',NULL,X'007368617265642d6964',NULL,'{}','{"relaybus-original-id":"shared-id"}','["accounts"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(18,X'006c6f772d31',1799543270688930,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"low","account":"acmé"}','{"relaybus-priority":"low","relaybus-tenant":"acmé"}','["mails"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(19,X'006c6f772d32',1799543270690148,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"low","account":"acmé"}','{"relaybus-priority":"low","relaybus-tenant":"acmé"}','["mails"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(20,X'006c6f772d33',1799543270691158,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"low","account":"acmé"}','{"relaybus-priority":"low","relaybus-tenant":"acmé"}','["mails"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(21,X'006c6f772d34',1799543270692084,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"low","account":"acmé"}','{"relaybus-priority":"low","relaybus-tenant":"acmé"}','["mails"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(22,X'0062756c6b2d31',1799543270692948,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"normal","account":"acmé"}','{"relaybus-priority":"normal","relaybus-tenant":"acmé"}','["mails"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(23,X'0062756c6b2d32',1799543270693817,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"normal","account":"acmé"}','{"relaybus-priority":"normal","relaybus-tenant":"acmé"}','["mails"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(24,X'0062756c6b2d33',1799543270694823,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"normal","account":"acmé"}','{"relaybus-priority":"normal","relaybus-tenant":"acmé"}','["mails"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(25,X'0062756c6b2d34',1799543270695794,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"normal","account":"acmé"}','{"relaybus-priority":"normal","relaybus-tenant":"acmé"}','["mails"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(26,X'0073696e676c652d31',1799543270696683,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"normal","account":"globex"}','{"relaybus-priority":"normal","relaybus-tenant":"globex"}','["mails"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(27,X'00686967682d31',1799543270697535,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"high","account":"acmé"}','{"relaybus-priority":"high","relaybus-tenant":"acmé"}','["mails"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(28,X'00726563757272696e673a7265706f72743a323032372d30312d31305430313a30373a35345a',1799543274066276,1799543274000000,'report.due.v1','relaybus','recurring:report',NULL,NULL,'{}','{}','["reports"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(29,X'0000726566756e642d7265636569766564',1799543274109233,1799543274109210,'refund.issued.v1','partner','received:refund.issued.v1',NULL,NULL,'{}','{"relaybus-received":"true"}','[]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(30,X'00726566756e642d6d6973736564',1799543274148380,NULL,'refund.issued.v1','writer','refunds',NULL,NULL,'{}','{}','[]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(31,X'00726566756e642d726f75746564',1799543274224453,NULL,'refund.issued.v1','writer','refunds',NULL,NULL,'{}','{}','["relaybus.transport:broker:refunds"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(32,X'0070617263656c2d6c6f7374',1799543276327518,NULL,'parcel.sent.v1','relaybus','parcels',NULL,NULL,'{}','{}','["couriers"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(33,X'0070617263656c2d657261736564',1799543276341578,NULL,'parcel.sent.v1','relaybus','forgotten',NULL,NULL,'"erased"','{"relaybus-erased":"true"}','["couriers"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(34,X'00646561642d6c657474657265643a63363438323531303363663135356135386238663539393232316431383738303a31',1799543276419007,1799543276408524,'relaybus.dead-lettered.v1','relaybus','parcels',X'0070617263656c2d6c6f7374',X'0070617263656c2d6c6f7374','{"handler":"couriers","eventId":"parcel-lost","eventType":"parcel.sent.v1","key":"parcels","attempts":1,"error":{"name":"NonRetryableError","message":"the handler gave up without a retry: address is unknown","code":"RELAYBUS_NON_RETRYABLE"},"diedAt":1799543276408524,"isParked":true}','{}','["alerts"]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(35,X'0077656967686564',1799543276699498,NULL,'crate.weighed.v1','relaybus',NULL,NULL,NULL,'{}','{}','["scales"]',NULL,NULL,replace('scales\n','\n',char(10)),NULL);
INSERT INTO features_events VALUES(36,X'006c6162656c6c6564',1799543276716728,NULL,'crate.labelled.v1','relaybus',NULL,NULL,NULL,'{}','{}','[]',NULL,NULL,NULL,NULL);
INSERT INTO features_events VALUES(37,X'006c6f61646564',1799543276719509,NULL,'crate.loaded.v1','relaybus',NULL,NULL,NULL,'{}','{}','[]',NULL,NULL,NULL,NULL);
CREATE TABLE features_ready (
  handler TEXT NOT NULL, due_at INTEGER NOT NULL, seq INTEGER NOT NULL, claims INTEGER NOT NULL DEFAULT 0,
  attempts INTEGER NOT NULL DEFAULT 0, session INTEGER, key TEXT, last_error TEXT, failures TEXT, moved INTEGER,
  PRIMARY KEY (handler, due_at, seq)) STRICT, WITHOUT ROWID;
INSERT INTO features_ready VALUES('accounts',1799543270651738,16,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('accounts',1799543270675609,17,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('accounts',64871543270595420,9,1,0,NULL,NULL,'{"name":"PostponedError","message":"the handler postponed the delivery by 63072000000s","code":"RELAYBUS_POSTPONED","attempts":0}','["[1799543270595481,\"the handler postponed the delivery by 63072000000s\"]"]',0);
INSERT INTO features_ready VALUES('accounts',9223372036854775807,6,-1,0,NULL,'parked',NULL,NULL,0);
INSERT INTO features_ready VALUES('calls',1799543270582454,11,2,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('couriers',9223372036854775807,32,-1,0,NULL,'parcels',NULL,NULL,1);
INSERT INTO features_ready VALUES('mails',1799543270688930,18,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('mails',1799543270690148,19,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('mails',1799543270691158,20,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('mails',1799543270692084,21,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('mails',1799543270692948,22,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('mails',1799543270693817,23,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('mails',1799543270694823,24,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('mails',1799543270695794,25,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('mails',1799543270696683,26,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('mails',1799543270697535,27,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('projection',1799543270649701,14,0,0,NULL,'notes',NULL,NULL,0);
INSERT INTO features_ready VALUES('relaybus.transport:broker:refunds',1799543274224453,31,0,0,NULL,'refunds',NULL,NULL,0);
INSERT INTO features_ready VALUES('texts',1799543270583481,12,1,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('texts',1799543270648383,13,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('vault',1799543270650765,15,0,0,NULL,NULL,NULL,NULL,0);
CREATE TABLE features_waiting (
  handler TEXT NOT NULL, key TEXT NOT NULL, seq INTEGER NOT NULL, due_at INTEGER NOT NULL,
  claims INTEGER NOT NULL DEFAULT 0, attempts INTEGER NOT NULL DEFAULT 0, last_error TEXT, failures TEXT,
  PRIMARY KEY (handler, key, seq)) STRICT, WITHOUT ROWID;
INSERT INTO features_waiting VALUES('accounts','parked',7,1799543270578431,0,0,NULL,NULL);
INSERT INTO features_waiting VALUES('accounts','parked',8,1799543270579390,0,0,NULL,NULL);
CREATE TABLE features_dead (
  seq INTEGER NOT NULL, handler TEXT NOT NULL, key TEXT, due_at INTEGER NOT NULL, claims INTEGER NOT NULL,
  attempts INTEGER NOT NULL, died_at INTEGER NOT NULL, last_error TEXT, failures TEXT, error_id INTEGER NOT NULL DEFAULT 0,
  announced INTEGER, PRIMARY KEY (seq, handler)) STRICT, WITHOUT ROWID;
INSERT INTO features_dead VALUES(2,'vault',NULL,1799543270361440,1,1,1799543270386696,'{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}','["[1799543270386696,\"the handler gave up without a retry: account is closed\"]"]',275133076,NULL);
INSERT INTO features_dead VALUES(6,'accounts','parked',1799543270576517,1,1,1799543270595481,'{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}','["[1799543270595481,\"the handler gave up without a retry: account is closed\"]"]',-943723283,NULL);
INSERT INTO features_dead VALUES(10,'accounts',NULL,12262394606735195,4,2,1799543270641663,'{"name":"Error","message":"bank answered 503"}','["[1799543270595481,\"bank answered 503\"]","[1799543270630357,\"bank answered 503\"]"]',-1763615097,NULL);
INSERT INTO features_dead VALUES(32,'couriers','parcels',1799543276377741,1,1,1799543276408524,'{"name":"NonRetryableError","message":"the handler gave up without a retry: address is unknown","code":"RELAYBUS_NON_RETRYABLE"}','["[1799543276408524,\"the handler gave up without a retry: address is unknown\"]"]',953856037,1);
CREATE TABLE features_sessions (
  id INTEGER PRIMARY KEY AUTOINCREMENT, owner TEXT NOT NULL, expires_at INTEGER NOT NULL, handlers TEXT) STRICT;
CREATE TABLE features_pauses (
  handler TEXT NOT NULL, tenant TEXT NOT NULL DEFAULT '', key TEXT NOT NULL, until INTEGER, since INTEGER NOT NULL,
  actor TEXT NOT NULL, reason TEXT NOT NULL, PRIMARY KEY (handler, tenant, key)) STRICT;
INSERT INTO features_pauses VALUES('projection','','',NULL,1799543270701321,'maria','a backfill is adding past events');
INSERT INTO features_pauses VALUES('relaybus.transport:broker:refunds','','',NULL,1799543274231654,'maria','a backfill is adding past events');
CREATE TABLE features_actions (
  number INTEGER PRIMARY KEY, plan TEXT NOT NULL UNIQUE, steps INTEGER NOT NULL DEFAULT 0, count INTEGER NOT NULL DEFAULT 0,
  finished INTEGER NOT NULL DEFAULT 0, body TEXT NOT NULL DEFAULT '') STRICT;
INSERT INTO features_actions VALUES(1,'7629bb97951b38f1666fbe227b29f1e0',5,0,1,'{"plan":"7629bb97951b38f1666fbe227b29f1e0","plannedAt":1799543270546489,"action":{"do":"unsubscribe","handler":"retired","eventType":null,"discard":true},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1799543270557425,"updatedAt":1799543270571572,"place":null,"selected":1,"lastDueAt":null,"tried":[],"stage":"none","types":[],"takesWaiting":false,"ownsPause":false,"uncounted":0,"passBeganAt":0}');
INSERT INTO features_actions VALUES(2,'3427e3fbff76861277dc5d01de5313cc',1,1,1,'{"plan":"3427e3fbff76861277dc5d01de5313cc","plannedAt":1799543270612801,"action":{"do":"runRetries","selection":{"handler":"accounts","error":null,"message":"503","eventType":null,"key":null,"since":null,"until":null},"first":null,"spread":null},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1799543270615708,"updatedAt":1799543270615728,"place":null,"selected":1,"lastDueAt":1799543270615728,"tried":["accounts#given-up"],"stage":"none","types":[],"takesWaiting":false,"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO features_actions VALUES(3,'24e43c31c38711dcb74e3bb57113f5b3',1,1,1,'{"plan":"24e43c31c38711dcb74e3bb57113f5b3","plannedAt":1799543270635608,"action":{"do":"giveUpRetries","selection":{"handler":"accounts","error":null,"message":"503","eventType":null,"key":null,"since":null,"until":null}},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1799543270641648,"updatedAt":1799543270641663,"place":null,"selected":1,"lastDueAt":null,"tried":[],"stage":"none","types":[],"takesWaiting":false,"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO features_actions VALUES(4,'42f23c17d30606d929a9e7e5509cf922',1,1,0,'{"plan":"42f23c17d30606d929a9e7e5509cf922","plannedAt":1799543270698476,"action":{"do":"backfill","handler":"projection","since":null},"planned":0,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"new projection","at":1799543270701321,"updatedAt":1799543270701344,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"paused","types":[],"takesWaiting":false,"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO features_actions VALUES(5,'16b1219c3d35ab7083202253ba764bbb',4,3,1,'{"plan":"16b1219c3d35ab7083202253ba764bbb","plannedAt":1799543271412253,"action":{"do":"backfill","handler":"archive","since":null},"planned":0,"deletes":0,"stopped":null,"actor":"maria","continuedBy":"relaybus-5e14feef","reason":"on call","at":1799543271417609,"updatedAt":1799543273431666,"place":null,"selected":27,"lastDueAt":null,"tried":[],"stage":"none","types":["secret.stored.v1"],"oldestAt":1799543270354082,"takesWaiting":false,"ownsPause":true,"uncounted":2,"skipped":2,"passBeganAt":null}');
INSERT INTO features_actions VALUES(6,'c1dce618518f8213dc4ba41b95c80f2f',2,1,0,'{"plan":"c1dce618518f8213dc4ba41b95c80f2f","plannedAt":1799543274227526,"action":{"do":"backfill","handler":"relaybus.transport:broker:refunds","since":null},"planned":0,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"new route","at":1799543274231654,"updatedAt":1799543274844845,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"scanning","types":["refund.issued.v1"],"sources":["writer"],"takesWaiting":true,"ownsPause":true,"uncounted":1,"passBeganAt":null}');
INSERT INTO features_actions VALUES(7,'29620e7152f83888fe7e7ae6519dce79',1,0,1,'{"plan":"29620e7152f83888fe7e7ae6519dce79","plannedAt":1799543276533270,"action":{"do":"clearRetention","setting":"dead=30d"},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1799543276538218,"updatedAt":1799543276538240,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"none","types":[],"takesWaiting":false,"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO features_actions VALUES(8,'72321bc87ee7f70547b7d17393b6cc74',4,0,1,'{"plan":"72321bc87ee7f70547b7d17393b6cc74","plannedAt":1799543276547969,"action":{"do":"eraseKey","key":"forgotten"},"planned":0,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1799543276556418,"updatedAt":1799543276571462,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"none","types":[],"takesWaiting":false,"ownsPause":false,"uncounted":0,"passBeganAt":null,"erasure":{"until":1799543276559998,"timersLeft":0,"timers":0,"events":1,"scanned":1,"uncounted":0,"countedUntil":0,"waitsFor":null,"leavesOwnEvent":false}}');
INSERT INTO features_actions VALUES(9,'aeda04926303c60ff2627db69fa86246',1,1,1,'{"plan":"aeda04926303c60ff2627db69fa86246","plannedAt":1799543278815917,"action":{"do":"discard","selection":{"handler":"scales","error":null,"event":null,"eventType":null,"key":null,"since":null,"until":1799543278815917}},"planned":1,"deletes":1,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1799543278822280,"updatedAt":1799543278822300,"place":null,"selected":1,"lastDueAt":null,"tried":[],"stage":"none","types":[],"takesWaiting":false,"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO features_actions VALUES(10,'719505213f763dc757a7f51cd373998f',2,0,1,'{"plan":"719505213f763dc757a7f51cd373998f","plannedAt":1799543279113696,"action":{"do":"cancelTimer","name":"cancelled"},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"paid","at":1799543279113736,"updatedAt":1799543279122496,"place":null,"selected":1,"lastDueAt":null,"tried":[],"stage":"none","types":[],"takesWaiting":false,"ownsPause":false,"uncounted":0,"passBeganAt":null}');
CREATE TABLE features_reports (
  kind INTEGER NOT NULL, at INTEGER NOT NULL, name TEXT NOT NULL, body TEXT NOT NULL, PRIMARY KEY (kind, at, name)) STRICT;
INSERT INTO features_reports VALUES(9,0,'payloads=none','{"setting":{"payloads":"none"},"service":"writer","renewedAt":1799543270362836}');
INSERT INTO features_reports VALUES(9,0,'','1799543270402646');
INSERT INTO features_reports VALUES(9,0,'payloads=all','{"setting":{"payloads":"all"},"service":"writer","renewedAt":1799543270520157}');
INSERT INTO features_reports VALUES(2,1799543270539935,'a833bdcd','{"id":"writer-a833bdcd","service":"writer","version":null,"host":"vm","process":25833,"startedAt":1799543270537037,"seenAt":1799543270539935,"hasStopped":true,"slots":10,"running":0,"pollInterval":1.0,"lease":30.0,"retention":["payloads=all"],"handlers":{"accounts":{"policy":{"events":["account.changed.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"calls":{"policy":{"events":["call.requested.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"mails":{"policy":{"events":["mail.requested.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"projection":{"policy":{"events":["note.added.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"retired":{"policy":{"events":["call.requested.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"texts":{"policy":{"events":["text.requested.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"vault":{"policy":{"events":["secret.stored.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10}},"longRuns":[]}');
INSERT INTO features_reports VALUES(5,1799543220000000,'5e14feef','{"archive":{"handled":1,"failed":0,"dead":0,"deadByError":{},"wait":[0,0,0,0,0,0,0,1],"run":[1],"waiting":0,"oldest":0.0}}');
INSERT INTO features_reports VALUES(2,1799543273557567,'5e14feef','{"id":"relaybus-5e14feef","service":"relaybus","version":null,"host":"vm","process":25833,"startedAt":1799543271409506,"seenAt":1799543273557567,"hasStopped":true,"slots":10,"running":0,"pollInterval":1.0,"lease":30.0,"retention":[],"handlers":{"archive":{"policy":{"events":["secret.stored.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":1.0,"maxDelay":3600.0,"timeout":null,"globalConcurrency":3,"globalRate":"36000/h"},"slots":3,"running":0,"free":3,"progressed":true}},"longRuns":[]}');
INSERT INTO features_reports VALUES(8,0,'report','{"name":"report","expression":"* * * * * *","timeZone":"Europe/Berlin","eventType":"report.due.v1","lastTick":1799543274000000,"nextTick":1799543275000000,"checkedAt":1799543274065968}');
INSERT INTO features_reports VALUES(2,1799543274218633,'a643fa4b','{"id":"relaybus-a643fa4b","service":"relaybus","version":null,"host":"vm","process":25833,"startedAt":1799543274213645,"seenAt":1799543274218633,"hasStopped":true,"slots":10,"running":0,"pollInterval":1.0,"lease":30.0,"retention":[],"handlers":{"relaybus.transport:broker:refunds":{"policy":{"events":["refund.issued.v1"],"isRoute":true,"isTransactional":false,"replays":false,"parks":true,"attempts":null,"initialDelay":1.0,"maxDelay":300.0,"timeout":30.0},"slots":600,"running":0,"free":600}},"longRuns":[]}');
INSERT INTO features_reports VALUES(11,0,'','1799543275384608');
INSERT INTO features_reports VALUES(9,0,'completed=36500d','{"setting":{"completed":{"secs":3153600000,"nanos":0}},"service":"keeper","renewedAt":1799543276522672}');
INSERT INTO features_reports VALUES(10,0,'aa96840ff67c4f8c94bd9984fae08da8','{"filter":"orders.>","streamCreated":"2027-01-05T18:48:05.123456789Z","sequence":42,"time":1799174885123,"accounted":40}');
CREATE TABLE features_event_completions (seq INTEGER PRIMARY KEY, completed_at INTEGER NOT NULL) STRICT;
CREATE TABLE features_completed_deliveries (
  seq INTEGER NOT NULL, handler TEXT NOT NULL, key TEXT, due_at INTEGER NOT NULL, claims INTEGER NOT NULL,
  attempts INTEGER NOT NULL, completed_at INTEGER NOT NULL, last_error TEXT,
  PRIMARY KEY (seq, handler)) STRICT, WITHOUT ROWID;
CREATE TABLE features_meta (name TEXT PRIMARY KEY, value TEXT NOT NULL) STRICT, WITHOUT ROWID;
INSERT INTO features_meta VALUES('clock','eb7690a6-1bf5-4c2c-9857-a26940782ea3 time:[4026531834]');
INSERT INTO features_meta VALUES('details subscription account.changed.v1 accounts','{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO features_meta VALUES('details subscription call.requested.v1 calls','{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO features_meta VALUES('details subscription crate.labelled.v1 ledger','{"origin":null,"hasKey":false,"mark":null,"left":{"count":1,"oldestAt":1799543276716728,"newestAt":1799543276716728,"newest":"labelled","needsAnswer":true}}');
INSERT INTO features_meta VALUES('details subscription crate.loaded.v1 trucks','{"origin":null,"hasKey":false,"mark":{"id":{"number":0,"at":1799543278950971,"commits":""},"isNew":true,"waiting":"takeIfRecent","onlyReceived":false,"since":1799543277940349,"searchedAt":1799543278966900,"blocker":null},"left":null}');
INSERT INTO features_meta VALUES('details subscription crate.weighed.v1 ledger','{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO features_meta VALUES('details subscription crate.weighed.v1 scales','{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO features_meta VALUES('details subscription mail.requested.v1 mails','{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO features_meta VALUES('details subscription note.added.v1 projection','{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO features_meta VALUES('details subscription parcel.sent.v1 couriers','{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO features_meta VALUES('details subscription parcel.shipped.v1 starting','{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO features_meta VALUES('details subscription refund.issued.v1 relaybus.transport:broker:refunds','{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO features_meta VALUES('details subscription relaybus.dead-lettered.v1 alerts','{"origin":null,"hasKey":true,"mark":null,"left":null}');
INSERT INTO features_meta VALUES('details subscription report.due.v1 reports','{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO features_meta VALUES('details subscription secret.stored.v1 archive','{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO features_meta VALUES('details subscription secret.stored.v1 vault','{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO features_meta VALUES('details subscription text.requested.v1 texts','{"origin":null,"hasKey":false,"mark":null,"left":null}');
INSERT INTO features_meta VALUES('handed_back','39');
INSERT INTO features_meta VALUES('revision','6');
INSERT INTO features_meta VALUES('schema_version','5');
INSERT INTO features_meta VALUES('subscription account.changed.v1 accounts','[1,1799543270526036]');
INSERT INTO features_meta VALUES('subscription call.requested.v1 calls','[1,1799543270526036]');
INSERT INTO features_meta VALUES('subscription crate.labelled.v1 ledger','[0,1799543278867232]');
INSERT INTO features_meta VALUES('subscription crate.loaded.v1 trucks','[0,1799543278950971]');
INSERT INTO features_meta VALUES('subscription crate.weighed.v1 ledger','[1,1799543278867232]');
INSERT INTO features_meta VALUES('subscription crate.weighed.v1 scales','[1,1799543278760327]');
INSERT INTO features_meta VALUES('subscription mail.requested.v1 mails','[1,1799543270526036]');
INSERT INTO features_meta VALUES('subscription note.added.v1 projection','[1,1799543270433616]');
INSERT INTO features_meta VALUES('subscription parcel.sent.v1 couriers','[1,1799543276351180]');
INSERT INTO features_meta VALUES('subscription parcel.shipped.v1 starting','[0,1799543270573837]');
INSERT INTO features_meta VALUES('subscription refund.issued.v1 relaybus.transport:broker:refunds','[1,1799543274210740]');
INSERT INTO features_meta VALUES('subscription relaybus.dead-lettered.v1 alerts','[1,1799543276351180]');
INSERT INTO features_meta VALUES('subscription report.due.v1 reports','[1,1799543273591393]');
INSERT INTO features_meta VALUES('subscription secret.stored.v1 archive','[1,1799543271400092]');
INSERT INTO features_meta VALUES('subscription secret.stored.v1 vault','[1,1799543270526036]');
INSERT INTO features_meta VALUES('subscription text.requested.v1 texts','[1,1799543270526036]');
INSERT INTO features_meta VALUES('subscriptions','-3570975066198073415');
CREATE TABLE features_queued (
  handler TEXT NOT NULL, seq INTEGER NOT NULL, queue TEXT NOT NULL, tenant TEXT, due_at INTEGER NOT NULL,
  PRIMARY KEY (handler, seq)) STRICT, WITHOUT ROWID;
INSERT INTO features_queued VALUES('accounts',16,'1',NULL,1799543270651738);
INSERT INTO features_queued VALUES('accounts',17,'1',NULL,1799543270675609);
INSERT INTO features_queued VALUES('accounts',9,'1',NULL,64871543270595420);
INSERT INTO features_queued VALUES('accounts',6,'1',NULL,9223372036854775807);
INSERT INTO features_queued VALUES('calls',11,'1',NULL,1799543270582454);
INSERT INTO features_queued VALUES('couriers',32,'1',NULL,9223372036854775807);
INSERT INTO features_queued VALUES('mails',27,'0','acmé',1799543270697535);
INSERT INTO features_queued VALUES('mails',22,'1acmé',NULL,1799543270692948);
INSERT INTO features_queued VALUES('mails',23,'1acmé',NULL,1799543270693817);
INSERT INTO features_queued VALUES('mails',24,'1acmé',NULL,1799543270694823);
INSERT INTO features_queued VALUES('mails',25,'1acmé',NULL,1799543270695794);
INSERT INTO features_queued VALUES('mails',26,'1globex',NULL,1799543270696683);
INSERT INTO features_queued VALUES('mails',18,'2acmé',NULL,1799543270688930);
INSERT INTO features_queued VALUES('mails',19,'2acmé',NULL,1799543270690148);
INSERT INTO features_queued VALUES('mails',20,'2acmé',NULL,1799543270691158);
INSERT INTO features_queued VALUES('mails',21,'2acmé',NULL,1799543270692084);
INSERT INTO features_queued VALUES('projection',14,'1',NULL,1799543270649701);
INSERT INTO features_queued VALUES('relaybus.transport:broker:refunds',31,'1',NULL,1799543274224453);
INSERT INTO features_queued VALUES('texts',12,'1acmé',NULL,1799543270583481);
INSERT INTO features_queued VALUES('texts',13,'1globex',NULL,1799543270648383);
INSERT INTO features_queued VALUES('vault',15,'1',NULL,1799543270650765);
CREATE TABLE features_rate_limits (
  handler TEXT NOT NULL, tenant TEXT NOT NULL, until INTEGER NOT NULL, PRIMARY KEY (handler, tenant)) STRICT;
INSERT INTO features_rate_limits VALUES('calls','',64871546870595454);
INSERT INTO features_rate_limits VALUES('texts','acmé',64871546870605698);
CREATE TABLE features_timers (
  name TEXT NOT NULL PRIMARY KEY, due_at INTEGER NOT NULL, first_set_at INTEGER NOT NULL, replaced INTEGER NOT NULL, body TEXT) STRICT;
INSERT INTO features_timers VALUES('moved',1799543279107424,1799543279093107,1,'{"version":1,"id":"01a2fd23-4e02-73b8-8715-b74e1e36a283","isFreshId":true,"type":"account.changed.v1","formerly":[],"source":"setter","key":"trial","payload":"{}","headers":[],"correlationId":"moved","causationId":null,"occurredAt":null,"handlers":[]}');
INSERT INTO features_timers VALUES('trial:Zoë 😀',1799543279104892,1799543279104892,0,'{"version":1,"id":"01a2fd23-4e00-71fa-8168-18f50026206e","isFreshId":true,"type":"account.changed.v1","formerly":[],"source":"setter","key":"trial","payload":"{}","headers":[["locale","fran\u00e7ais"]],"correlationId":"trial:Zo\u00eb \ud83d\ude00","causationId":"signup","occurredAt":1582977600123000,"handlers":[]}');
INSERT INTO features_timers VALUES('sealed',1799543279107586,1799543279107586,0,'{"version":1,"id":"01a2fd23-4e03-7373-b363-8bbc6c696dba","isFreshId":true,"type":"secret.stored.v1","formerly":[],"source":"setter","key":null,"payload":"\"}\\\"\ud83d\ude00 \\\"\\\\drow\\\"\\\\ s''\u00eboZ\\\":\\\"drow\\\"{\"","headers":[["relaybus-sealed","true"]],"correlationId":"01a2fd23-4e03-7373-b363-8bbc6c696dba","causationId":null,"occurredAt":null,"handlers":[]}');
INSERT INTO features_timers VALUES('scheduled',1799543279108684,1799543279108684,0,'{"version":1,"id":"01a2fd23-4e04-72b4-a76b-3f315b205c2c","isFreshId":true,"type":"mail.requested.v1","formerly":[],"source":"setter","key":null,"payload":"{\"priority\":\"high\",\"account\":\"acm\u00e9\"}","headers":[["relaybus-priority","high"],["relaybus-tenant","acm\u00e9"]],"correlationId":"01a2fd23-4e04-72b4-a76b-3f315b205c2c","causationId":null,"occurredAt":null,"handlers":[]}');
INSERT INTO features_timers VALUES('unsubscribed',1799543279109704,1799543279109704,0,'{"version":1,"id":"01a2fd23-4e05-73fe-89cd-8cb52a730aa5","isFreshId":true,"type":"call.requested.v1","formerly":[],"source":"setter","key":null,"payload":"{}","headers":[],"correlationId":"01a2fd23-4e05-73fe-89cd-8cb52a730aa5","causationId":null,"occurredAt":null,"handlers":["callback"]}');
INSERT INTO features_timers VALUES('later',64871543279110762,1799543279110762,0,'{"version":1,"id":"01a2fd23-4e06-7278-9443-f87555f77444","isFreshId":true,"type":"account.changed.v1","formerly":[],"source":"setter","key":"trial","payload":"{}","headers":[],"correlationId":"later","causationId":null,"occurredAt":null,"handlers":[]}');
INSERT INTO features_timers VALUES('debounced',64871543279111736,1799543279111736,0,'{"version":1,"id":"01a2fd23-4e07-71d2-9287-6bd05f638ed1","isFreshId":true,"type":"account.changed.v1","formerly":[],"source":"setter","key":"trial","payload":"{}","headers":[],"correlationId":"debounced","causationId":null,"occurredAt":null,"handlers":[]}');
INSERT INTO features_timers VALUES('cancelled',1799543279122496,1799543279112711,1,NULL);
DELETE FROM sqlite_sequence;
INSERT INTO sqlite_sequence VALUES('relaybus_sessions',1799543270231);
INSERT INTO sqlite_sequence VALUES('features_sessions',1799543278899);
CREATE UNIQUE INDEX relaybus_ready_key ON relaybus_ready (handler, key) WHERE key IS NOT NULL;
CREATE INDEX relaybus_ready_moved ON relaybus_ready (seq) WHERE (claims > 0 OR moved = 1) AND key IS NULL;
CREATE INDEX relaybus_ready_failing ON relaybus_ready (handler, due_at, seq) WHERE attempts > 0 AND key IS NOT NULL;
CREATE INDEX relaybus_dead_at ON relaybus_dead (died_at);
CREATE INDEX relaybus_dead_kind ON relaybus_dead (handler, error_id, died_at, seq);
CREATE INDEX relaybus_dead_unannounced ON relaybus_dead (died_at) WHERE announced IS NULL;
CREATE INDEX relaybus_actions_unfinished ON relaybus_actions (number) WHERE finished = 0;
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
CREATE UNIQUE INDEX features_ready_key ON features_ready (handler, key) WHERE key IS NOT NULL;
CREATE INDEX features_ready_moved ON features_ready (seq) WHERE (claims > 0 OR moved = 1) AND key IS NULL;
CREATE INDEX features_ready_failing ON features_ready (handler, due_at, seq) WHERE attempts > 0 AND key IS NOT NULL;
CREATE INDEX features_dead_at ON features_dead (died_at);
CREATE INDEX features_dead_kind ON features_dead (handler, error_id, died_at, seq);
CREATE INDEX features_dead_unannounced ON features_dead (died_at) WHERE announced IS NULL;
CREATE INDEX features_actions_unfinished ON features_actions (number) WHERE finished = 0;
CREATE VIEW features_new_events AS
  SELECT id, created_at, occurred_at, type, source, key, correlation, causation, payload, headers, handlers,
    0 AS due_at, unordered FROM features_events WHERE 0;
CREATE TRIGGER features_append INSTEAD OF INSERT ON features_new_events BEGIN
  INSERT INTO features_events (id, created_at, occurred_at, type, source, key, correlation, causation, payload, headers, handlers,
      unordered, due_at)
    VALUES (NEW.id, NEW.created_at, NEW.occurred_at, NEW.type, NEW.source, NEW.key, NEW.correlation, NEW.causation,
      NEW.payload, NEW.headers, NEW.handlers, NEW.unordered, nullif(NEW.due_at, NEW.created_at));
  INSERT INTO features_ready (handler, due_at, seq, key)
    SELECT h.value, NEW.due_at, last_insert_rowid(), CASE WHEN NEW.unordered IS NULL THEN NEW.key END
    FROM json_each(NEW.handlers) h WHERE true ON CONFLICT DO NOTHING;
  INSERT INTO features_waiting (handler, key, seq, due_at)
    SELECT h.value, NEW.key, last_insert_rowid(), NEW.due_at FROM json_each(NEW.handlers) h
    WHERE NEW.key IS NOT NULL AND NEW.unordered IS NULL AND NOT EXISTS (SELECT 1 FROM features_ready r
      WHERE r.handler = h.value AND r.due_at = NEW.due_at AND r.seq = last_insert_rowid());
END;
CREATE VIEW features_place AS
  SELECT handler, due_at, seq, claims, attempts, key, last_error, failures, moved FROM features_ready WHERE 0;
CREATE TRIGGER features_place_delivery INSTEAD OF INSERT ON features_place BEGIN
  INSERT INTO features_waiting (handler, key, seq, due_at, claims, attempts, last_error, failures)
    SELECT handler, key, seq, due_at, claims, attempts, last_error, failures FROM features_ready
    WHERE handler = NEW.handler AND key = NEW.key AND session IS NULL AND seq > NEW.seq;
  DELETE FROM features_ready
    WHERE handler = NEW.handler AND key = NEW.key AND session IS NULL AND seq > NEW.seq;
  INSERT INTO features_ready (handler, due_at, seq, claims, attempts, key, last_error, failures, moved)
    VALUES (NEW.handler, NEW.due_at, NEW.seq, NEW.claims, NEW.attempts, NEW.key, NEW.last_error, NEW.failures, NEW.moved)
    ON CONFLICT DO NOTHING;
  INSERT INTO features_waiting (handler, key, seq, due_at, claims, attempts, last_error, failures)
    SELECT NEW.handler, NEW.key, NEW.seq, NEW.due_at, NEW.claims, NEW.attempts, NEW.last_error, NEW.failures
    WHERE NEW.key IS NOT NULL AND NOT EXISTS (SELECT 1 FROM features_ready r
      WHERE r.handler = NEW.handler AND r.due_at = NEW.due_at AND r.seq = NEW.seq);
END;
CREATE VIEW features_known_events AS
  SELECT id, created_at, occurred_at, type, source, key, correlation, causation, payload, headers, handlers,
    0 AS due_at, unordered FROM features_events WHERE 0;
CREATE TRIGGER features_receive INSTEAD OF INSERT ON features_known_events BEGIN
  INSERT INTO features_events (id, created_at, occurred_at, type, source, key, correlation, causation, payload, headers, handlers,
      unordered, due_at)
    VALUES (NEW.id, NEW.created_at, NEW.occurred_at, NEW.type, NEW.source, NEW.key, NEW.correlation, NEW.causation,
      NEW.payload, NEW.headers, '[]', NEW.unordered, nullif(NEW.due_at, NEW.created_at)) ON CONFLICT (id) DO NOTHING;
  INSERT INTO features_place (handler, due_at, seq, claims, attempts, key, moved)
    SELECT h.value, NEW.due_at, e.seq, 0, 0, CASE WHEN e.unordered IS NULL THEN e.key END,
      NEW.due_at <> coalesce(e.due_at, e.created_at)
    FROM features_events e CROSS JOIN json_each(NEW.handlers) h
    WHERE e.id = NEW.id AND NOT EXISTS (SELECT 1 FROM json_each(e.handlers) k WHERE k.value = h.value);
  UPDATE features_events SET handlers = (SELECT json_group_array(value) FROM (
      SELECT k.value FROM json_each(features_events.handlers) k
      UNION SELECT h.value FROM json_each(NEW.handlers) h))
    WHERE id = NEW.id AND EXISTS (SELECT 1 FROM json_each(NEW.handlers) h
      WHERE NOT EXISTS (SELECT 1 FROM json_each(features_events.handlers) k WHERE k.value = h.value));
END;
CREATE VIEW features_completions AS
  SELECT handler, due_at, seq, claims, key, 0 AS next, 0 AS late, session, 0 AS now, 0 AS history FROM features_ready WHERE 0;
CREATE TRIGGER features_complete INSTEAD OF INSERT ON features_completions BEGIN
  INSERT INTO features_completed_deliveries (seq, handler, key, due_at, claims, attempts, completed_at, last_error)
    SELECT seq, handler, key, due_at, claims, attempts, NEW.now, last_error FROM features_ready
    WHERE NEW.history AND handler = NEW.handler AND due_at = NEW.due_at AND seq = NEW.seq AND session = NEW.session
      AND claims = NEW.claims ON CONFLICT DO NOTHING;
  DELETE FROM features_ready WHERE handler = NEW.handler AND due_at = NEW.due_at AND seq = NEW.seq AND session = NEW.session
    AND claims = NEW.claims;
  SELECT RAISE(ABORT, 'relaybus: not there') WHERE changes() = 0;
  INSERT INTO features_ready (handler, due_at, seq, claims, attempts, key, last_error, failures, session)
    SELECT handler, due_at, seq, claims, attempts, key, last_error, failures, CASE WHEN NEW.next IS NOT NULL AND claims = 0
      AND EXISTS (SELECT 1 FROM features_sessions WHERE id = NEW.session AND expires_at >= 0) THEN NEW.session END
    FROM features_waiting WHERE NEW.key IS NOT NULL AND handler = NEW.handler AND key = NEW.key
      AND seq BETWEEN coalesce(NEW.next, 0) AND coalesce(nullif(NEW.next, 0), 9223372036854775807)
    ORDER BY seq LIMIT 1 ON CONFLICT DO NOTHING;
  DELETE FROM features_waiting WHERE NEW.key IS NOT NULL AND handler = NEW.handler AND key = NEW.key
    AND seq = (SELECT seq FROM features_ready WHERE handler = NEW.handler AND key = NEW.key);
  INSERT INTO features_event_completions (seq, completed_at)
    SELECT seq, NEW.now FROM features_events WHERE NEW.late IS NOT NULL AND seq = NEW.seq AND created_at < NEW.late
    ON CONFLICT (seq) DO UPDATE SET completed_at = max(completed_at, excluded.completed_at);
END;
CREATE VIEW features_marks AS SELECT handler, due_at, seq, session FROM features_ready WHERE 0;
CREATE TRIGGER features_mark INSTEAD OF INSERT ON features_marks BEGIN
  UPDATE features_ready SET session = NEW.session
    WHERE handler = NEW.handler AND due_at = NEW.due_at AND seq = NEW.seq AND session IS NULL;
END;
CREATE INDEX features_queued_due ON features_queued (handler, queue, due_at, seq, tenant);
CREATE TRIGGER features_queued_add AFTER INSERT ON features_ready BEGIN
  INSERT INTO features_queued (handler, seq, queue, tenant, due_at)
    SELECT NEW.handler, NEW.seq, CASE lower(replace(trim(headers ->> 'relaybus-priority'), 'I', 'i')) WHEN 'high' THEN '0' WHEN 'low' THEN '2' || coalesce(substr(headers ->> 'relaybus-tenant', 1, 200), '') ELSE '1' || coalesce(substr(headers ->> 'relaybus-tenant', 1, 200), '') END, CASE lower(replace(trim(headers ->> 'relaybus-priority'), 'I', 'i')) WHEN 'high' THEN coalesce(substr(headers ->> 'relaybus-tenant', 1, 200), '') END, NEW.due_at FROM (
      SELECT (SELECT e.headers FROM features_events e WHERE e.seq = NEW.seq AND NEW.key IS NULL AND json_valid(e.headers)) AS headers)
    WHERE true ON CONFLICT DO UPDATE SET due_at = excluded.due_at;
END;
CREATE TRIGGER features_queued_move AFTER UPDATE OF due_at ON features_ready BEGIN
  UPDATE features_queued SET due_at = NEW.due_at WHERE handler = OLD.handler AND seq = OLD.seq;
END;
CREATE TRIGGER features_queued_end AFTER DELETE ON features_ready BEGIN
  DELETE FROM features_queued WHERE handler = OLD.handler AND seq = OLD.seq;
END;
CREATE INDEX features_timers_due ON features_timers (due_at, name);
COMMIT;
