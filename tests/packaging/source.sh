#!/usr/bin/env bash
# Builds the committed source as users and packagers do: source.sh [checkout] [git] [crate] [oldest-rust]. Default: all.
# Debug builds with the system's OpenSSL, because they are quick. test_source.py runs the programs.
set -euo pipefail
cd "$(dirname "$0")/../.."
source packaging/common.sh
need_debian dpkg-dev gcc git libc6-dev libssl-dev pkg-config
export OPENSSL_NO_VENDOR=1 CARGO_TARGET_DIR=$PWD/target
repository=$PWD
# Outside the checkout, so that none of its configuration applies.
outside=$(mktemp -d)
trap 'rm -rf "$outside"' EXIT

install_as() {
    (cd "$outside" && cargo install --debug --locked --force --root "$work/installed/$1" "${@:2}")
}

from_crate() {
    local crate flags patches=()
    rm -f target/package/*.crate
    cargo package --workspace --locked
    for crate in target/package/*.crate; do
        tar -C "$outside" -xmf "$crate"
        crate=$(basename "$crate" "-$version.crate")
        [[ $crate =~ ^ferrolite(-jepsen)?$ ]] || patches+=(--config "patch.crates-io.$crate.path='$outside/$crate-$version'")
    done
    flags="$(dpkg-buildflags --get CFLAGS) $(dpkg-buildflags --get CPPFLAGS) -g0"
    CFLAGS="$flags -ffast-math -march=native -DSQLITE_SECURE_DELETE" install_as crate --path "ferrolite-$version" \
        "${patches[@]}"
}

# Some dependencies state no minimum version, so only the compiler can tell.
with_oldest_rust() {
    local oldest rust
    oldest=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)
    # Then the other builds have shown it.
    [[ $(rustc --version) != "rustc $oldest."* ]] || return 0
    rust=$work/rust-$oldest
    if [ ! -x "$rust/bin/cargo" ]; then
        command -v micromamba >/dev/null || fail "install micromamba, or Rust $oldest in $rust"
        micromamba create -qy -p "$rust" -c conda-forge "rust=$oldest"
    fi
    RUSTC=$rust/bin/rustc CFLAGS=-O0 "$rust/bin/cargo" check --workspace --locked --target-dir "$rust/target" \
        --config 'profile.dev.package."*".opt-level=0'
}

[ $# -gt 0 ] || set -- checkout git crate oldest-rust
for way; do
    case $way in
        checkout) cargo build --locked; install -D target/debug/ferrolite "$work/installed/checkout/bin/ferrolite" ;;
        git) install_as git --git "file://$repository" --rev "$(git rev-parse HEAD)" ferrolite ;;
        crate) from_crate ;;
        oldest-rust) with_oldest_rust ;;
        *) fail "unknown way '$way': use checkout, git, crate or oldest-rust" ;;
    esac
done
