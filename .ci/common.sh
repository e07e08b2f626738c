# What `run` and `full` share: stages, and the programs that tests need.
# shellcheck shell=bash

# With CI, a test whose programs are missing fails instead of being left out.
export CI=true CARGO_TERM_COLOR=never CARGO_INCREMENTAL=0
tools=$PWD/target/ci-tools
logs=$PWD/target/ci-logs
export server=$PWD/target/release/ferrolite
export PATH="$tools/bin:$PATH:$tools/conda/bin"
mkdir -p "$logs"
trap 'kill $(jobs -p) 2>/dev/null || true' EXIT

# stage NAME COMMAND...
stage() {
    local name=$1 began=$SECONDS
    shift
    echo
    echo "=== $name ==="
    "$@"
    echo "--- $name: $((SECONDS - began)) s"
}

# The same beside other stages: for those that mostly wait, or that use one core. `finish` waits for them all.
declare -A running=()
beside() {
    stage "$@" >"$logs/$1.log" 2>&1 &
    running[$1]=$!
}
# The logs of failed stages come last, where a reader looks first.
finish() {
    local name failed=()
    for name in "${!running[@]}"; do
        if wait "${running[$name]}"; then
            cat "$logs/$name.log"
        else
            failed+=("$name")
        fi
    done
    running=()
    for name in "${failed[@]}"; do
        cat "$logs/$name.log"
        echo "--- $name FAILED"
    done
    [ ${#failed[@]} -eq 0 ]
}

# Missing Debian packages need root. MinIO and Consul come from conda-forge.
install_packages() {
    local missing=()
    command -v cc >/dev/null || missing+=(gcc libc6-dev)
    command -v c++ >/dev/null || missing+=(g++)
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
    command -v dnsmasq >/dev/null || missing+=(dnsmasq-base)
    command -v etcd >/dev/null || missing+=(etcd-server)
    command -v prometheus >/dev/null || missing+=(prometheus)
    command -v ip >/dev/null || missing+=(iproute2)
    command -v nft >/dev/null || missing+=(nftables)
    command -v nginx >/dev/null || missing+=(nginx)
    command -v tinyproxy >/dev/null || missing+=(tinyproxy-bin)
    command -v npm >/dev/null || missing+=(nodejs npm)
    command -v chromium >/dev/null || missing+=(chromium)
    if [ ${#missing[@]} -gt 0 ]; then
        if [ "$(id -u)" -ne 0 ]; then
            echo "missing Debian packages: ${missing[*]}"
            return 1
        fi
        apt-get update -qq
        DEBIAN_FRONTEND=noninteractive apt-get install -y -qq "${missing[@]}"
    fi
    if ! command -v minio >/dev/null || ! command -v consul >/dev/null; then
        micromamba create --yes --quiet --prefix "$tools/conda" --channel conda-forge minio-server consul
    fi
    cargo --version
    python3 --version
}

conformance() {
    python3 tests/conformance/conformance.py --server "$@"
}
