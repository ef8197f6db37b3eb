#!/bin/sh
# Writes the files of this folder with a program built from release 0.5.0.
# Usage: dump.sh <program> <URL of an empty PostgreSQL database> <URL of an empty MongoDB database>
set -eu
data=$(dirname "$0")
scratch=$(mktemp -d)
trap 'rm -r "$scratch"' EXIT

"$1" write-data "$scratch/bus.db" >"$data/sqlite.listing.jsonl"
"$1" write-features "$scratch/bus.db" >"$data/sqlite.features.jsonl"
sqlite3 "$scratch/bus.db" .dump >"$data/sqlite.sql"

"$1" write-data "$2" >"$data/postgres.listing.jsonl"
"$1" write-features "$2" >"$data/postgres.features.jsonl"
# Comments, psql commands and a setting that older servers reject are left out. Empty lines stay,
# because the tests compare the bodies of functions.
pg_dump --inserts --no-owner --no-privileges --file "$scratch/dump.sql" "$2"
grep -Ev '^(--|\\|SET transaction_timeout)' "$scratch/dump.sql" | cat -s >"$data/postgres.sql"

"$1" write-data "$3" >"$data/mongodb.listing.jsonl"
"$1" write-features "$3" >"$data/mongodb.features.jsonl"
"$1" dump "$3" >"$data/mongodb.jsonl"
