# Keeps compiled dependencies and installed tools outside the checkout, where the next clone finds them.
# shellcheck shell=bash

# It is always a directory of our own, because `clean_cache` deletes in it.
cache=$(realpath -m "${FERROLITE_CI_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}}")/ferrolite-ci
cache_megabytes_max=10000
# It is read before the cache's own Node.js can be on the PATH.
machine_node=$(node --version 2>/dev/null || true)

# The lock lasts until the last process of this run has ended.
lock_cache() {
    mkdir -p "$cache"
    exec 8>"$cache/lock"
    if ! flock --nonblock 8; then
        echo "Another run is using $cache, so this one uses target/ferrolite-ci."
        cache=$PWD/target/ferrolite-ci
        mkdir -p "$cache"
        exec 8>"$cache/lock"
        flock 8
    fi
}

has_text() {
    [ "$(cat "$1" 2>/dev/null)" = "$2" ]
}

# Each marker is removed before a change and written after it, so the next run repeats a change that was interrupted.
clean_cache() {
    local system checkout profile
    system=$(echo "$cache" && rustc -V && cc --version && pkg-config --modversion openssl && python3 -VV && echo "$machine_node")
    if ! has_text "$cache/system" "$system" || [ "$(du -sm "$cache" | cut -f1)" -gt $cache_megabytes_max ]; then
        rm -rf "${cache:?}"/{system,cargo,tools}
        echo "$system" >"$cache/system"
    fi
    # Cargo compares only the times of files, so it could take another clone's build of our crates for this one's.
    [ -s target/ci-id ] || cat /proc/sys/kernel/random/uuid >target/ci-id
    checkout="$PWD $(cat target/ci-id)"
    if ! has_text "$cache/checkout" "$checkout"; then
        rm -rf "$cache/checkout" "$cache/cargo/tmp"
        for profile in dev release; do
            CARGO_BUILD_BUILD_DIR=$cache/cargo cargo clean --quiet --workspace --profile $profile
        done
        echo "$checkout" >"$cache/checkout"
    fi
}

# install_once NAME INSTALLER PACKAGE... fills $cache/tools/NAME, unless that has these packages already.
install_once() (
    local prefix=$cache/tools/$1
    mkdir -p "$cache/tools"
    exec 7>"$prefix.lock"
    flock 7
    if ! has_text "$prefix/installed" "${*:2}"; then
        rm -rf "$prefix/installed" "$prefix"
        "$2" "$prefix" "${@:3}"
        echo "${*:2}" >"$prefix/installed"
    fi
)

from_conda() {
    micromamba create --yes --quiet --channel conda-forge --prefix "$@"
}

# Only these three programs are offered, so that conda-forge's openssl does not hide the system's.
node_from_conda() {
    from_conda "$1/conda" "${@:2}"
    mkdir "$1/bin"
    ln -s ../conda/bin/{node,npm,npx} "$1/bin"
}

unpacked_from_debian() (
    mkdir -p "$1"
    cd "$1" || exit
    apt-get update -qq
    apt-get download -qq "${@:2}"
    for package in *.deb; do dpkg -x "$package" .; done
    rm ./*.deb
)

from_pip() {
    python3 -m venv "$1"
    "$1/bin/pip" --quiet --disable-pip-version-check install "${@:2}"
}

from_npm() {
    npm install --silent --no-audit --no-fund --prefix "$@"
}
