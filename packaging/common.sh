# shellcheck shell=bash disable=SC2034
# What the packaging scripts and their checks share. Source it in the root of the repository.

work=$PWD/target/packaging
dist=$PWD/target/dist
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml | head -n 1)
# The oldest C library that the programs run on: Debian 11, Ubuntu 20.04.
glibc=2.31
export PATH="$work/python/bin:$PATH"
mkdir -p "$work"

fail() {
    echo "$0: $*" >&2
    exit 1
}

# Sets the names that Rust, GNU tools and QEMU have for a Debian architecture.
select_architecture() {
    arch=$1
    case $arch in
        amd64) target=x86_64-unknown-linux-gnu gnu=x86_64-linux-gnu qemu=qemu-x86_64-static ;;
        arm64) target=aarch64-unknown-linux-gnu gnu=aarch64-linux-gnu qemu=qemu-aarch64-static ;;
        armhf) target=armv7-unknown-linux-gnueabihf gnu=arm-linux-gnueabihf qemu=qemu-arm-static ;;
        *) fail "unknown architecture '$arch': use amd64, arm64 or armhf" ;;
    esac
    archive=ferrolite-$version-linux-$arch
}

# Sets the array `emulator` to the words that go before a program of the selected architecture.
select_emulator() {
    emulator=()
    if [ "$arch" != "$(dpkg --print-architecture)" ]; then
        need_debian qemu-user-static "libc6-$arch-cross"
        emulator=("$qemu" -L "/usr/$gnu")
    fi
}

need_debian() {
    local package missing=()
    for package; do
        dpkg-query -Wf '${db:Status-Status}\n' "$package" 2>/dev/null | grep -qx installed || missing+=("$package")
    done
    [ ${#missing[@]} -gt 0 ] || return 0
    [ "$(id -u)" -eq 0 ] || fail "first run: sudo apt-get install ${missing[*]}"
    apt-get update -qq >&2
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" >&2
}

need_python() {
    if [ ! -x "$work/python/bin/pip" ]; then
        python3 -c 'import ensurepip' 2>/dev/null || need_debian python3-venv
        python3 -m venv "$work/python"
        # The shell remembers where it found python3.
        hash -r
    fi
    "$work/python/bin/pip" install -q --disable-pip-version-check --no-compile "$@" >&2
}

# Dates in the artefacts do not depend on when they are built.
use_time_of_commit() {
    SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || stat -c %Y Cargo.toml)}
    export SOURCE_DATE_EPOCH
}
