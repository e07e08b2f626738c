# What the shell knows before the first example of a page. It has a network of its own, with only a loopback interface.
# shellcheck shell=bash
hostname localhost
ip link set lo up
umask 077
starting=()

# On a terminal curl shows no progress either.
curl() { command curl -sS "$@"; }

# start ADDRESS COMMAND...: runs a node, whose log goes into a file.
start() {
    "${@:2}" >"node-$1.log" 2>&1 &
    starting+=("$1=$!")
}

# As in tests/project/docs.rs, `ferrolite serve` returns at once.
ferrolite() {
    if [ "${1-}" != serve ]; then
        command ferrolite "$@"
        return
    fi
    local address=localhost:4001 patience=()
    [[ $* =~ -http-addr[\ =]([^ ]+) ]] && address=${BASH_REMATCH[1]}
    [[ $* == *"-join "* ]] && patience=(-join-interval 100ms -join-attempts 600)
    start "$address" env ferrolite serve "${patience[@]}" "${@:2}"
}

# If a node of the old program ends instead, the page ends. With the new one, the next examples differ.
wait_for_nodes() {
    local node url
    for node in "${starting[@]}"; do
        url=${node%=*}/readyz
        until curl -f "http://$url" || curl -fk "https://$url" || curl -fk --cert client.pem --key client.key "https://$url"; do
            if ! kill -0 "${node#*=}"; then
                [ -z "${NODES_MAY_END-}" ] || break
                cat "node-${node%=*}.log" >>page.log
                exit 1
            fi
            sleep 0.05
        done >/dev/null 2>&1
    done
    starting=()
}

# stop: ends the newest node as a service manager would, and has its exit status.
stop() {
    kill $! && wait $!
}
