PRAGMA foreign_keys=OFF;
BEGIN TRANSACTION;
CREATE TABLE relaybus_events (
  seq INTEGER PRIMARY KEY, id BLOB NOT NULL UNIQUE, created_at INTEGER NOT NULL, occurred_at INTEGER, type TEXT NOT NULL,
  source TEXT, key TEXT, correlation BLOB, causation BLOB, payload TEXT NOT NULL, headers TEXT NOT NULL,
  handlers TEXT NOT NULL, unordered INTEGER, due_at INTEGER) STRICT;
INSERT INTO relaybus_events VALUES(501,X'01a2f262b83d73f885ba2ef63bfd9118',1799362885692444,NULL,'row.imported.v1','writer',NULL,NULL,NULL,'{}','{}','["importer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(502,X'01a2f262b83d73f885ba2ef63c9e47e7',1799362885692444,NULL,'row.imported.v1','writer',NULL,NULL,NULL,'{}','{}','["importer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(503,X'01a2f262b83d73f885ba2ef63d2dfbb9',1799362885692444,NULL,'row.imported.v1','writer',NULL,NULL,NULL,'{}','{}','["importer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(504,X'00636f6d706c657465642d756e6b65796564',1799362889045482,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":0,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(505,X'0000636f6d706c657465642d6b65796564',1799362889050458,NULL,'entry.booked.v1','writer','pending',NULL,NULL,'{"position":1,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(506,X'0000696e626f782d636f6d706c65746564',1799362889053420,1799362889053362,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":2,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(507,X'00646561642d756e6b65796564',1799362889055800,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":3,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(508,X'00646561642d6b65796564',1799362889059774,NULL,'entry.booked.v1','writer','dead',NULL,NULL,'{"position":4,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(509,X'007265747279696e672d756e6b65796564',1799362889060585,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":5,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(510,X'007265747279696e672d6b65796564',1799362889063794,NULL,'entry.booked.v1','writer','retrying',NULL,NULL,'{"position":6,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(511,X'0000626568696e642d7265747279696e67',1799362889067806,NULL,'entry.booked.v1','writer','retrying',NULL,NULL,'{"position":7,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(512,X'007061757365642d31',1799362889175848,NULL,'entry.booked.v1','writer','paused',NULL,NULL,'{"position":8,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(513,X'007061757365642d32',1799362889179825,NULL,'entry.booked.v1','writer','paused',NULL,NULL,'{"position":9,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(514,X'00696e2d666c696768742d756e6b65796564',1799362889183804,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":10,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(515,X'0000696e2d666c696768742d6b65796564',1799362889187809,NULL,'entry.booked.v1','writer','in-flight',NULL,NULL,'{"position":11,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(516,X'00626568696e642d696e2d666c69676874',1799362889190998,NULL,'entry.booked.v1','writer','in-flight',NULL,NULL,'{"position":12,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(517,X'0070656e64696e672d33',1799362889290652,NULL,'entry.booked.v1','writer','pending',NULL,NULL,'{"position":13,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(518,X'0070656e64696e672d31',1799362889295261,NULL,'entry.booked.v1','writer','pending',NULL,NULL,'{"position":14,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(519,X'0070656e64696e672d32',1799362889299838,NULL,'entry.booked.v1','writer','pending',NULL,NULL,'{"position":15,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(520,X'0193d2b11c407c3a9f552a41c0e7d8b1',1799362889302705,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":16,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(521,X'00696e626f782d70656e64696e67',1799362889304020,1799362889303971,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":17,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(522,X'000064656c617965642d756e6b65796564',1799362889306404,NULL,'entry.booked.v1','writer',NULL,NULL,NULL,'{"position":18,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,64871362889306404);
INSERT INTO relaybus_events VALUES(523,X'0064656c617965642d6b65796564',1799362889310052,NULL,'entry.booked.v1','writer','delayed',NULL,NULL,'{"position":19,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,64871362889310052);
INSERT INTO relaybus_events VALUES(524,X'00626568696e642d64656c61796564',1799362889311808,NULL,'entry.booked.v1','writer','delayed',NULL,NULL,'{"position":20,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',NULL,NULL);
INSERT INTO relaybus_events VALUES(525,X'0064656c617965642d756e6f726465726564',1799362889315745,NULL,'entry.booked.v1','writer','unordered',NULL,NULL,'{"position":21,"note":"Zoë''s \"note\" 😀 \\"}','{"tenant":"acmé"}','["ledger","mailer"]',1,64871362889315745);
CREATE TABLE relaybus_ready (
  handler TEXT NOT NULL, due_at INTEGER NOT NULL, seq INTEGER NOT NULL, claims INTEGER NOT NULL DEFAULT 0,
  attempts INTEGER NOT NULL DEFAULT 0, session INTEGER, key TEXT, last_error TEXT, failures TEXT, moved INTEGER,
  PRIMARY KEY (handler, due_at, seq)) STRICT, WITHOUT ROWID;
INSERT INTO relaybus_ready VALUES('ledger',1799362889175848,512,0,0,NULL,'paused',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',1799362889183804,514,0,0,1799362889250,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',1799362889187809,515,0,0,1799362889250,'in-flight',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',1799362889290652,517,0,0,NULL,'pending',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',1799362889302705,520,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',1799362889304020,521,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',43783641743865061,509,1,1,NULL,NULL,'{"name":"Error","message":"bank answered 503","attempts":1}','["[1799362889131509,\"bank answered 503\"]"]',0);
INSERT INTO relaybus_ready VALUES('ledger',58496340019282521,510,1,1,NULL,'retrying','{"name":"Error","message":"bank answered 503","attempts":1}','["[1799362889143776,\"bank answered 503\"]"]',0);
INSERT INTO relaybus_ready VALUES('ledger',64871362889306404,522,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',64871362889310052,523,0,0,NULL,'delayed',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',64871362889315745,525,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('ledger',9223372036854775807,508,-1,0,NULL,'dead',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',1799362889175848,512,0,0,NULL,'paused',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',1799362889183804,514,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',1799362889187809,515,0,0,NULL,'in-flight',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',1799362889290652,517,0,0,NULL,'pending',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',1799362889302705,520,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',1799362889304020,521,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',64871362889306404,522,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',64871362889310052,523,0,0,NULL,'delayed',NULL,NULL,0);
INSERT INTO relaybus_ready VALUES('mailer',64871362889315745,525,0,0,NULL,NULL,NULL,NULL,0);
CREATE TABLE relaybus_waiting (
  handler TEXT NOT NULL, key TEXT NOT NULL, seq INTEGER NOT NULL, due_at INTEGER NOT NULL,
  claims INTEGER NOT NULL DEFAULT 0, attempts INTEGER NOT NULL DEFAULT 0, last_error TEXT, failures TEXT,
  PRIMARY KEY (handler, key, seq)) STRICT, WITHOUT ROWID;
INSERT INTO relaybus_waiting VALUES('ledger','delayed',524,1799362889311808,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('ledger','in-flight',516,1799362889190998,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('ledger','paused',513,1799362889179825,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('ledger','pending',518,1799362889295261,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('ledger','pending',519,1799362889299838,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('ledger','retrying',511,1799362889067806,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('mailer','delayed',524,1799362889311808,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('mailer','in-flight',516,1799362889190998,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('mailer','paused',513,1799362889179825,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('mailer','pending',518,1799362889295261,0,0,NULL,NULL);
INSERT INTO relaybus_waiting VALUES('mailer','pending',519,1799362889299838,0,0,NULL,NULL);
CREATE TABLE relaybus_dead (
  seq INTEGER NOT NULL, handler TEXT NOT NULL, key TEXT, due_at INTEGER NOT NULL, claims INTEGER NOT NULL,
  attempts INTEGER NOT NULL, died_at INTEGER NOT NULL, last_error TEXT, failures TEXT, error_id INTEGER NOT NULL DEFAULT 0,
  PRIMARY KEY (seq, handler)) STRICT, WITHOUT ROWID;
INSERT INTO relaybus_dead VALUES(501,'importer',NULL,1799362885692444,1,1,1799362887852504,'{"name":"NonRetryableError","message":"the handler gave up without a retry: row is malformed","code":"RELAYBUS_NON_RETRYABLE"}','["[1799362887852504,\"the handler gave up without a retry: row is malformed\"]"]',-1321453090);
INSERT INTO relaybus_dead VALUES(502,'importer',NULL,1799362885692444,1,1,1799362887852504,'{"name":"NonRetryableError","message":"the handler gave up without a retry: row is malformed","code":"RELAYBUS_NON_RETRYABLE"}','["[1799362887852504,\"the handler gave up without a retry: row is malformed\"]"]',-1321453090);
INSERT INTO relaybus_dead VALUES(503,'importer',NULL,1799362885692444,1,1,1799362887860250,'{"name":"NonRetryableError","message":"the handler gave up without a retry: row is malformed","code":"RELAYBUS_NON_RETRYABLE"}','["[1799362887860250,\"the handler gave up without a retry: row is malformed\"]"]',-1321453090);
INSERT INTO relaybus_dead VALUES(507,'ledger',NULL,1799362889055800,1,1,1799362889115910,'{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}','["[1799362889115910,\"the handler gave up without a retry: account is closed\"]"]',-511527012);
INSERT INTO relaybus_dead VALUES(508,'ledger','dead',1799362889059774,1,1,1799362889123975,'{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}','["[1799362889123975,\"the handler gave up without a retry: account is closed\"]"]',-511527012);
CREATE TABLE relaybus_sessions (
  id INTEGER PRIMARY KEY AUTOINCREMENT, owner TEXT NOT NULL, expires_at INTEGER NOT NULL, handlers TEXT) STRICT;
INSERT INTO relaybus_sessions VALUES(1799362889250,'writer-9717692106322361591e0f086c6d5fda',1946378382,'["importer","ledger","mailer"]');
CREATE TABLE relaybus_pauses (
  handler TEXT NOT NULL, tenant TEXT NOT NULL DEFAULT '', key TEXT NOT NULL, until INTEGER, since INTEGER NOT NULL,
  actor TEXT NOT NULL, reason TEXT NOT NULL, PRIMARY KEY (handler, tenant, key)) STRICT;
INSERT INTO relaybus_pauses VALUES('mailer','','',NULL,1799362889166188,'maria','maintenance');
INSERT INTO relaybus_pauses VALUES('ledger','','paused',NULL,1799362889174600,'maria','maintenance');
CREATE TABLE relaybus_actions (
  number INTEGER PRIMARY KEY, plan TEXT NOT NULL UNIQUE, steps INTEGER NOT NULL DEFAULT 0, count INTEGER NOT NULL DEFAULT 0,
  finished INTEGER NOT NULL DEFAULT 0, body TEXT NOT NULL DEFAULT '') STRICT;
INSERT INTO relaybus_actions VALUES(1,'7428750f3db24dcd158172d8d12fa21b',1,500,0,'{"plan":"7428750f3db24dcd158172d8d12fa21b","plannedAt":1799362887872350,"action":{"do":"discard","selection":{"handler":"importer","error":null,"event":null,"eventType":null,"key":null,"since":null,"until":1799362887872350}},"planned":503,"deletes":503,"stopped":null,"actor":"maria","continuedBy":null,"reason":"bad import","at":1799362887905766,"updatedAt":1799362887905798,"place":"o_-1321453090_1799362887840363_500_","selected":500,"lastDueAt":null,"tried":[],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO relaybus_actions VALUES(2,'1a5f1b81bc24b073ac598c954170140c',1,1,1,'{"plan":"1a5f1b81bc24b073ac598c954170140c","plannedAt":1799362889164351,"action":{"do":"pause","handler":"mailer","key":null},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"maintenance","at":1799362889166188,"updatedAt":1799362889168251,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO relaybus_actions VALUES(3,'9a163a4e9c439b9318b1e9fdd87e97d1',1,1,1,'{"plan":"9a163a4e9c439b9318b1e9fdd87e97d1","plannedAt":1799362889171897,"action":{"do":"pause","handler":"ledger","key":"paused"},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"maintenance","at":1799362889174600,"updatedAt":1799362889174614,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');
CREATE TABLE relaybus_reports (
  kind INTEGER NOT NULL, at INTEGER NOT NULL, name TEXT NOT NULL, body TEXT NOT NULL, PRIMARY KEY (kind, at, name)) STRICT;
INSERT INTO relaybus_reports VALUES(9,0,'','1799362889239976');
INSERT INTO relaybus_reports VALUES(5,1799362860000000,'97176921','{"importer":{"handled":0,"failed":0,"dead":503,"deadByError":{"b13c39de":503},"wait":[0,0,0,0,0,0,0,2,30,62,124,256,29],"run":[503],"waiting":0,"oldest":0.0},"ledger":{"handled":3,"failed":2,"dead":2,"deadByError":{"e182b79c":2},"wait":[0,0,0,0,0,0,5,2],"run":[7],"waiting":0,"oldest":0.0},"mailer":{"handled":8,"failed":0,"dead":0,"deadByError":{},"wait":[0,0,0,0,0,0,5,3],"run":[8],"waiting":0,"oldest":0.0}}');
INSERT INTO relaybus_reports VALUES(1,1799362889248356,'97176921','{"id":"writer-97176921","service":"writer","version":null,"host":"vm","process":13054,"startedAt":1799362889248356,"seenAt":1799362889276163,"hasStopped":false,"slots":2,"running":0,"pollInterval":1.0,"lease":5.0,"handlers":{"importer":{"policy":{"events":["row.imported.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":2,"running":0,"free":2},"ledger":{"policy":{"events":["entry.booked.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":2,"running":0,"free":2,"progressed":true},"mailer":{"policy":{"events":["entry.booked.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":2,"running":0,"free":2,"progressed":true}},"longRuns":[]}');
CREATE TABLE relaybus_event_completions (seq INTEGER PRIMARY KEY, completed_at INTEGER NOT NULL) STRICT;
CREATE TABLE relaybus_completed_deliveries (
  seq INTEGER NOT NULL, handler TEXT NOT NULL, key TEXT, due_at INTEGER NOT NULL, claims INTEGER NOT NULL,
  attempts INTEGER NOT NULL, completed_at INTEGER NOT NULL, last_error TEXT,
  PRIMARY KEY (seq, handler)) STRICT, WITHOUT ROWID;
INSERT INTO relaybus_completed_deliveries VALUES(504,'ledger',NULL,1799362889045482,0,0,1799362889087917,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(504,'mailer',NULL,1799362889045482,0,0,1799362889087917,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(505,'ledger','pending',1799362889050458,0,0,1799362889095215,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(505,'mailer','pending',1799362889050458,0,0,1799362889095215,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(506,'ledger',NULL,1799362889053420,0,0,1799362889104190,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(506,'mailer',NULL,1799362889053420,0,0,1799362889104190,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(507,'mailer',NULL,1799362889055800,0,0,1799362889112303,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(508,'mailer','dead',1799362889059774,0,0,1799362889120307,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(509,'mailer',NULL,1799362889060585,0,0,1799362889130918,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(510,'mailer','retrying',1799362889063794,0,0,1799362889140307,NULL);
INSERT INTO relaybus_completed_deliveries VALUES(511,'mailer','retrying',1799362889067806,0,0,1799362889152170,NULL);
CREATE TABLE relaybus_meta (name TEXT PRIMARY KEY, value TEXT NOT NULL) STRICT, WITHOUT ROWID;
INSERT INTO relaybus_meta VALUES('clock','9f5bd4fb-3fa5-4d9b-a4d4-70e23976aabb time:[4026531834]');
INSERT INTO relaybus_meta VALUES('handed_back','5');
INSERT INTO relaybus_meta VALUES('revision','5');
INSERT INTO relaybus_meta VALUES('schema_version','5');
INSERT INTO relaybus_meta VALUES('session:writer-9717692106322361591e0f086c6d5fda','5');
INSERT INTO relaybus_meta VALUES('subscription entry.booked.v1 ledger','[1,1799362889244211]');
INSERT INTO relaybus_meta VALUES('subscription entry.booked.v1 mailer','[1,1799362889244211]');
INSERT INTO relaybus_meta VALUES('subscription row.imported.v1 importer','[1,1799362889244211]');
INSERT INTO relaybus_meta VALUES('subscriptions','-3399100480142066971');
CREATE TABLE features_events (
  seq INTEGER PRIMARY KEY, id BLOB NOT NULL UNIQUE, created_at INTEGER NOT NULL, occurred_at INTEGER, type TEXT NOT NULL,
  source TEXT, key TEXT, correlation BLOB, causation BLOB, payload TEXT NOT NULL, headers TEXT NOT NULL,
  handlers TEXT NOT NULL, unordered INTEGER, due_at INTEGER) STRICT;
INSERT INTO features_events VALUES(1,X'00657261736564',1799362889552265,NULL,'secret.stored.v1','writer',NULL,NULL,NULL,'"erased"','{"relaybus-erased":"true"}','["vault"]',NULL,NULL);
INSERT INTO features_events VALUES(2,X'00646561642d657261736564',1799362889570598,NULL,'secret.stored.v1','writer',NULL,NULL,NULL,'"erased"','{"relaybus-erased":"true"}','["vault"]',NULL,NULL);
INSERT INTO features_events VALUES(3,X'006e6f74652d31',1799362889716284,NULL,'note.added.v1','writer','notes',NULL,NULL,'{}','{}','[]',NULL,NULL);
INSERT INTO features_events VALUES(4,X'006e6f74652d32',1799362889744063,NULL,'note.added.v1','writer','notes',NULL,NULL,'{}','{}','[]',NULL,NULL);
INSERT INTO features_events VALUES(5,X'006e6f74652d64656c61796564',1799362889751896,NULL,'note.added.v1','writer',NULL,NULL,NULL,'{}','{}','[]',NULL,64871362889751896);
INSERT INTO features_events VALUES(6,X'00646561642d7061726b6564',1799362890092053,NULL,'account.changed.v1','writer','parked',NULL,NULL,'{}','{}','["accounts"]',NULL,NULL);
INSERT INTO features_events VALUES(7,X'0000626568696e642d7061726b65642d31',1799362890115914,NULL,'account.changed.v1','writer','parked',NULL,NULL,'{}','{}','["accounts"]',NULL,NULL);
INSERT INTO features_events VALUES(8,X'0000626568696e642d7061726b65642d32',1799362890119867,NULL,'account.changed.v1','writer','parked',NULL,NULL,'{}','{}','["accounts"]',NULL,NULL);
INSERT INTO features_events VALUES(9,X'00706f7374706f6e6564',1799362890122093,NULL,'account.changed.v1','writer',NULL,NULL,NULL,'{}','{}','["accounts"]',NULL,NULL);
INSERT INTO features_events VALUES(10,X'00676976656e2d7570',1799362890123233,NULL,'account.changed.v1','writer',NULL,NULL,NULL,'{}','{}','["accounts"]',NULL,NULL);
INSERT INTO features_events VALUES(11,X'006c696d69746564',1799362890128484,NULL,'call.requested.v1','writer',NULL,NULL,NULL,'{}','{}','["calls"]',NULL,NULL);
INSERT INTO features_events VALUES(12,X'0074656e616e742d6c696d69746564',1799362890135561,NULL,'text.requested.v1','writer',NULL,NULL,NULL,'{"account":"acmé"}','{"relaybus-priority":"normal","relaybus-tenant":"acmé"}','["texts"]',NULL,NULL);
INSERT INTO features_events VALUES(13,X'006f746865722d74656e616e74',1799362890320032,NULL,'text.requested.v1','writer',NULL,NULL,NULL,'{"account":"globex"}','{"relaybus-priority":"normal","relaybus-tenant":"globex"}','["texts"]',NULL,NULL);
INSERT INTO features_events VALUES(14,X'006e6f74652d33',1799362890324927,NULL,'note.added.v1','writer','notes',NULL,NULL,'{}','{}','["projection"]',NULL,NULL);
INSERT INTO features_events VALUES(15,X'007365616c6564',1799362890333393,NULL,'secret.stored.v1','writer',NULL,NULL,NULL,'"}\"😀 \"\\drow\"\\ s''ëoZ\":\"drow\"{"','{"relaybus-sealed":"true"}','["vault","archive"]',NULL,NULL);
INSERT INTO features_events VALUES(16,X'007368617265642d6964',1799362890335525,NULL,'account.changed.v1','writer',NULL,NULL,NULL,'{}','{}','["accounts"]',NULL,NULL);
INSERT INTO features_events VALUES(17,X'007368617265642d69644030613234616436316332353632613535',1799362890381835,NULL,'account.changed.v1','other',NULL,X'007368617265642d6964',NULL,'{}','{"relaybus-original-id":"shared-id"}','["accounts"]',NULL,NULL);
INSERT INTO features_events VALUES(18,X'006c6f772d31',1799362890420362,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"low","account":"acmé"}','{"relaybus-priority":"low","relaybus-tenant":"acmé"}','["mails"]',NULL,NULL);
INSERT INTO features_events VALUES(19,X'006c6f772d32',1799362890426512,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"low","account":"acmé"}','{"relaybus-priority":"low","relaybus-tenant":"acmé"}','["mails"]',NULL,NULL);
INSERT INTO features_events VALUES(20,X'006c6f772d33',1799362890431916,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"low","account":"acmé"}','{"relaybus-priority":"low","relaybus-tenant":"acmé"}','["mails"]',NULL,NULL);
INSERT INTO features_events VALUES(21,X'006c6f772d34',1799362890433243,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"low","account":"acmé"}','{"relaybus-priority":"low","relaybus-tenant":"acmé"}','["mails"]',NULL,NULL);
INSERT INTO features_events VALUES(22,X'0062756c6b2d31',1799362890439825,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"normal","account":"acmé"}','{"relaybus-priority":"normal","relaybus-tenant":"acmé"}','["mails"]',NULL,NULL);
INSERT INTO features_events VALUES(23,X'0062756c6b2d32',1799362890441438,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"normal","account":"acmé"}','{"relaybus-priority":"normal","relaybus-tenant":"acmé"}','["mails"]',NULL,NULL);
INSERT INTO features_events VALUES(24,X'0062756c6b2d33',1799362890443233,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"normal","account":"acmé"}','{"relaybus-priority":"normal","relaybus-tenant":"acmé"}','["mails"]',NULL,NULL);
INSERT INTO features_events VALUES(25,X'0062756c6b2d34',1799362890447859,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"normal","account":"acmé"}','{"relaybus-priority":"normal","relaybus-tenant":"acmé"}','["mails"]',NULL,NULL);
INSERT INTO features_events VALUES(26,X'0073696e676c652d31',1799362890451848,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"normal","account":"globex"}','{"relaybus-priority":"normal","relaybus-tenant":"globex"}','["mails"]',NULL,NULL);
INSERT INTO features_events VALUES(27,X'00686967682d31',1799362890455344,NULL,'mail.requested.v1','writer',NULL,NULL,NULL,'{"priority":"high","account":"acmé"}','{"relaybus-priority":"high","relaybus-tenant":"acmé"}','["mails"]',NULL,NULL);
INSERT INTO features_events VALUES(28,X'00726563757272696e673a7265706f72743a323032372d30312d30375432333a30313a33355a',1799362895117817,1799362895000000,'report.due.v1','relaybus','recurring:report',NULL,NULL,'{}','{}','["reports"]',NULL,NULL);
INSERT INTO features_events VALUES(29,X'0000726566756e642d7265636569766564',1799362895198385,1799362895184664,'refund.issued.v1','partner',NULL,NULL,NULL,'{}','{"relaybus-received":"true"}','[]',NULL,NULL);
INSERT INTO features_events VALUES(30,X'00726566756e642d6d6973736564',1799362895236441,NULL,'refund.issued.v1','writer','refunds',NULL,NULL,'{}','{}','[]',NULL,NULL);
INSERT INTO features_events VALUES(31,X'00726566756e642d726f75746564',1799362895398469,NULL,'refund.issued.v1','writer','refunds',NULL,NULL,'{}','{}','["relaybus.transport:broker:refunds"]',NULL,NULL);
INSERT INTO features_events VALUES(32,X'0070617263656c2d6c6f7374',1799362896904093,NULL,'parcel.sent.v1','relaybus','parcels',NULL,NULL,'{}','{}','["couriers"]',NULL,NULL);
INSERT INTO features_events VALUES(33,X'0070617263656c2d657261736564',1799362896927705,NULL,'parcel.sent.v1','relaybus','forgotten',NULL,NULL,'"erased"','{"relaybus-erased":"true"}','["couriers"]',NULL,NULL);
INSERT INTO features_events VALUES(34,X'00646561642d6c657474657265643a63363438323531303363663135356135383435623266313832396638313134383a31',1799362897058642,1799362897039961,'relaybus.dead-lettered.v1','relaybus','parcels',X'0070617263656c2d6c6f7374',X'0070617263656c2d6c6f7374','{"handler":"couriers","eventId":"parcel-lost","eventType":"parcel.sent.v1","key":"parcels","attempts":1,"error":{"name":"NonRetryableError","message":"the handler gave up without a retry: address is unknown","code":"RELAYBUS_NON_RETRYABLE"},"diedAt":1799362897039961,"isParked":true}','{}','["alerts"]',NULL,NULL);
CREATE TABLE features_ready (
  handler TEXT NOT NULL, due_at INTEGER NOT NULL, seq INTEGER NOT NULL, claims INTEGER NOT NULL DEFAULT 0,
  attempts INTEGER NOT NULL DEFAULT 0, session INTEGER, key TEXT, last_error TEXT, failures TEXT, moved INTEGER,
  PRIMARY KEY (handler, due_at, seq)) STRICT, WITHOUT ROWID;
INSERT INTO features_ready VALUES('accounts',1799362890335525,16,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('accounts',1799362890381835,17,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('accounts',64871362890172763,9,1,0,NULL,NULL,'{"name":"PostponedError","message":"the handler postponed the delivery by 63072000000s","code":"RELAYBUS_POSTPONED","attempts":0}','["[1799362890172918,\"the handler postponed the delivery by 63072000000s\"]"]',0);
INSERT INTO features_ready VALUES('accounts',9223372036854775807,6,-1,0,NULL,'parked',NULL,NULL,0);
INSERT INTO features_ready VALUES('calls',1799362890128484,11,2,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('couriers',9223372036854775807,32,-1,0,NULL,'parcels',NULL,NULL,1);
INSERT INTO features_ready VALUES('mails',1799362890420362,18,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('mails',1799362890426512,19,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('mails',1799362890431916,20,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('mails',1799362890433243,21,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('mails',1799362890439825,22,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('mails',1799362890441438,23,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('mails',1799362890443233,24,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('mails',1799362890447859,25,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('mails',1799362890451848,26,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('mails',1799362890455344,27,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('projection',1799362890324927,14,0,0,NULL,'notes',NULL,NULL,0);
INSERT INTO features_ready VALUES('relaybus.transport:broker:refunds',1799362895398469,31,0,0,NULL,'refunds',NULL,NULL,0);
INSERT INTO features_ready VALUES('texts',1799362890135561,12,1,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('texts',1799362890320032,13,0,0,NULL,NULL,NULL,NULL,0);
INSERT INTO features_ready VALUES('vault',1799362890333393,15,0,0,NULL,NULL,NULL,NULL,0);
CREATE TABLE features_waiting (
  handler TEXT NOT NULL, key TEXT NOT NULL, seq INTEGER NOT NULL, due_at INTEGER NOT NULL,
  claims INTEGER NOT NULL DEFAULT 0, attempts INTEGER NOT NULL DEFAULT 0, last_error TEXT, failures TEXT,
  PRIMARY KEY (handler, key, seq)) STRICT, WITHOUT ROWID;
INSERT INTO features_waiting VALUES('accounts','parked',7,1799362890115914,0,0,NULL,NULL);
INSERT INTO features_waiting VALUES('accounts','parked',8,1799362890119867,0,0,NULL,NULL);
CREATE TABLE features_dead (
  seq INTEGER NOT NULL, handler TEXT NOT NULL, key TEXT, due_at INTEGER NOT NULL, claims INTEGER NOT NULL,
  attempts INTEGER NOT NULL, died_at INTEGER NOT NULL, last_error TEXT, failures TEXT, error_id INTEGER NOT NULL DEFAULT 0,
  PRIMARY KEY (seq, handler)) STRICT, WITHOUT ROWID;
INSERT INTO features_dead VALUES(2,'vault',NULL,1799362889570598,1,1,1799362889636047,'{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}','["[1799362889636047,\"the handler gave up without a retry: account is closed\"]"]',275133076);
INSERT INTO features_dead VALUES(6,'accounts','parked',1799362890092053,1,1,1799362890172918,'{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}','["[1799362890172918,\"the handler gave up without a retry: account is closed\"]"]',-943723283);
INSERT INTO features_dead VALUES(10,'accounts',NULL,12262214226388660,4,2,1799362890309469,'{"name":"Error","message":"bank answered 503"}','["[1799362890183984,\"bank answered 503\"]","[1799362890283824,\"bank answered 503\"]"]',-1763615097);
INSERT INTO features_dead VALUES(32,'couriers','parcels',1799362896999869,1,1,1799362897039961,'{"name":"NonRetryableError","message":"the handler gave up without a retry: address is unknown","code":"RELAYBUS_NON_RETRYABLE"}','["[1799362897039961,\"the handler gave up without a retry: address is unknown\"]"]',953856037);
CREATE TABLE features_sessions (
  id INTEGER PRIMARY KEY AUTOINCREMENT, owner TEXT NOT NULL, expires_at INTEGER NOT NULL, handlers TEXT) STRICT;
CREATE TABLE features_pauses (
  handler TEXT NOT NULL, tenant TEXT NOT NULL DEFAULT '', key TEXT NOT NULL, until INTEGER, since INTEGER NOT NULL,
  actor TEXT NOT NULL, reason TEXT NOT NULL, PRIMARY KEY (handler, tenant, key)) STRICT;
INSERT INTO features_pauses VALUES('projection','','',NULL,1799362890462752,'maria','a backfill is adding past events');
INSERT INTO features_pauses VALUES('relaybus.transport:broker:refunds','','',NULL,1799362895416645,'maria','a backfill is adding past events');
CREATE TABLE features_actions (
  number INTEGER PRIMARY KEY, plan TEXT NOT NULL UNIQUE, steps INTEGER NOT NULL DEFAULT 0, count INTEGER NOT NULL DEFAULT 0,
  finished INTEGER NOT NULL DEFAULT 0, body TEXT NOT NULL DEFAULT '') STRICT;
INSERT INTO features_actions VALUES(1,'d284da3bd0813d591925e773fad27be7',5,0,1,'{"plan":"d284da3bd0813d591925e773fad27be7","plannedAt":1799362890000906,"action":{"do":"unsubscribe","handler":"retired","eventType":null,"discard":true},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1799362890025384,"updatedAt":1799362890084022,"place":null,"selected":1,"lastDueAt":null,"tried":[],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":0}');
INSERT INTO features_actions VALUES(2,'d8405caaddbf6032e5f9cae98c19e638',1,1,1,'{"plan":"d8405caaddbf6032e5f9cae98c19e638","plannedAt":1799362890232131,"action":{"do":"runRetries","selection":{"handler":"accounts","error":null,"message":"503","eventType":null,"key":null,"since":null,"until":null},"first":null,"spread":null},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1799362890243350,"updatedAt":1799362890243368,"place":null,"selected":1,"lastDueAt":1799362890243368,"tried":["accounts#given-up"],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO features_actions VALUES(3,'c107a15dedbc1abb30443743ba11ecfd',1,1,1,'{"plan":"c107a15dedbc1abb30443743ba11ecfd","plannedAt":1799362890303793,"action":{"do":"giveUpRetries","selection":{"handler":"accounts","error":null,"message":"503","eventType":null,"key":null,"since":null,"until":null}},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1799362890309457,"updatedAt":1799362890309469,"place":null,"selected":1,"lastDueAt":null,"tried":[],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO features_actions VALUES(4,'76044209c2526af2f787c8fe868c7e0e',1,1,0,'{"plan":"76044209c2526af2f787c8fe868c7e0e","plannedAt":1799362890459857,"action":{"do":"backfill","handler":"projection","since":null},"planned":0,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"new projection","at":1799362890462752,"updatedAt":1799362890462774,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"paused","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO features_actions VALUES(5,'50b5fca7c82652b87b80465292b8dfee',4,3,1,'{"plan":"50b5fca7c82652b87b80465292b8dfee","plannedAt":1799362890914889,"action":{"do":"backfill","handler":"archive","since":null},"planned":0,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1799362890942873,"updatedAt":1799362892957019,"place":null,"selected":27,"lastDueAt":null,"tried":[],"stage":"none","types":["secret.stored.v1"],"oldestAt":1799362889552265,"ownsPause":true,"uncounted":2,"skipped":2,"passBeganAt":null}');
INSERT INTO features_actions VALUES(6,'68426bebabc959cbe612c13e7abe3991',2,1,0,'{"plan":"68426bebabc959cbe612c13e7abe3991","plannedAt":1799362895407860,"action":{"do":"backfill","handler":"relaybus.transport:broker:refunds","since":null},"planned":0,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"new route","at":1799362895416645,"updatedAt":1799362895923507,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"scanning","types":["refund.issued.v1"],"sources":["writer"],"ownsPause":true,"uncounted":1,"passBeganAt":null}');
INSERT INTO features_actions VALUES(7,'c64825103cf155a50000000000000000',4,4,1,'{"plan":"c64825103cf155a50000000000000000","plannedAt":1799362896975958,"action":{"do":"backfill","handler":"couriers","since":1799359296971083},"planned":0,"deletes":0,"stopped":null,"actor":"relaybus-4d117510","continuedBy":"relaybus-4d117510","reason":"the handler is new and needs past events","at":1799362896975958,"updatedAt":1799362897003824,"place":null,"selected":33,"lastDueAt":null,"tried":[],"stage":"none","types":["parcel.sent.v1"],"ownsPause":true,"uncounted":2,"passBeganAt":null,"adoption":{"unroutedSince":1799359296971083,"allSince":1799362895932166,"openSince":null,"committed":[],"source":"relaybus","mayBeReceived":false}}');
INSERT INTO features_actions VALUES(8,'ab7bfd21de18b0b239beb11e79dcde29',1,0,1,'{"plan":"ab7bfd21de18b0b239beb11e79dcde29","plannedAt":1799362897262132,"action":{"do":"clearRetention","setting":"dead=30d"},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1799362897266849,"updatedAt":1799362897266867,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');
INSERT INTO features_actions VALUES(9,'a9108a53865de79830bc67a96cdec188',4,0,1,'{"plan":"a9108a53865de79830bc67a96cdec188","plannedAt":1799362897288472,"action":{"do":"eraseKey","key":"forgotten"},"planned":0,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"on call","at":1799362897295488,"updatedAt":1799362897335905,"place":null,"selected":0,"lastDueAt":null,"tried":[],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null,"erasure":{"until":1799362897303266,"timers":0,"events":1,"scanned":0,"discarded":null,"needsRescan":false,"waitsFor":null}}');
INSERT INTO features_actions VALUES(10,'95e599c28a5190a8af297ec4dd626668',2,0,1,'{"plan":"95e599c28a5190a8af297ec4dd626668","plannedAt":1799362897695799,"action":{"do":"cancelTimer","name":"cancelled"},"planned":1,"deletes":0,"stopped":null,"actor":"maria","continuedBy":null,"reason":"paid","at":1799362897695824,"updatedAt":1799362897699835,"place":null,"selected":1,"lastDueAt":null,"tried":[],"stage":"none","types":[],"ownsPause":false,"uncounted":0,"passBeganAt":null}');
CREATE TABLE features_reports (
  kind INTEGER NOT NULL, at INTEGER NOT NULL, name TEXT NOT NULL, body TEXT NOT NULL, PRIMARY KEY (kind, at, name)) STRICT;
INSERT INTO features_reports VALUES(9,0,'payloads=none','{"setting":{"payloads":"none"},"service":"writer","renewedAt":1799362889572398}');
INSERT INTO features_reports VALUES(9,0,'','1799362889680697');
INSERT INTO features_reports VALUES(9,0,'payloads=all','{"setting":{"payloads":"all"},"service":"writer","renewedAt":1799362889923368}');
INSERT INTO features_reports VALUES(2,1799362889979292,'a833bdcd','{"id":"writer-a833bdcd","service":"writer","version":null,"host":"vm","process":13164,"startedAt":1799362889959865,"seenAt":1799362889979292,"hasStopped":true,"slots":10,"running":0,"pollInterval":1.0,"lease":30.0,"handlers":{"accounts":{"policy":{"events":["account.changed.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"calls":{"policy":{"events":["call.requested.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"mails":{"policy":{"events":["mail.requested.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"projection":{"policy":{"events":["note.added.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"retired":{"policy":{"events":["call.requested.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"texts":{"policy":{"events":["text.requested.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10},"vault":{"policy":{"events":["secret.stored.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":63072000000.0,"maxDelay":63072000000.0,"timeout":null},"slots":10,"running":0,"free":10}},"longRuns":[]}');
INSERT INTO features_reports VALUES(5,1799362860000000,'be98ae14','{"archive":{"handled":1,"failed":0,"dead":0,"deadByError":{},"wait":[0,0,0,0,0,0,0,0,0,0,1],"run":[1],"waiting":0,"oldest":0.0}}');
INSERT INTO features_reports VALUES(2,1799362894255851,'be98ae14','{"id":"relaybus-be98ae14","service":"relaybus","version":null,"host":"vm","process":13164,"startedAt":1799362890912356,"seenAt":1799362894255851,"hasStopped":true,"slots":10,"running":0,"pollInterval":1.0,"lease":30.0,"handlers":{"archive":{"policy":{"events":["secret.stored.v1"],"isRoute":false,"isTransactional":false,"replays":false,"parks":true,"attempts":80,"initialDelay":1.0,"maxDelay":3600.0,"timeout":null,"globalConcurrency":3,"globalRate":"36000/h"},"slots":3,"running":0,"free":3,"progressed":true}},"longRuns":[]}');
INSERT INTO features_reports VALUES(8,0,'report','{"name":"report","expression":"* * * * * *","timeZone":"Europe/Berlin","eventType":"report.due.v1","lastTick":1799362895000000,"nextTick":1799362896000000,"checkedAt":1799362895117606}');
INSERT INTO features_reports VALUES(2,1799362895383875,'b4724abc','{"id":"relaybus-b4724abc","service":"relaybus","version":null,"host":"vm","process":13164,"startedAt":1799362895346760,"seenAt":1799362895383875,"hasStopped":true,"slots":10,"running":0,"pollInterval":1.0,"lease":30.0,"handlers":{"relaybus.transport:broker:refunds":{"policy":{"events":["refund.issued.v1"],"isRoute":true,"isTransactional":false,"replays":false,"parks":true,"attempts":null,"initialDelay":1.0,"maxDelay":300.0,"timeout":30.0},"slots":600,"running":0,"free":600}},"longRuns":[]}');
INSERT INTO features_reports VALUES(11,0,'','1799362896005500');
INSERT INTO features_reports VALUES(9,0,'completed=36500d','{"setting":{"completed":{"secs":3153600000,"nanos":0}},"service":"keeper","renewedAt":1799362897234561}');
INSERT INTO features_reports VALUES(10,0,'aa96840ff67c4f8c94bd9984fae08da8','{"filter":"orders.>","streamCreated":"2027-01-05T18:48:05.123456789Z","sequence":42,"time":1799174885123,"accounted":40}');
CREATE TABLE features_event_completions (seq INTEGER PRIMARY KEY, completed_at INTEGER NOT NULL) STRICT;
CREATE TABLE features_completed_deliveries (
  seq INTEGER NOT NULL, handler TEXT NOT NULL, key TEXT, due_at INTEGER NOT NULL, claims INTEGER NOT NULL,
  attempts INTEGER NOT NULL, completed_at INTEGER NOT NULL, last_error TEXT,
  PRIMARY KEY (seq, handler)) STRICT, WITHOUT ROWID;
CREATE TABLE features_meta (name TEXT PRIMARY KEY, value TEXT NOT NULL) STRICT, WITHOUT ROWID;
INSERT INTO features_meta VALUES('clock','9f5bd4fb-3fa5-4d9b-a4d4-70e23976aabb time:[4026531834]');
INSERT INTO features_meta VALUES('handed_back','44');
INSERT INTO features_meta VALUES('revision','5');
INSERT INTO features_meta VALUES('schema_version','5');
INSERT INTO features_meta VALUES('subscription account.changed.v1 accounts','[1,1799362889953510]');
INSERT INTO features_meta VALUES('subscription call.requested.v1 calls','[1,1799362889953510]');
INSERT INTO features_meta VALUES('subscription mail.requested.v1 mails','[1,1799362889953510]');
INSERT INTO features_meta VALUES('subscription note.added.v1 projection','[1,1799362889953510]');
INSERT INTO features_meta VALUES('subscription parcel.sent.v1 couriers','[1,1799362896987828]');
INSERT INTO features_meta VALUES('subscription parcel.shipped.v1 starting','[0,1799362890087954]');
INSERT INTO features_meta VALUES('subscription refund.issued.v1 relaybus.transport:broker:refunds','[1,1799362895338562]');
INSERT INTO features_meta VALUES('subscription relaybus.dead-lettered.v1 alerts','[1,1799362896987828]');
INSERT INTO features_meta VALUES('subscription report.due.v1 reports','[1,1799362894381293]');
INSERT INTO features_meta VALUES('subscription secret.stored.v1 archive','[1,1799362890897228]');
INSERT INTO features_meta VALUES('subscription secret.stored.v1 vault','[1,1799362889953510]');
INSERT INTO features_meta VALUES('subscription text.requested.v1 texts','[1,1799362889953510]');
INSERT INTO features_meta VALUES('subscriptions','-5712408157575062913');
CREATE TABLE features_queued (
  handler TEXT NOT NULL, seq INTEGER NOT NULL, queue TEXT NOT NULL, tenant TEXT, due_at INTEGER NOT NULL,
  PRIMARY KEY (handler, seq)) STRICT, WITHOUT ROWID;
INSERT INTO features_queued VALUES('accounts',16,'1',NULL,1799362890335525);
INSERT INTO features_queued VALUES('accounts',17,'1',NULL,1799362890381835);
INSERT INTO features_queued VALUES('accounts',9,'1',NULL,64871362890172763);
INSERT INTO features_queued VALUES('accounts',6,'1',NULL,9223372036854775807);
INSERT INTO features_queued VALUES('calls',11,'1',NULL,1799362890128484);
INSERT INTO features_queued VALUES('couriers',32,'1',NULL,9223372036854775807);
INSERT INTO features_queued VALUES('mails',27,'0','acmé',1799362890455344);
INSERT INTO features_queued VALUES('mails',22,'1acmé',NULL,1799362890439825);
INSERT INTO features_queued VALUES('mails',23,'1acmé',NULL,1799362890441438);
INSERT INTO features_queued VALUES('mails',24,'1acmé',NULL,1799362890443233);
INSERT INTO features_queued VALUES('mails',25,'1acmé',NULL,1799362890447859);
INSERT INTO features_queued VALUES('mails',26,'1globex',NULL,1799362890451848);
INSERT INTO features_queued VALUES('mails',18,'2acmé',NULL,1799362890420362);
INSERT INTO features_queued VALUES('mails',19,'2acmé',NULL,1799362890426512);
INSERT INTO features_queued VALUES('mails',20,'2acmé',NULL,1799362890431916);
INSERT INTO features_queued VALUES('mails',21,'2acmé',NULL,1799362890433243);
INSERT INTO features_queued VALUES('projection',14,'1',NULL,1799362890324927);
INSERT INTO features_queued VALUES('relaybus.transport:broker:refunds',31,'1',NULL,1799362895398469);
INSERT INTO features_queued VALUES('texts',12,'1acmé',NULL,1799362890135561);
INSERT INTO features_queued VALUES('texts',13,'1globex',NULL,1799362890320032);
INSERT INTO features_queued VALUES('vault',15,'1',NULL,1799362890333393);
CREATE TABLE features_rate_limits (
  handler TEXT NOT NULL, tenant TEXT NOT NULL, until INTEGER NOT NULL, PRIMARY KEY (handler, tenant)) STRICT;
INSERT INTO features_rate_limits VALUES('calls','',64871366490183959);
INSERT INTO features_rate_limits VALUES('texts','acmé',64871366490212523);
CREATE TABLE features_timers (
  name TEXT NOT NULL PRIMARY KEY, due_at INTEGER NOT NULL, first_set_at INTEGER NOT NULL, replaced INTEGER NOT NULL, body TEXT) STRICT;
INSERT INTO features_timers VALUES('moved',1799362897668819,1799362897644372,1,'{"version":1,"id":"01a2f262-e703-733e-ae24-1b353b38b1d6","isFreshId":true,"type":"account.changed.v1","formerly":[],"source":"setter","key":"trial","payload":"{}","headers":[],"correlationId":"moved","causationId":null,"occurredAt":null,"handlers":[]}');
INSERT INTO features_timers VALUES('trial:Zoë 😀',1799362897662192,1799362897662192,0,'{"version":1,"id":"01a2f262-e6fe-720e-947a-85f9fac837d3","isFreshId":true,"type":"account.changed.v1","formerly":[],"source":"setter","key":"trial","payload":"{}","headers":[["locale","fran\u00e7ais"]],"correlationId":"trial:Zo\u00eb \ud83d\ude00","causationId":"signup","occurredAt":1582977600123000,"handlers":[]}');
INSERT INTO features_timers VALUES('sealed',1799362897671785,1799362897671785,0,'{"version":1,"id":"01a2f262-e707-7128-b946-7c514996c706","isFreshId":true,"type":"secret.stored.v1","formerly":[],"source":"setter","key":null,"payload":"\"}\\\"\ud83d\ude00 \\\"\\\\drow\\\"\\\\ s''\u00eboZ\\\":\\\"drow\\\"{\"","headers":[["relaybus-sealed","true"]],"correlationId":"01a2f262-e707-7128-b946-7c514996c706","causationId":null,"occurredAt":null,"handlers":[]}');
INSERT INTO features_timers VALUES('scheduled',1799362897675801,1799362897675801,0,'{"version":1,"id":"01a2f262-e70b-7013-9ad2-87d9d6ff327f","isFreshId":true,"type":"mail.requested.v1","formerly":[],"source":"setter","key":null,"payload":"{\"priority\":\"high\",\"account\":\"acm\u00e9\"}","headers":[["relaybus-priority","high"],["relaybus-tenant","acm\u00e9"]],"correlationId":"01a2f262-e70b-7013-9ad2-87d9d6ff327f","causationId":null,"occurredAt":null,"handlers":[]}');
INSERT INTO features_timers VALUES('unsubscribed',1799362897679778,1799362897679778,0,'{"version":1,"id":"01a2f262-e70f-72e9-ac25-cf351df21650","isFreshId":true,"type":"call.requested.v1","formerly":[],"source":"setter","key":null,"payload":"{}","headers":[],"correlationId":"01a2f262-e70f-72e9-ac25-cf351df21650","causationId":null,"occurredAt":null,"handlers":["callback"]}');
INSERT INTO features_timers VALUES('later',64871362897683776,1799362897683776,0,'{"version":1,"id":"01a2f262-e713-719b-9478-115c42aca374","isFreshId":true,"type":"account.changed.v1","formerly":[],"source":"setter","key":"trial","payload":"{}","headers":[],"correlationId":"later","causationId":null,"occurredAt":null,"handlers":[]}');
INSERT INTO features_timers VALUES('debounced',64871362897687789,1799362897687789,0,'{"version":1,"id":"01a2f262-e717-712e-a86f-9507051d9be4","isFreshId":true,"type":"account.changed.v1","formerly":[],"source":"setter","key":"trial","payload":"{}","headers":[],"correlationId":"debounced","causationId":null,"occurredAt":null,"handlers":[]}');
INSERT INTO features_timers VALUES('cancelled',1799362897699835,1799362897691775,1,NULL);
DELETE FROM sqlite_sequence;
INSERT INTO sqlite_sequence VALUES('relaybus_sessions',1799362889250);
INSERT INTO sqlite_sequence VALUES('features_sessions',1799362897062);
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
