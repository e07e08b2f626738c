#!/usr/bin/env bash
# Builds the release artefacts into target/dist: packaging/build.sh [amd64] [arm64] [armhf]. Default: all.
# The npm package is always built. Needs Debian, Node.js 26, and Rust with these targets.
# As root it installs other missing tools; otherwise it names them.
set -euo pipefail
cd "$(dirname "$0")/.."
source packaging/common.sh

[ $# -gt 0 ] || set -- amd64 arm64 armhf
for name; do select_architecture "$name"; done
use_time_of_commit
command -v npm >/dev/null || fail "first install Node.js 26, whose npm makes the JavaScript package"
mkdir -p "$dist"
[ "$(npm pack --silent --pack-destination "$dist" ./packaging/javascript)" = "ferrolite-$version.tgz" ] ||
    fail "packaging/javascript/package.json does not have version $version"
for name; do
    program=$(packaging/compile.sh "$name")
    packaging/assemble.sh "$name" "$program"
done
cat "$dist/SHA256SUMS"
