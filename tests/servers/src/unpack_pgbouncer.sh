# Unpacks Debian 13's PgBouncer into the new folder `$1`, with a script that runs it. It installs nothing.
# `mkdir` fails on an existing folder, so the libraries can never replace those of the system.
set -eu
mkdir "$1"
cd "$1"
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | head -n 1)
mkdir -p apt/lists/partial apt/none
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] ${mirror:?run apt-get update on Debian first} trixie main" >apt/sources.list
get() {
    apt-get -qq -o Dir::Etc::sourcelist="$PWD/apt/sources.list" -o Dir::Etc::sourceparts="$PWD/apt/none" \
        -o Dir::State::lists="$PWD/apt/lists" -o Dir::State::status=/dev/null -o Dir::Cache="$PWD/apt" "$@"
}
get update
get download pgbouncer libc6 libcares2 libevent-2.1-7t64 libssl3t64
for package in *.deb; do dpkg-deb -x "$package" "$1"; done
rm -r apt ./*.deb
cat >pgbouncer <<'END'
#!/bin/sh
root=$(dirname "$0")
libraries=$root/usr/lib/$(uname -m)-linux-gnu
exec "$libraries"/ld-linux*.so.* --library-path "$libraries" "$root/usr/sbin/pgbouncer" "$@"
END
chmod +x pgbouncer
