PRAGMA foreign_keys=OFF;
BEGIN TRANSACTION;
CREATE TABLE relaybus_events (
  seq INTEGER PRIMARY KEY, id BLOB NOT NULL UNIQUE, created_at INTEGER NOT NULL, occurred_at INTEGER, type TEXT NOT NULL,
  source TEXT, key TEXT, correlation BLOB, causation BLOB, payload TEXT NOT NULL, headers TEXT NOT NULL,
  handlers TEXT NOT NULL, unordered INTEGER, due_at INTEGER) STRICT;
INSERT INTO relaybus_events VALUES(501,X'01a2dbf82a2f73f885ba2ef63bfd9118',1798986803758685,NULL,'row.imported.v1','writer',NULL,NULL,NULL,'{}','{}','["importer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(502,X'01a2dbf82a2f73f885ba2ef63c9e47e7',1798986803758685,NULL,'row.imported.v1','writer',NULL,NULL,NULL,'{}','{}','["importer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(503,X'01a2dbf82a2f73f885ba2ef63d2dfbb9',1798986803758685,NULL,'row.imported.v1','writer',NULL,NULL,NULL,'{}','{}','["importer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(504,X'00636f6d706c657465642d756e6b65796564',1798986805388607,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":0,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(505,X'0000636f6d706c657465642d6b65796564',1798986805390567,NULL,'entry.booked.v1','writer','pending',NULL,NULL,'{"position":1,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(506,X'0000696e626f782d636f6d706c65746564',1798986805391762,1798986805391270,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":2,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(507,X'00646561642d756e6b65796564',1798986805392237,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":3,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(508,X'00646561642d6b65796564',1798986805392517,NULL,'entry.booked.v1','writer','dead',NULL,NULL,'{"position":4,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(509,X'007265747279696e672d756e6b65796564',1798986805392736,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":5,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(510,X'007265747279696e672d6b65796564',1798986805393018,NULL,'entry.booked.v1','writer','retrying',NULL,NULL,'{"position":6,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(511,X'0000626568696e642d7265747279696e67',1798986805393373,NULL,'entry.booked.v1','writer','retrying',NULL,NULL,'{"position":7,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(512,X'007061757365642d31',1798986805435421,NULL,'entry.booked.v1','writer','paused',NULL,NULL,'{"position":8,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(513,X'007061757365642d32',1798986805437421,NULL,'entry.booked.v1','writer','paused',NULL,NULL,'{"position":9,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(514,X'00696e2d666c696768742d756e6b65796564',1798986805437743,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":10,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(515,X'0000696e2d666c696768742d6b65796564',1798986805438022,NULL,'entry.booked.v1','writer','in-flight',NULL,NULL,'{"position":11,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(516,X'00626568696e642d696e2d666c69676874',1798986805438245,NULL,'entry.booked.v1','writer','in-flight',NULL,NULL,'{"position":12,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(517,X'0070656e64696e672d33',1798986805501494,NULL,'entry.booked.v1','writer','pending',NULL,NULL,'{"position":13,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(518,X'0070656e64696e672d31',1798986805505177,NULL,'entry.booked.v1','writer','pending',NULL,NULL,'{"position":14,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(519,X'0070656e64696e672d32',1798986805505768,NULL,'entry.booked.v1','writer','pending',NULL,NULL,'{"position":15,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(520,X'0193d2b11c407c3a9f552a41c0e7d8b1',1798986805506479,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":16,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(521,X'00696e626f782d70656e64696e67',1798986805506920,1798986805506880,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":17,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(522,X'000064656c617965642d756e6b65796564',1798986805507259,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":18,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,64870986805507259);
INSERT INTO relaybus_events VALUES(523,X'0064656c617965642d6b65796564',1798986805507513,NULL,'entry.booked.v1','writer','delayed',NULL,NULL,'{"position":19,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,64870986805507513);
INSERT INTO relaybus_events VALUES(524,X'00626568696e642d64656c61796564',1798986805509922,NULL,'entry.booked.v1','writer','delayed',NULL,NULL,'{"position":20,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(525,X'0064656c617965642d756e6f726465726564',1798986805518029,NULL,'entry.booked.v1','writer','unordered',NULL,NULL,'{"position":21,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',1,64870986805518029);
CREATE TABLE relaybus_ready (
  handler TEXT NOT NULL, due_at INTEGER NOT NULL, seq INTEGER NOT NULL, claims INTEGER NOT NULL DEFAULT 0,
  attempts INTEGER NOT NULL DEFAULT 0, session INTEGER, key TEXT, last_error TEXT, failures TEXT, moved INTEGER,
  PRIMARY KEY (handler, due_at, seq)) STRICT, WITHOUT ROWID;
INSERT INTO relaybus_ready VALUES('ledger',1798986805435421,512,0,0,NULL,'paused',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',1798986805437743,514,0,0,1798986805478,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',1798986805438022,515,0,0,1798986805478,'in-flight',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',1798986805501494,517,0,0,NULL,'pending',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',1798986805506479,520,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',1798986805506920,521,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',43783265660149648,509,1,1,NULL,NULL,'{"name":"Error","message":"bank answered 503"}','["[1798986805415785,\"bank answered 503\"]"]',0);
INSERT INTO relaybus_ready VALUES('ledger',58495963935559278,510,1,1,NULL,'retrying','{"name":"Error","message":"bank answered 503"}','["[1798986805417413,\"bank answered 503\"]"]',0);
INSERT INTO relaybus_ready VALUES('ledger',64870986805507259,522,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',64870986805507513,523,0,0,NULL,'delayed',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',64870986805518029,525,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',1798986805435421,512,0,0,NULL,'paused',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',1798986805437743,514,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',1798986805438022,515,0,0,NULL,'in-flight',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',1798986805501494,517,0,0,NULL,'pending',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',1798986805506479,520,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',1798986805506920,521,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',64870986805507259,522,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',64870986805507513,523,0,0,NULL,'delayed',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',64870986805518029,525,0,0,NULL,NULL,NULL,NULL,0);
CREATE TABLE relaybus_waiting (
  handler TEXT NOT NULL, key TEXT NOT NULL, seq INTEGER NOT NULL, due_at INTEGER NOT NULL,
  claims INTEGER NOT NULL DEFAULT 0, attempts INTEGER NOT NULL DEFAULT 0, last_error TEXT, failures TEXT,
  PRIMARY KEY (handler, key, seq)) STRICT, WITHOUT ROWID;
INSERT INTO relaybus_waiting VALUES('ledger','delayed',524,1798986805509922,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('ledger','in-flight',516,1798986805438245,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('ledger','paused',513,1798986805437421,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('ledger','pending',518,1798986805505177,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('ledger','pending',519,1798986805505768,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('ledger','retrying',511,1798986805393373,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('mailer','delayed',524,1798986805509922,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('mailer','in-flight',516,1798986805438245,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('mailer','paused',513,1798986805437421,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('mailer','pending',518,1798986805505177,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('mailer','pending',519,1798986805505768,0,0,NULL,NULL);
CREATE TABLE relaybus_dead (
  seq INTEGER NOT NULL, handler TEXT NOT NULL, key TEXT, due_at INTEGER NOT NULL, claims INTEGER NOT NULL,
  attempts INTEGER NOT NULL, died_at INTEGER NOT NULL, last_error TEXT, failures TEXT, error_id INTEGER NOT NULL DEFAULT 0,
  PRIMARY KEY (seq, handler)) STRICT, WITHOUT ROWID;
INSERT INTO relaybus_dead VALUES(501,'importer',NULL,1798986803758685,1,1,1798986804356823,'{"name":"NonRetryableError","message":"the handler gave up without a retry: row is malformed","code":"RELAYBUS_NON_RETRYABLE"}','["[1798986804356823,\"the handler gave up without a retry: row is malformed\"]"]',-1321453090);
INSERT INTO relaybus_dead VALUES(502,'importer',NULL,1798986803758685,1,1,1798986804356823,'{"name":"NonRetryableError","message":"the handler gave up without a retry: row is malformed","code":"RELAYBUS_NON_RETRYABLE"}','["[1798986804356823,\"the handler gave up without a retry: row is malformed\"]"]',-1321453090);
INSERT INTO relaybus_dead VALUES(503,'importer',NULL,1798986803758685,1,1,1798986804358056,'{"name":"NonRetryableError","message":"the handler gave up without a retry: row is malformed","code":"RELAYBUS_NON_RETRYABLE"}','["[1798986804358056,\"the handler gave up without a retry: row is malformed\"]"]',-1321453090);
INSERT INTO relaybus_dead VALUES(507,'ledger',NULL,1798986805392237,1,1,1798986805408015,'{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}','["[1798986805408015,\"the handler gave up without a retry: account is closed\"]"]',-511527012);
INSERT INTO relaybus_dead VALUES(508,'ledger','dead',1798986805392517,1,1,1798986805413632,'{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}','["[1798986805413632,\"the handler gave up without a retry: account is closed\"]"]',-511527012);
CREATE TABLE relaybus_sessions (
  id INTEGER PRIMARY KEY AUTOINCREMENT, owner TEXT NOT NULL, expires_at INTEGER NOT NULL, handlers TEXT) STRICT;
INSERT INTO relaybus_sessions VALUES(1798986805478,'writer-9717692106322361591e0f086c6d5fda',698353158,'["importer","ledger","mailer"]');
CREATE TABLE relaybus_pauses (
  handler TEXT NOT NULL, tenant TEXT NOT NULL DEFAULT '', key TEXT NOT NULL, until INTEGER, since INTEGER NOT NULL,
  actor TEXT NOT NULL, reason TEXT NOT NULL, PRIMARY KEY (handler, tenant, key)) STRICT;
INSERT INTO relaybus_pauses VALUES('mailer','','',NULL,1798986805430921,'maria','maintenance');
INSERT INTO relaybus_pauses VALUES('ledger','','paused',NULL,1798986805434438,'maria','maintenance');
CREATE TABLE relaybus_actions (
  number INTEGER PRIMARY KEY, plan TEXT NOT NULL UNIQUE, steps INTEGER NOT NULL DEFAULT 0, count INTEGER NOT NULL DEFAULT 0,
  finished INTEGER NOT NULL DEFAULT 0, body TEXT NOT NULL DEFAULT '') STRICT;
INSERT INTO relaybus_actions VALUES(1,'a326278bd1c5a67dc98250b74d30f648',1,500,0,'{"plan":"a326278bd1c5a67dc98250b74d30f648","plannedAt":1798986804360487,"action":{"do":"discard","selection":{"handler":"importer","error":null,"event":null,"eventType":null,"key":null,"since":null,"until":1798986804360487}},"planned":503,"deletes":503,"stopped":null,"actor":"maria","continuedBy":null,"reason":"bad import","at":1798986804402088,"updatedAt":1798986804402139,"place":"o_-1321453090_1798986804355685_500_","selected":500,"lastDueAt":null,"tried":[],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO relaybus_actions VALUES(2,'89feef6981ed18613e2a0de6cedf13d6',1,1,1,'{"plan":"89feef6981ed18613e2a0de6cedf13d6","plannedAt":1798986805421159,"action":{"do":"pause","handler":"mailer","key":null},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"maintenance","at":1798986805430921,"updatedAt":1798986805431088,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO relaybus_actions VALUES(3,'87bbcbf2dbb9f731960a1463c26180aa',1,1,1,'{"plan":"87bbcbf2dbb9f731960a1463c26180aa","plannedAt":1798986805432198,"action":{"do":"pause","handler":"ledger","key":"paused"},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"maintenance","at":1798986805434438,"updatedAt":1798986805434453,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');
CREATE TABLE relaybus_reports (
  kind INTEGER NOT NULL, at INTEGER NOT NULL, name TEXT NOT NULL, body TEXT NOT NULL, PRIMARY KEY (kind, at, name)) STRICT;
INSERT INTO relaybus_reports VALUES(5,1798986780000000,'97176921','{"importer":{"handled":0,"failed":0,"dead":503,"deadByError":{"b13c39de":503},"wait":[0,0,0,0,0,0,2,48,118,244,91],"run":[503],"waiting":0,"oldest":0.0},"ledger":{"handled":3,"failed":2,"dead":2,"deadByError":{"e182b79c":2},"wait":[0,0,0,0,4,3],"run":[7],"waiting":0,"oldest":0.0},"mailer":{"handled":8,"failed":0,"dead":0,"deadByError":{},"wait":[0,0,0,0,4,4],"run":[8],"waiting":0,"oldest":0.0}}');
INSERT INTO relaybus_reports VALUES(1,1798986805474274,'97176921','{"id":"writer-97176921","service":"writer","version":null,"host":"vm","process":27009,"startedAt":1798986805474274,"seenAt":1798986805489124,"hasStopped":false,"slots":2,"running":0,"pollInterval":1.0,"lease":5.0,"handlers":{"importer":{"policy":{"events":["row.imported.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":2,"running":0,"free":2},"ledger":{"policy":{"events":["entry.booked.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":2,"running":0,"free":2,"progressed":true},"mailer":{"policy":{"events":["entry.booked.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":2,"running":0,"free":2,"progressed":true}},"longRuns":[]}');
CREATE TABLE relaybus_event_completions (seq INTEGER PRIMARY KEY, completed_at INTEGER NOT NULL) STRICT;
CREATE TABLE relaybus_completed_deliveries (
  seq INTEGER NOT NULL, handler TEXT NOT NULL, key TEXT, due_at INTEGER NOT NULL, claims INTEGER NOT NULL,
  attempts INTEGER NOT NULL, completed_at INTEGER NOT NULL, last_error TEXT,
  PRIMARY KEY (seq, handler)) STRICT, WITHOUT ROWID;
INSERT INTO relaybus_completed_deliveries VALUES(504,'ledger',NULL,1798986805388607,0,0,1798986805401287,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(504,'mailer',NULL,1798986805388607,0,0,1798986805401287,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(505,'ledger','pending',1798986805390567,0,0,1798986805405281,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(505,'mailer','pending',1798986805390567,0,0,1798986805405281,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(506,'ledger',NULL,1798986805391762,0,0,1798986805406516,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(506,'mailer',NULL,1798986805391762,0,0,1798986805406516,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(507,'mailer',NULL,1798986805392237,0,0,1798986805407377,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(508,'mailer','dead',1798986805392517,0,0,1798986805413323,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(509,'mailer',NULL,1798986805392736,0,0,1798986805415486,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(510,'mailer','retrying',1798986805393018,0,0,1798986805417039,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(511,'mailer','retrying',1798986805393373,0,0,1798986805419085,NULL);
CREATE TABLE relaybus_meta (name TEXT PRIMARY KEY, value TEXT NOT NULL) STRICT, WITHOUT ROWID;
INSERT INTO relaybus_meta VALUES('clock','f509983d-40b7-49d7-81b4-ac26f0628e2b time:[4026531834]');
INSERT INTO relaybus_meta VALUES('handed_back','5');
INSERT INTO relaybus_meta VALUES('revision','5');
INSERT INTO relaybus_meta VALUES('schema_version','3');
INSERT INTO relaybus_meta VALUES('session:writer-9717692106322361591e0f086c6d5fda','5');
CREATE TABLE features_events (
  seq INTEGER PRIMARY KEY, id BLOB NOT NULL UNIQUE, created_at INTEGER NOT NULL, occurred_at INTEGER, type TEXT NOT NULL,
  source TEXT, key TEXT, correlation BLOB, causation BLOB, payload TEXT NOT NULL, headers TEXT NOT NULL,
  handlers TEXT NOT NULL, unordered INTEGER, due_at INTEGER) STRICT;
INSERT INTO features_events VALUES(1,X'00657261736564',1798986805681574,NULL,'secret.stored.v1','writer',NULL,NULL,NULL,'"erased"','{"relaybus-erased":"true"}','["vault"]',NULL,NULL);
INSERT INTO features_events VALUES(2,X'00646561642d657261736564',1798986805697455,NULL,'secret.stored.v1','writer',NULL,NULL,NULL,'"erased"','{"relaybus-erased":"true"}','["vault"]',NULL,NULL);
INSERT INTO features_events VALUES(3,X'006e6f74652d31',1798986805757433,NULL,'note.added.v1','writer','notes',NULL,NULL,'{}','{}','[]',NULL,NULL);
INSERT INTO features_events VALUES(4,X'006e6f74652d32',1798986805777248,NULL,'note.added.v1','writer','notes',NULL,NULL,'{}','{}','[]',NULL,NULL);
INSERT INTO features_events VALUES(5,X'006e6f74652d64656c61796564',1798986805781349,NULL,'note.added.v1','writer',NULL,NULL,NULL,'{}','{}','[]',NULL,64870986805781349);
INSERT INTO features_events VALUES(6,X'00646561642d7061726b6564',1798986805938360,NULL,'account.changed.v1','writer','parked',NULL,NULL,'{}','{}','["accounts"]',NULL,NULL);
INSERT INTO features_events VALUES(7,X'0000626568696e642d7061726b65642d31',1798986805939249,NULL,'account.changed.v1','writer','parked',NULL,NULL,'{}','{}','["accounts"]',NULL,NULL);
INSERT INTO features_events VALUES(8,X'0000626568696e642d7061726b65642d32',1798986805939563,NULL,'account.changed.v1','writer','parked',NULL,NULL,'{}','{}','["accounts"]',NULL,NULL);
INSERT INTO features_events VALUES(9,X'00706f7374706f6e6564',1798986805939768,NULL,'account.changed.v1','writer',NULL,NULL,NULL,'{}','{}','["accounts"]',NULL,NULL);
INSERT INTO features_events VALUES(10,X'00676976656e2d7570',1798986805939979,NULL,'account.changed.v1','writer',NULL,NULL,NULL,'{}','{}','["accounts"]',NULL,NULL);
INSERT INTO features_events VALUES(11,X'006c696d69746564',1798986805940269,NULL,'call.requested.v1','writer',NULL,NULL,NULL,'{}','{}','["calls"]',NULL,NULL);
INSERT INTO features_events VALUES(12,X'0074656e616e742d6c696d69746564',1798986805940543,NULL,'text.requested.v1','writer',NULL,NULL,NULL,'{"account":"acmé"}','{"relaybus-priority":"normal","relaybus-tenant":"acmé"}','["texts"]',NULL,NULL);
INSERT INTO features_events VALUES(13,X'006f746865722d74656e616e74',1798986805986117,NULL,'text.requested.v1','writer',NULL,NULL,NULL,'{"account":"globex"}','{"relaybus-priority":"normal","relaybus-tenant":"globex"}','["texts"]',NULL,NULL);
INSERT INTO features_events VALUES(14,X'006e6f74652d33',1798986805986655,NULL,'note.added.v1','writer','notes',NULL,NULL,'{}','{}','["projection"]',NULL,NULL);
INSERT INTO features_events VALUES(15,X'007365616c6564',1798986805986984,NULL,'secret.stored.v1','writer',NULL,NULL,NULL,'"}\"😀 \"\\drow\"\\ s''ëoZ\":\"drow\"{"','{"relaybus-sealed":"true"}','["vault","archive"]',NULL,NULL);
INSERT INTO features_events VALUES(16,X'007368617265642d6964',1798986805989393,NULL,'account.changed.v1','writer',NULL,NULL,NULL,'{}','{}','["accounts"]',NULL,NULL);
INSERT INTO features_events VALUES(17,X'007368617265642d69644030613234616436316332353632613535',1798986806021666,NULL,'account.changed.v1','other',NULL,X'007368617265642d6964',NULL,'{}','{"relaybus-original-id":"shared-id"}','["accounts"]',NULL,NULL);
INSERT INTO features_events VALUES(18,X'006c6f772d31',1798986806036365,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"low","account":"acmé"}','{"relaybus-priority":"low","relaybus-tenant":"acmé"}','["mails"]',NULL,NULL);
INSERT INTO features_events VALUES(19,X'006c6f772d32',1798986806036838,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"low","account":"acmé"}','{"relaybus-priority":"low","relaybus-tenant":"acmé"}','["mails"]',NULL,NULL);
INSERT INTO features_events VALUES(20,X'006c6f772d33',1798986806037526,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"low","account":"acmé"}','{"relaybus-priority":"low","relaybus-tenant":"acmé"}','["mails"]',NULL,NULL);
INSERT INTO features_events VALUES(21,X'006c6f772d34',1798986806037844,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"low","account":"acmé"}','{"relaybus-priority":"low","relaybus-tenant":"acmé"}','["mails"]',NULL,NULL);
INSERT INTO features_events VALUES(22,X'0062756c6b2d31',1798986806038094,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"normal","account":"acmé"}','{"relaybus-priority":"normal","relaybus-tenant":"acmé"}','["mails"]',NULL,NULL);
INSERT INTO features_events VALUES(23,X'0062756c6b2d32',1798986806038431,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"normal","account":"acmé"}','{"relaybus-priority":"normal","relaybus-tenant":"acmé"}','["mails"]',NULL,NULL);
INSERT INTO features_events VALUES(24,X'0062756c6b2d33',1798986806038698,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"normal","account":"acmé"}','{"relaybus-priority":"normal","relaybus-tenant":"acmé"}','["mails"]',NULL,NULL);
INSERT INTO features_events VALUES(25,X'0062756c6b2d34',1798986806038919,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"normal","account":"acmé"}','{"relaybus-priority":"normal","relaybus-tenant":"acmé"}','["mails"]',NULL,NULL);
INSERT INTO features_events VALUES(26,X'0073696e676c652d31',1798986806041117,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"normal","account":"globex"}','{"relaybus-priority":"normal","relaybus-tenant":"globex"}','["mails"]',NULL,NULL);
INSERT INTO features_events VALUES(27,X'00686967682d31',1798986806041541,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"high","account":"acmé"}','{"relaybus-priority":"high","relaybus-tenant":"acmé"}','["mails"]',NULL,NULL);
INSERT INTO features_events VALUES(28,X'00726563757272696e673a7265706f72743a323032372d30312d30335431343a33333a33305a',1798986810113449,1798986810000000,'report.due.v1','relaybus','recurring:report',NULL,NULL,'{}','{}','["reports"]',NULL,NULL);
INSERT INTO features_events VALUES(29,X'0000726566756e642d7265636569766564',1798986810170786,1798986810158510,'refund.issued.v1','partner',NULL,NULL,NULL,'{}','{}','[]',NULL,NULL);
INSERT INTO features_events VALUES(30,X'00726566756e642d6d6973736564',1798986810209284,NULL,'refund.issued.v1','writer','refunds',NULL,NULL,'{}','{}','[]',NULL,NULL);
INSERT INTO features_events VALUES(31,X'00726566756e642d726f75746564',1798986810338120,NULL,'refund.issued.v1','writer','refunds',NULL,NULL,'{}','{}','["relaybus.transport:broker:refunds"]',NULL,NULL);
CREATE TABLE features_ready (
  handler TEXT NOT NULL, due_at INTEGER NOT NULL, seq INTEGER NOT NULL, claims INTEGER NOT NULL DEFAULT 0,
  attempts INTEGER NOT NULL DEFAULT 0, session INTEGER, key TEXT, last_error TEXT, failures TEXT, moved INTEGER,
  PRIMARY KEY (handler, due_at, seq)) STRICT, WITHOUT ROWID;
INSERT INTO features_ready VALUES('accounts',1798986805989393,16,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('accounts',1798986806021666,17,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('accounts',64870986805949523,9,1,0,NULL,NULL,'{"name":"PostponedError","message":"the handler postponed the delivery by 63072000000s","code":"RELAYBUS_POSTPONED"}','["[1798986805949567,\"the handler postponed the delivery by 63072000000s\"]"]',0);
INSERT INTO features_ready VALUES('accounts',9223372036854775807,6,-1,0,NULL,'parked',NULL,NULL,0);
INSERT INTO features_ready VALUES('calls',1798986805940269,11,2,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('mails',1798986806036365,18,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('mails',1798986806036838,19,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('mails',1798986806037526,20,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('mails',1798986806037844,21,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('mails',1798986806038094,22,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('mails',1798986806038431,23,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('mails',1798986806038698,24,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('mails',1798986806038919,25,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('mails',1798986806041117,26,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('mails',1798986806041541,27,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('projection',1798986805986655,14,0,0,NULL,'notes',NULL,NULL,0);
INSERT INTO features_ready VALUES('relaybus.transport:broker:refunds',1798986810338120,31,0,0,NULL,'refunds',NULL,NULL,0);
INSERT INTO features_ready VALUES('texts',1798986805940543,12,1,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('texts',1798986805986117,13,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('vault',1798986805986984,15,0,0,NULL,NULL,NULL,NULL,0);
CREATE TABLE features_waiting (
  handler TEXT NOT NULL, key TEXT NOT NULL, seq INTEGER NOT NULL, due_at INTEGER NOT NULL,
  claims INTEGER NOT NULL DEFAULT 0, attempts INTEGER NOT NULL DEFAULT 0, last_error TEXT, failures TEXT,
  PRIMARY KEY (handler, key, seq)) STRICT, WITHOUT ROWID;
INSERT INTO features_waiting VALUES('accounts','parked',7,1798986805939249,0,0,NULL,NULL);
INSERT INTO features_waiting VALUES('accounts','parked',8,1798986805939563,0,0,NULL,NULL);
CREATE TABLE features_dead (
  seq INTEGER NOT NULL, handler TEXT NOT NULL, key TEXT, due_at INTEGER NOT NULL, claims INTEGER NOT NULL,
  attempts INTEGER NOT NULL, died_at INTEGER NOT NULL, last_error TEXT, failures TEXT, error_id INTEGER NOT NULL DEFAULT 0,
  PRIMARY KEY (seq, handler)) STRICT, WITHOUT ROWID;
INSERT INTO features_dead VALUES(2,'vault',NULL,1798986805697455,1,1,1798986805711019,'{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}','["[1798986805711019,\"the handler gave up without a retry: account is closed\"]"]',275133076);
INSERT INTO features_dead VALUES(6,'accounts','parked',1798986805938360,1,1,1798986805949567,'{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}','["[1798986805949567,\"the handler gave up without a retry: account is closed\"]"]',-943723283);
INSERT INTO features_dead VALUES(10,'accounts',NULL,12261838142086367,4,2,1798986805984017,'{"name":"Error","message":"bank answered 503"}','["[1798986805949567,\"bank answered 503\"]","[1798986805981514,\"bank answered 503\"]"]',-1763615097);
CREATE TABLE features_sessions (
  id INTEGER PRIMARY KEY AUTOINCREMENT, owner TEXT NOT NULL, expires_at INTEGER NOT NULL, handlers TEXT) STRICT;
CREATE TABLE features_pauses (
  handler TEXT NOT NULL, tenant TEXT NOT NULL DEFAULT '', key TEXT NOT NULL, until INTEGER, since INTEGER NOT NULL,
  actor TEXT NOT NULL, reason TEXT NOT NULL, PRIMARY KEY (handler, tenant, key)) STRICT;
INSERT INTO features_pauses VALUES('projection','','',NULL,1798986806043020,'maria','a backfill is adding past events');
INSERT INTO features_pauses VALUES('relaybus.transport:broker:refunds','','',NULL,1798986810353191,'maria','a backfill is adding past events');
CREATE TABLE features_actions (
  number INTEGER PRIMARY KEY, plan TEXT NOT NULL UNIQUE, steps INTEGER NOT NULL DEFAULT 0, count INTEGER NOT NULL DEFAULT 0,
  finished INTEGER NOT NULL DEFAULT 0, body TEXT NOT NULL DEFAULT '') STRICT;
INSERT INTO features_actions VALUES(1,'4c4d9faa78c02fb1d73a4cdbf2978230',5,0,1,'{"plan":"4c4d9faa78c02fb1d73a4cdbf2978230","plannedAt":1798986805914861,"action":{"do":"unsubscribe","handler":"retired","eventType":null,"discard":true},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1798986805922477,"updatedAt":1798986805934373,"place":null,"selected":1,"lastDueAt":null,"tried":[],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":0}');
INSERT INTO features_actions VALUES(2,'c0e6a6cb95b89cf83c2af68fc20490cf',1,1,1,'{"plan":"c0e6a6cb95b89cf83c2af68fc20490cf","plannedAt":1798986805962186,"action":{"do":"runRetries","selection":{"handler":"accounts","error":null,"message":"503","eventType":null,"key":null,"since":null,"until":null},"first":null,"spread":null},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1798986805963669,"updatedAt":1798986805963679,"place":null,"selected":1,"lastDueAt":1798986805963679,"tried":["accounts#given-up"],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO features_actions VALUES(3,'6ee26b96c846d4cd6dcd7662226e8f8a',1,1,1,'{"plan":"6ee26b96c846d4cd6dcd7662226e8f8a","plannedAt":1798986805983309,"action":{"do":"giveUpRetries","selection":{"handler":"accounts","error":null,"message":"503","eventType":null,"key":null,"since":null,"until":null}},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1798986805984009,"updatedAt":1798986805984017,"place":null,"selected":1,"lastDueAt":null,"tried":[],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO features_actions VALUES(4,'0a1d5e78453e099cb34a36085beacab0',1,1,0,'{"plan":"0a1d5e78453e099cb34a36085beacab0","plannedAt":1798986806041870,"action":{"do":"backfill","handler":"projection","since":null},"planned":0,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"new projection","at":1798986806043020,"updatedAt":1798986806043036,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"paused","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO features_actions VALUES(5,'ebd21fc19d207a69ec633db7f757cd59',4,3,1,'{"plan":"ebd21fc19d207a69ec633db7f757cd59","plannedAt":1798986806274218,"action":{"do":"backfill","handler":"archive","since":null},"planned":0,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1798986806307878,"updatedAt":1798986808330273,"place":null,"selected":27,"lastDueAt":null,"tried":[],"stage":"none","types":["secret.stored.v1"],"ownsPause":true,"uncounted":2,"skipped":2,"passBeganAt":null}');
INSERT INTO features_actions VALUES(6,'ca76dcbd1c9af07b546019dbf8a2fadd',2,1,0,'{"plan":"ca76dcbd1c9af07b546019dbf8a2fadd","plannedAt":1798986810347507,"action":{"do":"backfill","handler":"relaybus.transport:broker:refunds","since":null},"planned":0,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"new route","at":1798986810353191,"updatedAt":1798986810972110,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"scanning","types":["refund.issued.v1"],"sources":["writer"],"ownsPause":true,"uncounted":1,"passBeganAt":null}');
INSERT INTO features_actions VALUES(7,'214a34da83a85dab907ee6038758d638',2,0,1,'{"plan":"214a34da83a85dab907ee6038758d638","plannedAt":1798986811649585,"action":{"do":"cancelTimer","name":"cancelled"},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"paid","at":1798986811649625,"updatedAt":1798986811673221,"place":null,"selected":1,"lastDueAt":null,"tried":[],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');
CREATE TABLE features_reports (
  kind INTEGER NOT NULL, at INTEGER NOT NULL, name TEXT NOT NULL, body TEXT NOT NULL, PRIMARY KEY (kind, at, name)) STRICT;
INSERT INTO features_reports VALUES(2,1798986805910064,'a833bdcd','{"id":"writer-a833bdcd","service":"writer","version":null,"host":"vm","process":27060,"startedAt":1798986805901746,"seenAt":1798986805910064,"hasStopped":true,"slots":10,"running":0,"pollInterval":1.0,"lease":30.0,"handlers":{"accounts":{"policy":{"events":["account.changed.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"calls":{"policy":{"events":["call.requested.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"mails":{"policy":{"events":["mail.requested.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"projection":{"policy":{"events":["note.added.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"retired":{"policy":{"events":["call.requested.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"texts":{"policy":{"events":["text.requested.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"vault":{"policy":{"events":["secret.stored.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10}},"longRuns":[]}');
INSERT INTO features_reports VALUES(5,1798986780000000,'d6881cc6','{"archive":{"handled":1,"failed":0,"dead":0,"deadByError":{},"wait":[0,0,0,0,0,0,0,0,0,0,1],"run":[1],"waiting":0,"oldest":0.0}}');
INSERT INTO features_reports VALUES(2,1798986809368070,'d6881cc6','{"id":"relaybus-d6881cc6","service":"relaybus","version":null,"host":"vm","process":27060,"startedAt":1798986806273350,"seenAt":1798986809368070,"hasStopped":true,"slots":10,"running":0,"pollInterval":1.0,"lease":30.0,"handlers":{"archive":{"policy":{"events":["secret.stored.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":false,"attempts":10,"initialDelay":1.0,"maxDelay":600.0,"timeout":null,"globalConcurrency":3,"globalRate":"36000/h"},"slots":3,"running":0,"free":3,"progressed":true}},"longRuns":[]}');
INSERT INTO features_reports VALUES(8,0,'report','{"name":"report","expression":"* * * * * *","timeZone":"Europe/Berlin","eventType":"report.due.v1","lastTick":1798986810000000,"nextTick":1798986811000000,"checkedAt":1798986810113192}');
INSERT INTO features_reports VALUES(2,1798986810321173,'40457487','{"id":"relaybus-40457487","service":"relaybus","version":null,"host":"vm","process":27060,"startedAt":1798986810309282,"seenAt":1798986810321173,"hasStopped":true,"slots":10,"running":0,"pollInterval":1.0,"lease":30.0,"handlers":{"relaybus.transport:broker:refunds":{"policy":{"events":["refund.issued.v1"],"isRoute":true,"isTransactional":false,"replays":false,"parks":false,"attempts":null,"initialDelay":1.0,"maxDelay":300.0,"timeout":30.0},"slots":600,"running":0,"free":600}},"longRuns":[]}');
CREATE TABLE features_event_completions (seq INTEGER PRIMARY KEY, completed_at INTEGER NOT NULL) STRICT;
CREATE TABLE features_completed_deliveries (
  seq INTEGER NOT NULL, handler TEXT NOT NULL, key TEXT, due_at INTEGER NOT NULL, claims INTEGER NOT NULL,
  attempts INTEGER NOT NULL, completed_at INTEGER NOT NULL, last_error TEXT,
  PRIMARY KEY (seq, handler)) STRICT, WITHOUT ROWID;
CREATE TABLE features_meta (name TEXT PRIMARY KEY, value TEXT NOT NULL) STRICT, WITHOUT ROWID;
INSERT INTO features_meta VALUES('clock','f509983d-40b7-49d7-81b4-ac26f0628e2b time:[4026531834]');
INSERT INTO features_meta VALUES('handed_back','32');
INSERT INTO features_meta VALUES('revision','5');
INSERT INTO features_meta VALUES('schema_version','3');
INSERT INTO features_meta VALUES('session:relaybus-eaae9042f8dbd912021269e7ad62673a','5');
INSERT INTO features_meta VALUES('subscription account.changed.v1 accounts','[1,1798986805897276]');
INSERT INTO features_meta VALUES('subscription call.requested.v1 calls','[1,1798986805897276]');
INSERT INTO features_meta VALUES('subscription mail.requested.v1 mails','[1,1798986805897276]');
INSERT INTO features_meta VALUES('subscription note.added.v1 projection','[1,1798986805897276]');
INSERT INTO features_meta VALUES('subscription parcel.shipped.v1 starting','[0,1798986805937786]');
INSERT INTO features_meta VALUES('subscription refund.issued.v1 relaybus.transport:broker:refunds','[1,1798986810308199]');
INSERT INTO features_meta VALUES('subscription secret.stored.v1 archive','[1,1798986806264304]');
INSERT INTO features_meta VALUES('subscription secret.stored.v1 vault','[1,1798986805897276]');
INSERT INTO features_meta VALUES('subscription text.requested.v1 texts','[1,1798986805897276]');
INSERT INTO features_meta VALUES('subscriptions','801792743580145437');
CREATE TABLE features_queued (
  handler TEXT NOT NULL, seq INTEGER NOT NULL, queue TEXT NOT NULL, tenant TEXT, due_at INTEGER NOT NULL,
  PRIMARY KEY (handler, seq)) STRICT, WITHOUT ROWID;
INSERT INTO features_queued VALUES('accounts',16,'1',NULL,1798986805989393);
INSERT INTO features_queued VALUES('accounts',17,'1',NULL,1798986806021666);
INSERT INTO features_queued VALUES('accounts',9,'1',NULL,64870986805949523);
INSERT INTO features_queued VALUES('accounts',6,'1',NULL,9223372036854775807);
INSERT INTO features_queued VALUES('calls',11,'1',NULL,1798986805940269);
INSERT INTO features_queued VALUES('mails',27,'0','acmé',1798986806041541);
INSERT INTO features_queued VALUES('mails',22,'1acmé',NULL,1798986806038094);
INSERT INTO features_queued VALUES('mails',23,'1acmé',NULL,1798986806038431);
INSERT INTO features_queued VALUES('mails',24,'1acmé',NULL,1798986806038698);
INSERT INTO features_queued VALUES('mails',25,'1acmé',NULL,1798986806038919);
INSERT INTO features_queued VALUES('mails',26,'1globex',NULL,1798986806041117);
INSERT INTO features_queued VALUES('mails',18,'2acmé',NULL,1798986806036365);
INSERT INTO features_queued VALUES('mails',19,'2acmé',NULL,1798986806036838);
INSERT INTO features_queued VALUES('mails',20,'2acmé',NULL,1798986806037526);
INSERT INTO features_queued VALUES('mails',21,'2acmé',NULL,1798986806037844);
INSERT INTO features_queued VALUES('projection',14,'1',NULL,1798986805986655);
INSERT INTO features_queued VALUES('relaybus.transport:broker:refunds',31,'1',NULL,1798986810338120);
INSERT INTO features_queued VALUES('texts',12,'1acmé',NULL,1798986805940543);
INSERT INTO features_queued VALUES('texts',13,'1globex',NULL,1798986805986117);
INSERT INTO features_queued VALUES('vault',15,'1',NULL,1798986805986984);
CREATE TABLE features_rate_limits (
  handler TEXT NOT NULL, tenant TEXT NOT NULL, until INTEGER NOT NULL, PRIMARY KEY (handler, tenant)) STRICT;
INSERT INTO features_rate_limits VALUES('calls','',64870990405949539);
INSERT INTO features_rate_limits VALUES('texts','acmé',64870990405959255);
CREATE TABLE features_timers (
  name TEXT NOT NULL PRIMARY KEY, due_at INTEGER NOT NULL, first_set_at INTEGER NOT NULL, replaced INTEGER NOT NULL, body TEXT) STRICT;
INSERT INTO features_timers VALUES('moved',1798986811647381,1798986811633754,1,'{"version":1,"id":"01a2dbf8-48fe-73bd-a150-abfa2a1b7da1","isFreshId":true,"type":"account.changed.v1","formerly":[],"source":"setter","key":"trial","payload":"{}","headers":[],"correlationId":"moved","causationId":null,"occurredAt":null,"handlers":[]}');
INSERT INTO features_timers VALUES('trial:Zoë 😀',1798986811645620,1798986811645620,0,'{"version":1,"id":"01a2dbf8-48fd-711e-92ce-e1595a3a60c0","isFreshId":true,"type":"account.changed.v1","formerly":[],"source":"setter","key":"trial","payload":"{}","headers":[["locale","fran\u00e7ais"]],"correlationId":"trial:Zo\u00eb \ud83d\ude00","causationId":"signup","occurredAt":1582977600123000,"handlers":[]}');
INSERT INTO features_timers VALUES('sealed',1798986811646960,1798986811646960,0,'{"version":1,"id":"01a2dbf8-48fe-73bd-a150-abfa2a5c2a9e","isFreshId":true,"type":"secret.stored.v1","formerly":[],"source":"setter","key":null,"payload":"\"}\\\"\ud83d\ude00 \\\"\\\\drow\\\"\\\\ s''\u00eboZ\\\":\\\"drow\\\"{\"","headers":[["relaybus-sealed","true"]],"correlationId":"01a2dbf8-48fe-73bd-a150-abfa2a5c2a9e","causationId":null,"occurredAt":null,"handlers":[]}');
INSERT INTO features_timers VALUES('scheduled',1798986811647435,1798986811647435,0,'{"version":1,"id":"01a2dbf8-48ff-703f-9508-ffe7224eb864","isFreshId":true,"type":"mail.requested.v1","formerly":[],"source":"setter","key":null,"payload":"{\"priority\":\"high\",\"account\":\"acm\u00e9\"}","headers":[["relaybus-priority","high"],["relaybus-tenant","acm\u00e9"]],"correlationId":"01a2dbf8-48ff-703f-9508-ffe7224eb864","causationId":null,"occurredAt":null,"handlers":[]}');
INSERT INTO features_timers VALUES('unsubscribed',1798986811647705,1798986811647705,0,'{"version":1,"id":"01a2dbf8-48ff-72d4-a806-0a427abcd7a0","isFreshId":true,"type":"call.requested.v1","formerly":[],"source":"setter","key":null,"payload":"{}","headers":[],"correlationId":"01a2dbf8-48ff-72d4-a806-0a427abcd7a0","causationId":null,"occurredAt":null,"handlers":["callback"]}');
INSERT INTO features_timers VALUES('later',64870986811647894,1798986811647894,0,'{"version":1,"id":"01a2dbf8-48ff-72d4-a806-0a427b0ec7f8","isFreshId":true,"type":"account.changed.v1","formerly":[],"source":"setter","key":"trial","payload":"{}","headers":[],"correlationId":"later","causationId":null,"occurredAt":null,"handlers":[]}');
INSERT INTO features_timers VALUES('debounced',64870986811648089,1798986811648089,0,'{"version":1,"id":"01a2dbf8-4900-7329-88b3-b96212539d18","isFreshId":true,"type":"account.changed.v1","formerly":[],"source":"setter","key":"trial","payload":"{}","headers":[],"correlationId":"debounced","causationId":null,"occurredAt":null,"handlers":[]}');
INSERT INTO features_timers VALUES('cancelled',1798986811673221,1798986811648370,1,NULL);
DELETE FROM sqlite_sequence;
INSERT INTO sqlite_sequence VALUES('relaybus_sessions',1798986805478);
INSERT INTO sqlite_sequence VALUES('features_sessions',1798986810125);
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
CREATE UNIQUE INDEX features_ready_key ON features_ready (handler, key) WHERE key IS NOT NULL;
CREATE INDEX features_ready_moved ON features_ready (seq) WHERE (claims > 0 OR moved = 1) AND key IS NULL;
CREATE INDEX features_ready_failing ON features_ready (handler, due_at, seq) WHERE attempts > 0 AND key IS NOT NULL;
CREATE INDEX features_dead_at ON features_dead (died_at);
CREATE INDEX features_dead_kind ON features_dead (handler, error_id, died_at, seq);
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
