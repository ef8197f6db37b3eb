#!/bin/sh
# Writes the files of this folder with a program built from release 0.1.0.
# Usage: dump.sh <program> <URL of an empty PostgreSQL database>
set -eu
data=$(dirname "$0")
scratch=$(mktemp -d)
trap 'rm -r "$scratch"' EXIT

"$1" write-data "$scratch/bus.db" >"$data/sqlite.listing.jsonl"
sqlite3 "$scratch/bus.db" .dump >"$data/sqlite.sql"

"$1" write-data "$2" >"$data/postgres.listing.jsonl"
# Comments, psql commands and a setting that older servers reject are left out.
pg_dump --inserts --no-owner --no-privileges --file "$scratch/dump.sql" "$2"
grep -Ev '^(--|\\|$|SET transaction_timeout)' "$scratch/dump.sql" >"$data/postgres.sql"

"$1" snapshot >"$data/catalog.json"
