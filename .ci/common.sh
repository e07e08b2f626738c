# What `run` and `full` share: their environment, the programs that tests need, and the release build.
# shellcheck shell=bash
. .ci/stages.sh
. .ci/cache.sh

# A test whose programs or rights are missing fails instead of being left out.
export FERROLITE_REQUIRE_ALL=1
export CARGO_TERM_COLOR=never CARGO_INCREMENTAL=0
export server=$PWD/target/release/ferrolite

node_major=26

has_node_js() {
    [[ $machine_node =~ ^v([0-9]+) ]] && ((BASH_REMATCH[1] >= node_major))
}

# prepare [STAGE...]
prepare() {
    choose_stages "$@"
    lock_cache
    PATH=$PATH:$cache/tools/programs/bin
    has_node_js || PATH=$cache/tools/node/bin:$PATH
}

# Use it only for this workspace: Cargo would confuse the crates of another copy with ours. The programs still appear under target/.
compile_in_cache() {
    export CARGO_BUILD_BUILD_DIR=$cache/cargo
    # SQLite is part of one of our crates, so Cargo compiles it in each clone. Its patched source is always a new file.
    export CCACHE_DIR=$cache/ccache CCACHE_MAXSIZE=300M CCACHE_SLOPPINESS=include_file_ctime,include_file_mtime
    export HOST_CC="ccache ${CC:-cc}"
}

from_debian() {
    if [ "$(id -u)" -ne 0 ]; then
        echo "missing Debian packages: $*"
        return 1
    fi
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq "$@"
}

packages() {
    local missing=()
    command -v cc >/dev/null || missing+=(gcc libc6-dev)
    command -v c++ >/dev/null || missing+=(g++)
    command -v ccache >/dev/null || missing+=(ccache)
    command -v age >/dev/null || missing+=(age)
    command -v curl >/dev/null || missing+=(curl)
    command -v openssl >/dev/null || missing+=(openssl)
    # The released binary has its own OpenSSL, which is built with them. Other builds take the system's, which is faster.
    command -v make >/dev/null || missing+=(make)
    perl -MIPC::Cmd -e 1 2>/dev/null || missing+=(perl)
    command -v pkg-config >/dev/null || missing+=(pkg-config)
    pkg-config --exists openssl 2>/dev/null || missing+=(libssl-dev)
    pkg-config --exists sqlite3 2>/dev/null || missing+=(libsqlite3-dev)
    command -v python3 >/dev/null || missing+=(python3)
    python3 -m pip --version >/dev/null 2>&1 || missing+=(python3-pip)
    python3 -c 'import ensurepip' 2>/dev/null || missing+=(python3-venv)
    command -v sqlite3 >/dev/null || missing+=(sqlite3)
    command -v btrfs >/dev/null || missing+=(btrfs-progs)
    command -v mkfs.ext4 >/dev/null || missing+=(e2fsprogs)
    command -v dnsmasq >/dev/null || missing+=(dnsmasq-base)
    command -v strace >/dev/null || missing+=(strace)
    command -v etcd >/dev/null || missing+=(etcd-server)
    command -v prometheus >/dev/null || missing+=(prometheus)
    command -v ip >/dev/null || missing+=(iproute2)
    command -v nft >/dev/null || missing+=(nftables)
    command -v nginx >/dev/null || missing+=(nginx)
    command -v tinyproxy >/dev/null || missing+=(tinyproxy-bin)
    command -v chromium >/dev/null || missing+=(chromium)
    command -v Xvfb >/dev/null || missing+=(xvfb)
    command -v xdotool >/dev/null || missing+=(xdotool)
    command -v certutil >/dev/null || missing+=(libnss3-tools)
    command -v pgrep >/dev/null || missing+=(procps)
    [ ${#missing[@]} -eq 0 ] || from_debian "${missing[@]}"
    clean_cache
    install_once programs from_conda minio-server consul kubernetes-helm docker-compose
    has_node_js || install_once node node_from_conda nodejs=$node_major
    cargo --version
    python3 --version
    node --version
}

build() {
    compile_in_cache
    cargo build --release --workspace
}

compare_answers() {
    python3 tests/conformance/conformance.py --server "$@"
}
