#!/bin/sh
# Writes a release's dumps and listings with `program.rs` and `timers.rs`, both built from that release.
# Usage: dump.sh <release> <folder of the programs> <URL of an empty PostgreSQL database> <URL of an empty MongoDB database>
set -eu
data=$(dirname "$0")/../$1/data
programs=$2
postgres=$3
mongodb=$4
mkdir -p "$data"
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

write postgres "$postgres"
# Comments, psql commands and a setting that older servers reject are left out. Empty lines stay,
# because the tests compare the bodies of functions.
pg_dump --inserts --no-owner --no-privileges --file "$scratch/dump.sql" "$postgres"
grep -Ev '^(--|\\|SET transaction_timeout)' "$scratch/dump.sql" | cat -s >"$data/postgres.sql"

write mongodb "$mongodb"
"$programs/program" dump "$mongodb" >"$data/mongodb.jsonl"
