#!/usr/bin/env bash
# fetch.sh DIRECTORY: unpacks Debian's source of SQLite, which has the test files. It leaves the machine's package lists alone.
set -euo pipefail
mkdir -p "$1"
destination=$(realpath "$1")
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cd "$work"

mkdir -p lists/partial
# shellcheck disable=SC2016 # apt fills in these fields.
apt-get indextargets --no-release-info --format 'deb-src $(REPO_URI) $(RELEASE) main' \
    "Release: $(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)" 'Component: main' | sort -u >sources.list
apt=(apt-get -qq -o "Dir::Etc::SourceList=$work/sources.list" -o Dir::Etc::SourceParts=- -o "Dir::State::Lists=$work/lists" -o "Dir::Cache=$work")
"${apt[@]}" update
"${apt[@]}" source --download-only sqlite3
tar -xf sqlite3_*.orig.tar.xz --strip-components 1 -C "$destination"
