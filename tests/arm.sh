#!/usr/bin/env bash
# Runs the server for ARM under emulation: `tests/arm.sh arm64|armhf DIR` prints the path of a script that behaves like
# the program. If DIR has an archive of packaging/build.sh, that is used; otherwise the server is compiled.
# Needs Debian, and root if packages are missing.
set -euo pipefail
cd "$(dirname "$0")/.."
source packaging/common.sh
build=$(realpath -m "${2:?usage: tests/arm.sh arm64|armhf DIR}")
select_architecture "$1"
select_emulator
mkdir -p "$build/emulated"
program=$build/emulated/$archive/bin/ferrolite

if [ -e "$build/$archive.tar.gz" ]; then
    tar -C "$build/emulated" -xf "$build/$archive.tar.gz" "$archive/bin"
else
    # Use a fast build: the tests check that the code is correct on ARM, not its speed under emulation.
    compiled=$(CARGO_PROFILE_DIST_LTO=off CARGO_PROFILE_DIST_OPT_LEVEL=1 packaging/compile.sh "$arch")
    install -D "$compiled" "$program"
fi

run=$build/emulated/ferrolite-$arch
cat >"$run" <<END
#!/bin/sh
exec ${emulator[*]} "$program" "\$@"
END
chmod +x "$run"
echo "$run"
