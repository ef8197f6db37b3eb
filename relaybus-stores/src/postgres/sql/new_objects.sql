DO $$ BEGIN
  PERFORM set_config('relaybus.new_objects', ARRAY(SELECT o FROM unnest(ARRAY[{objects}]) o WHERE to_regclass(o) IS NULL)::text, true);
END $$
