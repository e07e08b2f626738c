#!/usr/bin/env bash
# Compiles the program for one architecture and prints its path. Zig is the C compiler and the linker,
# because it can target a C library that is older than this machine's.
set -euo pipefail
cd "$(dirname "$0")/.."
source packaging/common.sh
select_architecture "${1:?usage: packaging/compile.sh amd64|arm64|armhf}"

[ -d "$(rustc --print target-libdir --target "$target")" ] || fail "first run: rustup target add $target"

program=$work/ferrolite-$arch
{
    need_debian gcc libc6-dev make perl "binutils-${gnu/_/-}"
    need_python cargo-zigbuild==0.25.1 ziglang==0.17.1
    # Otherwise Python starts once for every C file.
    zig=$(python3 -c 'import ziglang; print(ziglang.__path__[0])')/zig
    export CARGO_ZIGBUILD_ZIG_COMMAND=$zig
    # Zig strips everything or nothing, and backtraces need the symbol table. Cargo does not apply the
    # profile's `strip` to a package that has settings of its own.
    OPENSSL_NO_VENDOR=0 CARGO_PROFILE_DIST_STRIP=none CFLAGS="-g0 ${CFLAGS-}" \
        cargo zigbuild --locked --profile dist --target "$target.$glibc" --target-dir "$work/cargo" \
        --config 'profile.dist.package.ferrolite.strip="none"'
    linked=$work/cargo/$target/dist/ferrolite
    # A backtrace names only functions, and tells enough without the instances of the standard library's generic code.
    # Their long names and those of data would add almost three megabytes.
    generic='^_R[A-Za-z]*(s[0-9A-Za-z]*_[A-Za-z]*)*Cs[0-9A-Za-z]+_(4core|5alloc|9hashbrown)'
    "$gnu-readelf" --syms --wide "$linked" | awk '$4 == "FUNC" { print $8 }' | grep -Ev "$generic" >"$program.functions"
    "$gnu-objcopy" --strip-all --keep-symbols="$program.functions" "$linked" "$program"
} >&2
echo "$program"
