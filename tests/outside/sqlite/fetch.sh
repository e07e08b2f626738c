#!/usr/bin/env bash
# fetch.sh DIRECTORY [PACKAGE RELEASE]: unpacks Debian's source of SQLite or of another package, which has the test files.
# It leaves the machine's package lists alone.
set -euo pipefail
mkdir -p "$1"
destination=$(realpath "$1")
package=${2:-sqlite3}
installed=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cd "$work"

mkdir -p lists/partial
apt-get indextargets --no-release-info --format "deb-src \$(REPO_URI) ${3:-$installed} main" \
    "Release: $installed" 'Component: main' | sort -u >sources.list
apt=(apt-get -qq -o "Dir::Etc::SourceList=$work/sources.list" -o Dir::Etc::SourceParts=- -o "Dir::State::Lists=$work/lists" -o "Dir::Cache=$work")
"${apt[@]}" update
"${apt[@]}" source --download-only "$package"
tar -xf "$package"_*.orig.tar.[gx]z --strip-components 1 -C "$destination"
