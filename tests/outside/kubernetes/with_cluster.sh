#!/usr/bin/env bash
# with_cluster.sh TOOLS RUNTIME PROGRAM COMMAND... runs a command in the network of a new Kubernetes with one node. Needs root.
# TOOLS has Kubernetes, Helm, etcd and CoreDNS in bin/. RUNTIME has Debian's containerd, runc and CNI plugins, unpacked.
# PROGRAM becomes the images localhost/ferrolite:1 and :2. The image :old has $OLD_PROGRAM, by default the same.
#
# The node has its own namespaces and no route out. Its root is an unprivileged user of the machine, so it can change
# nothing machine-wide. All its processes and mounts end with its process 1.
set -euo pipefail
here=$(realpath "$(dirname "$0")")
tools=$(realpath "$1") runtime=$(realpath "$2") program=$(realpath "$3")
shift 3
address=10.200.0.1 first_uid=300000
umask 022
work=$(mktemp -d -t kubernetes.XXXXXX)
root=$work/root node=

finish() {
    local status=$?
    [ $status -eq 0 ] || tail -n 5 "$root"/var/log/*.log | cut -c -300 || true
    if [ -n "$node" ]; then
        pkill -KILL --parent "$node" || true
        wait "$node" || true
    fi
    rm -rf --one-file-system "$work"
    exit $status
}
trap finish EXIT
trap 'exit 130' HUP INT TERM

# pack DIRECTORY TAGS CONFIG writes an archive like that of `docker save`.
pack() {
    local digest
    tar -C "$1" -cf "$work/layer.tar" .
    digest=$(sha256sum <"$work/layer.tar" | cut -c -64)
    printf '{"architecture":"%s","os":"linux","config":%s,"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
        "$(dpkg --print-architecture)" "$3" "$digest" >"$work/config.json"
    printf '[{"Config":"config.json","RepoTags":[%s],"Layers":["layer.tar"]}]' "$2" >"$work/manifest.json"
    tar -C "$work" --remove-files -cf "$root/images/${1##*/}.tar" layer.tar config.json manifest.json
}

# The image has the Dockerfile's entrypoint and user. Its other files come from this machine.
make_images() {
    local config='{"Entrypoint":["docker-entrypoint.sh"],"Cmd":["run"],"User":"1000:1000","WorkingDir":"/rqlite/file","Env":["PATH=/usr/bin"]}'
    local old=${OLD_PROGRAM:-$program} image=$work/ferrolite programs=(/usr/bin/{bash,dirname,grep,hostname,printenv,sed,sleep,tr})
    mkdir -p "$work/pause" "$image"/{usr/bin,etc}
    echo 'int pause(void); int main(void) { for (;;) pause(); }' | cc -static -xc -o "$work/pause/pause" -
    pack "$work/pause" '"localhost/pause:1"' '{"Entrypoint":["/pause"],"User":"65535:65535"}'
    install "${programs[@]}" "$here"/../../../packaging/container/*.sh "$image/usr/bin"
    install --strip "$program" "$image/usr/bin/ferrolite"
    ldd "${programs[@]}" "$program" "$old" | grep -o '/[^ :]* ' | sort -u | xargs cp --dereference --parents -t "$image"
    ln -s usr/bin "$image/bin"
    echo 'hosts: files dns' >"$image/etc/nsswitch.conf"
    install -d -o 1000 -g 0 -m 770 "$image/rqlite/file"
    pack "$image" '"localhost/ferrolite:1","localhost/ferrolite:2"' "$config"
    mv "$image" "$work/old"
    install --strip "$old" "$work/old/usr/bin/ferrolite"
    pack "$work/old" '"localhost/ferrolite:old"' "$config"
}

make_settings() (
    cp -r "$here/etc" "$here/node.sh" "$root"
    cd "$root/etc"
    cp /etc/protocols .
    touch resolv.conf
    printf '127.0.0.1 localhost\n%s node\n' $address >hosts
    echo 'root:x:0:0::/:/bin/bash' >passwd
    openssl rand -hex 16 >machine-id
    openssl req -x509 -newkey rsa:2048 -nodes -keyout api.key -out api.crt -subj /CN=api -addext subjectAltName=IP:$address 2>/dev/null
    token=$(openssl rand -hex 16)
    echo "$token,admin,admin,system:masters" >tokens.csv
    cat >kubeconfig <<END
apiVersion: v1
kind: Config
current-context: test
contexts: [{name: test, context: {cluster: test, user: admin}}]
users: [{name: admin, user: {token: "$token"}}]
clusters: [{name: test, cluster: {server: "https://$address:6443", certificate-authority-data: "$(base64 -w0 api.crt)"}}]
END
)

start_node() {
    local holder map
    chown -hR $first_uid:$first_uid "$work"
    # Only a process outside of a user namespace can give it a range of IDs.
    unshare --user sleep 600 &
    holder=$!
    while [ /proc/$holder/ns/user -ef /proc/self/ns/user ]; do sleep 0.1; done
    for map in uid_map gid_map; do echo "0 $first_uid 65536" >/proc/$holder/$map; done
    # The tools are mounted before the privileges go, because they may be in a directory that only root can enter.
    # shellcheck disable=SC2016
    env -i -C "$root" PATH=/tools/bin:/runtime/usr/bin:/runtime/usr/sbin:/usr/bin:/usr/sbin HOME=/tmp unshare --mount sh -ec '
        mount --bind -o ro /usr usr; mount --bind -o ro "$1" tools; mount --bind -o ro "$2" runtime
        exec nsenter --user --target "$3" unshare --net --mount --pid --cgroup --uts --ipc --kill-child bash node.sh
    ' sh "$tools" "$runtime" $holder >"$root/var/log/node.log" 2>&1 </dev/null &
    node=$!
    until [ -e "$root/var/log/etcd.log" ] || ! kill -0 $node; do sleep 0.1; done
    kill $holder
}

inside() {
    nsenter --net --target "$node" env -i PATH="$tools/bin:$PATH" HOME="$work/home" KUBECONFIG="$root/etc/kubeconfig" "$@"
}

await() {
    local deadline=$((SECONDS + 600))
    until inside "$@" >/dev/null 2>&1; do
        kill -0 "$node" && [ $SECONDS -lt $deadline ] || { echo "Kubernetes did not start: $*" && return 1; }
        sleep 2
    done
}

# A volume is used only once, so a new claim gets an empty one.
volumes() {
    local volume
    cat <<END
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: kubernetes.io/no-provisioner
END
    for volume in "$root"/volumes/*; do
        cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: ${volume##*/}}
spec:
  storageClassName: local
  capacity: {storage: 10Gi}
  accessModes: [ReadWriteOnce]
  local: {path: ${volume#"$root"}}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}
END
    done
}

mkdir -p "$root"/{usr,tools,runtime,proc,sys,run,dev,old,tmp,images,var/log,var/lib} "$root"/volumes/v{1..100}
ln -s usr/{bin,sbin,lib,lib64} "$root"
ln -s ../run "$root/var/run"
make_images
make_settings
start_node
await kubectl wait --for=condition=Ready --timeout=0 node/node
await kubectl get serviceaccount default
[ -z "$(inside ip route show default)" ] || { echo "the node has a route out" && exit 1; }
volumes | inside kubectl create -f - >/dev/null
inside "$@"
