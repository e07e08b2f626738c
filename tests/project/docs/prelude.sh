# What the shell knows before the first example. Ports that an example does not name are those of the first node.
# shellcheck shell=bash
exec 2>&1
: "${HTTP:?}" "${RAFT:?}"
export RQLITE_HOST="http://$HTTP"
home=$PWD starting=() stopping=()

# On a terminal curl shows no progress either.
curl() { command curl -sS "$@"; }

kill() {
    local job
    case $1 in
    %* | -9 | -KILL | -TERM) for job; do [[ $job != %* ]] || stopping+=("$(jobs -p "$job")"); done ;;
    esac
    builtin kill "$@"
}

# `ferrolite serve` returns at once, and the node writes its log into a file.
ferrolite() {
    if [ "${1-}" != serve ]; then
        "$SERVER" "$@"
        return
    fi
    # A node that is still stopping holds its ports, and would pass for its successor.
    [ ${#stopping[@]} = 0 ] || wait "${stopping[@]}" 2>/dev/null
    stopping=()
    local http=$HTTP raft=$RAFT member=()
    # The name of a folder of `init` ends with its port.
    [[ $* =~ -config\ [^\ ]*localhost_([0-9]+) ]] && http=localhost:${BASH_REMATCH[1]} raft=localhost:$((BASH_REMATCH[1] + 1))
    [[ $* =~ -http-addr[\ =]([^ ]+) ]] && http=${BASH_REMATCH[1]}
    [[ $* == *" -follow "* ]] || read -ra member <<<"-raft-addr $raft -join-interval 100ms -join-attempts 900 $STEADY"
    "$SERVER" serve -http-addr "$http" "${member[@]}" "${@:2}" >"$home/node-$http.log" 2>&1 &
    starting+=("$http=$!")
}

# A node that ends instead ends the page.
wait_for_nodes() {
    local node url
    for node in "${starting[@]}"; do
        url=${node%=*}/readyz
        # A page that needs a client's certificate has it in client.pem.
        until { curl -f "http://$url" || curl -fk "https://$url" || curl -fk --cert client.pem --key client.key "https://$url"; } &>/dev/null; do
            kill -0 "${node#*=}" || { cat "$home/node-${node%=*}.log" && exit 1; }
            sleep 0.05
        done
    done
    starting=()
}
