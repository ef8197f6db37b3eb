DO $do$
DECLARE
  definition text := (SELECT pg_get_functiondef(oid) FROM pg_proc WHERE oid = to_regproc('{publish}') AND pg_has_role(proowner, 'USAGE'));
  next_check text := '  ELSIF json_typeof(headers)';
BEGIN
  IF strpos(definition, 'octet_length(source)') = 0 THEN
    definition := replace(definition, next_check, $new$  ELSIF octet_length(source) > 255 THEN fault := 'the source must have at most 255 bytes: shorten it';
  ELSIF (CASE WHEN octet_length(payload::text) - octet_length(replace(replace(payload::text, '[', ''), '{', '')) > 127
    THEN jsonb_exists_any(jsonb_path_query_array(payload::jsonb, 'strict $.**{127}.type()'), ARRAY['array', 'object']) END) THEN
    fault := 'the payload is nested more than 127 levels deep: flatten it';
$new$ || next_check);
    EXECUTE definition;
  END IF;
  IF strpos(definition, 'hasKey') = 0 THEN
    EXECUTE replace(replace(definition, 'key text DEFAULT NULL::text', 'key text DEFAULT chr(1)'), '  IF fault IS NOT NULL THEN', $new$  IF key = chr(1) THEN
    -- The caller has omitted the key.
    key := NULL;
    IF EXISTS (SELECT 1 FROM {subscriptions} s WHERE s.type = type COLLATE "C" AND strpos(s.details, '"hasKey":true') > 0) THEN
      fault := coalesce(fault, format('the handlers of %s expect an ordering key: pass it as the argument key, or pass key => NULL for no key', type));
    END IF;
  END IF;
  IF fault IS NOT NULL THEN$new$);
  END IF;
END $do$
