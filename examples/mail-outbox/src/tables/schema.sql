-- The tables of the mail outbox on SQLite. `entry` and `receipt` are JSON, and times are microseconds since 1970.
CREATE TABLE IF NOT EXISTS mail_audit (
  id TEXT PRIMARY KEY,
  job_id TEXT NOT NULL,
  correlation_id TEXT NOT NULL,
  entry TEXT NOT NULL
) STRICT;
CREATE INDEX IF NOT EXISTS mail_audit_job ON mail_audit (job_id);
CREATE INDEX IF NOT EXISTS mail_audit_correlation ON mail_audit (correlation_id);

CREATE TABLE IF NOT EXISTS mail_keys (
  job_id TEXT NOT NULL,
  enqueued_at INTEGER NOT NULL,
  claim INTEGER NOT NULL,
  deadline INTEGER NOT NULL,
  receipt TEXT,
  PRIMARY KEY (job_id, enqueued_at)
) STRICT;
CREATE INDEX IF NOT EXISTS mail_keys_deadline ON mail_keys (deadline);
