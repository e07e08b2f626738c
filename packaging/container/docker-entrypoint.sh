#!/bin/bash
# Starts a node, with default flags from the environment variables of rqlite's image.
# `check` tests that configuration instead. Other arguments that begin with neither `run` nor a flag
# are a command to run.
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
