#!/usr/bin/env bash
# Installs and runs what packaging/build.sh left in target/dist: run.sh [archives] [deb] [image] [chart] [source].
# Default: all. Needs root on Debian, and either micromamba or helm and docker-compose; installs the rest.
# Containers have their own storage and network namespace, so the machine's are not touched.
set -euo pipefail
cd "$(dirname "$0")/../.."
source packaging/common.sh
[ "$(id -u)" -eq 0 ] || fail "needs root, for debootstrap and containers"
export PATH="$work/conda/bin:$PATH" VERSION=$version GLIBC=$glibc PYTHONPATH=tests/packaging:tests/support

need_conda() {
    command -v helm >/dev/null && command -v docker-compose >/dev/null && return
    command -v micromamba >/dev/null || fail "install micromamba, or helm and docker-compose"
    micromamba create -qy -p "$work/conda" -c conda-forge kubernetes-helm docker-compose
}

# These settings also work inside a sandbox without systemd.
need_podman() {
    need_debian podman runc netavark aardvark-dns iptables iproute2 debootstrap
    local home
    home=$(realpath -m "$work/podman")
    mkdir -p "$home"
    export CONTAINERS_CONF=$home/containers.conf CONTAINERS_STORAGE_CONF=$home/storage.conf
    cat >"$CONTAINERS_CONF" <<END
[containers]
default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
log_driver = "k8s-file"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
[network]
network_backend = "netavark"
network_config_dir = "$home/networks"
END
    cat >"$CONTAINERS_STORAGE_CONF" <<END
[storage]
driver = "overlay"
graphroot = "$home/storage"
runroot = "/run/ferrolite-packaging"
END
}

# need_base SUITE [FLAGS OF DEBOOTSTRAP]: a clean Debian as the image localhost/SUITE, without a registry.
need_base() {
    local suite=$1 root=$work/root-$1
    shift
    need_podman
    podman image exists "localhost/$suite" && return
    rm -rf --one-file-system "$root"
    debootstrap --variant=minbase "$@" "$suite" "$root" >"$root.log" || fail "debootstrap failed: see $root.log"
    tar -C "$root" --exclude='*.deb' -c . | podman import -q - "localhost/$suite"
    rm -rf --one-file-system "$root"
}

# On Debian 11, which has the oldest C library that is promised.
need_image() {
    need_base bullseye
    podman build -q --format docker --network host --pull=never --build-arg BASE=localhost/bullseye \
        --ignorefile packaging/container/Dockerfile.dockerignore -f packaging/container/Dockerfile -t ferrolite .
}

isolated() {
    need_debian iproute2
    unshare --net --mount sh -c 'ip link set lo up && exec "$@"' sh python3 -m unittest -v "$1"
}

[ $# -gt 0 ] || set -- archives deb image chart source
for check; do
    case $check in
        archives) need_debian binutils gdb man-db zsh fish ;;
        deb) need_debian lintian; need_base bookworm --include=curl,systemd,adduser,man-db ;;
        image) need_conda; need_image ;;
        chart) need_conda; need_image; need_debian dnsmasq-base openssl; need_python kubernetes-validate==1.37.0 PyYAML ;;
        source) tests/packaging/source.sh ;;
        *) fail "unknown check '$check': use archives, deb, image, chart or source" ;;
    esac
    isolated "test_$check"
done
