-- Durable subscriptions are stored as rows of `meta`, so tables of release 0.2.0 need no change. The row
-- `subscriptions` holds their version. Each subscription has the name `subscription <type> <handler>` and the value
-- `[is_ready, seen_at]`. In the statements below, `rows` is a JSON list of `[name, seen_at]`.

-- name: subscriptions_version
SELECT coalesce((SELECT CAST(value AS INTEGER) FROM {meta} WHERE name = 'subscriptions'), 0)

-- name: advance_version
-- Changes the version of the durable subscriptions, which makes publishers reload their cached copy. The new version is
-- random, so that a file restored from a backup is unlikely to reach a version that a publisher has cached.
BEGIN IMMEDIATE;
INSERT OR REPLACE INTO {meta} (name, value) VALUES ('subscriptions', CAST(random() | 1 AS TEXT));
COMMIT;

-- name: all_subscriptions
SELECT name, value ->> 0, value ->> 1 FROM {meta} WHERE name > 'subscription ' AND name < 'subscription!';

-- name: add_subscriptions
BEGIN IMMEDIATE;
INSERT OR IGNORE INTO {meta} (name, value) SELECT j.value ->> 0, json_array(0, j.value ->> 1) FROM json_each(:rows) j;
COMMIT;

-- name: confirm_subscriptions
BEGIN IMMEDIATE;
UPDATE {meta} SET value = json_array(1, j.value ->> 1) FROM json_each(:rows) j WHERE name = j.value ->> 0;
COMMIT;

-- name: remove_subscriptions
BEGIN IMMEDIATE;
DELETE FROM {meta} WHERE name IN (SELECT j.value ->> 0 FROM json_each(:rows) j);
COMMIT;

-- name: event_summary
SELECT e.seq, e.id, e.type, e.created_at, e.headers, e.unordered IS 2 AS has_joined,
  (SELECT group_concat(value, char(10)) FROM json_each(e.handlers)) AS handlers FROM {events} e

-- name: scan_events
{>event_summary} WHERE e.seq > :seq ORDER BY e.seq LIMIT :limit + 0;

-- name: scan_events_backwards
{>event_summary} WHERE e.seq < :seq ORDER BY e.seq DESC LIMIT :limit + 0;

-- name: recent_events
{>event_summary} WHERE e.seq > (SELECT max(seq) FROM {events}) - :limit AND e.created_at >= :since;

-- name: discard_pending
-- binds: handler id due_at seq claims key keys
DELETE FROM {ready} WHERE {>free_head};
DELETE FROM {waiting} WHERE {>follower} AND {>is_outside_run};
{#keys}{>promote_head}{/keys}
