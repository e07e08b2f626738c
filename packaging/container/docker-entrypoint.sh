#!/bin/bash
# Starts a node, with default flags from the environment variables of rqlite's image.
# `check` tests that configuration instead. Other arguments that begin with neither `run` nor a flag
# are a command to run. FERROLITE_PASSWORD or FERROLITE_PASSWORD_FILE gives the node the user admin.
set -euo pipefail

command=serve
case ${1-} in
    run) shift ;;
    check) command=check && shift ;;
    -* | "") ;;
    *) exec "$@" ;;
esac
given=("$@")
defaults=()

fail() {
    echo "$*" >&2
    exit 1
}

# shellcheck source=packaging/container/ferrolite-settings.sh
source "$(dirname "$0")/ferrolite-settings.sh"

# Adds the flag $1 unless it is set. $2, from a variable of the image, overrides only the file of
# -config. $3 is the default.
default() {
    if given_value "$1" >/dev/null; then
        return
    elif [ -n "$2" ] || ! file_value "$1" >/dev/null; then
        defaults+=("-$1=${2:-${3-}}")
    fi
}

host=$(hostname -f 2>/dev/null || hostname)
default node-id "${NODE_ID-}" "$(hostname)"
# An address without a host covers IPv4 and, where there is one, IPv6.
default http-addr "${HTTP_ADDR-}" :4001
default raft-addr "${RAFT_ADDR-}" :4002
http=$(given_value http-addr || printenv HTTP_ADDR | grep . || file_value http-addr || echo :4001)
raft=$(given_value raft-addr || printenv RAFT_ADDR | grep . || file_value raft-addr || echo :4002)
# With this discovery mode the node finds its own IP address; other machines may not know its name.
[ "$(setting disco-mode)" != lan ] || host=
default http-adv-addr "${HTTP_ADV_ADDR-}" "${host:+$host:${http##*:}}"
default raft-adv-addr "${RAFT_ADV_ADDR-}" "${host:+$host:${raft##*:}}"
enable_fk=${ENABLE_FK-}
case ${enable_fk,,} in
'') ;;
0 | f | false | n | no | off) default fk false ;;
*) default fk true ;;
esac

# Whether any of these flags is set.
has() {
    local flag
    for flag; do setting "$flag" >/dev/null && return; done
    return 1
}

# A switch needs no value, so `setting` may give the argument behind it.
trusts_network() {
    has trust-network && [[ $(setting trust-network) != @(0|[fF]|[fF]alse|FALSE) ]]
}

add_admin() {
    local password=${FERROLITE_PASSWORD-} secrets quoted
    if [ -n "${FERROLITE_PASSWORD_FILE-}" ]; then
        [ -z "$password" ] || fail "Set only one of FERROLITE_PASSWORD and FERROLITE_PASSWORD_FILE"
        [[ -f $FERROLITE_PASSWORD_FILE && -r $FERROLITE_PASSWORD_FILE ]] || fail "FERROLITE_PASSWORD_FILE names no file that user $UID can read"
        password=$(<"$FERROLITE_PASSWORD_FILE")
        password=${password%$'\r'}
    fi
    [[ -n $password && $password != *[[:cntrl:]]* ]] || fail "The password must be one line that is not empty"
    ! has auth || fail "Set only one of -auth and a password: the user admin belongs into the file of -auth"
    # The root may be read-only, and the volume is no place for a password.
    secrets=$(mktemp -d -p "${TMPDIR:-/dev/shm}")
    quoted=${password//\\/\\\\}
    (
        umask 077
        printf '[{"username": "admin", "password": "%s", "perms": ["all"]}, {"username": "*", "perms": ["ready"]}]\n' \
            "${quoted//\"/\\\"}" >"$secrets/users.json"
    )
    defaults+=("-auth=$secrets/users.json")
    if has follow; then
        has follow-credentials || export FERROLITE_FOLLOW_CREDENTIALS=admin:$password
    elif has join disco-mode; then
        default join-as "" admin
    elif ! has cluster-key node-cert && ! trusts_network; then
        # A single node has no peers, so a key that nobody knows closes its Raft port.
        (umask 077 && ferrolite key >"$secrets/cluster.key")
        defaults+=("-cluster-key=$secrets/cluster.key")
    fi
}

if [ -n "${FERROLITE_PASSWORD-}${FERROLITE_PASSWORD_FILE-}" ]; then
    add_admin
    unset FERROLITE_PASSWORD FERROLITE_PASSWORD_FILE
elif [[ $http != localhost:* && $http != 127.* ]] && ! has auth http-ca-cert && ! trusts_network; then
    echo "This container has no users. For the user admin, set FERROLITE_PASSWORD or FERROLITE_PASSWORD_FILE." >&2
fi

for variable in SQLITE_EXTENSIONS CUSTOM_SQLITE_EXTENSIONS_PATH; do
    if [ -n "${!variable-}" ] && given_value extensions-path >/dev/null; then
        fail "Setting both -extensions-path and $variable is not allowed"
    fi
done
extensions=
IFS=', ' read -ra names <<<"${SQLITE_EXTENSIONS-}"
for name in "${names[@]}"; do
    file=/opt/extensions/$name.zip
    [ -e "$file" ] || fail "SQLite extension $name does not exist: mount it at $file"
    extensions+=$file,
done
extensions+=${CUSTOM_SQLITE_EXTENSIONS_PATH-}
[ -z "$extensions" ] || default extensions-path "${extensions%,}"

if [ -n "${START_DELAY-}" ] && [ "$command" = serve ]; then
    # Process 1 ignores signals that it does not handle.
    trap 'exit 0' TERM INT
    sleep "$START_DELAY" &
    wait $!
fi
exec ferrolite "$command" "${defaults[@]}" "${given[@]}" "${DATA_DIR:-/rqlite/file/data}"
