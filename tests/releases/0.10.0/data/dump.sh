#!/bin/sh
# Writes the files of this folder with `0.5.0/program.rs` and `0.6.0/timers.rs`, both built from release 0.10.0.
# Usage: dump.sh <folder of the programs> <URL of an empty PostgreSQL database> <URL of an empty MongoDB database>
set -eu
data=$(dirname "$0")
programs=$1
scratch=$(mktemp -d)
trap 'rm -r "$scratch"' EXIT

write() {
    "$programs/program" write-data "$2" >"$data/$1.listing.jsonl"
    "$programs/program" write-features "$2" >/dev/null
    "$programs/timers" write "$2" >"$data/$1.timers.jsonl"
    "$programs/timers" listing "$2" >"$data/$1.features.jsonl"
}

write sqlite "$scratch/bus.db"
sqlite3 "$scratch/bus.db" .dump >"$data/sqlite.sql"

write postgres "$2"
# Comments, psql commands and a setting that older servers reject are left out. Empty lines stay,
# because the tests compare the bodies of functions.
pg_dump --inserts --no-owner --no-privileges --file "$scratch/dump.sql" "$2"
grep -Ev '^(--|\\|SET transaction_timeout)' "$scratch/dump.sql" | cat -s >"$data/postgres.sql"

write mongodb "$3"
"$programs/program" dump "$3" >"$data/mongodb.jsonl"
