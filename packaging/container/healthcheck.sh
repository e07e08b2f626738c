#!/bin/bash
# Asks the node of this container for /readyz. Its address and scheme come from its settings.
set -uo pipefail

# Not always process 1: the container may have an init.
pid=
for process in /proc/[0-9]*; do
    mapfile -d '' given 2>/dev/null <"$process/cmdline" || continue
    case "${given[0]-} ${given[1]-}" in
        *ferrolite\ serve | *rqlited\ *) pid=${process#/proc/} && break ;;
    esac
done
[ -n "$pid" ] || { echo "no node is running"; exit 1; }

# shellcheck source=packaging/container/ferrolite-settings.sh
source "$(dirname "$0")/ferrolite-settings.sh"
address=$(setting http-addr || echo localhost:4001) scheme=http
[ -z "$(setting http-cert)" ] || scheme=https
case ${address%:*} in
    "" | 0.0.0.0 | "[::]") address=localhost:${address##*:} ;;
esac

read -ra options <<<"${HEALTHCHECK_CURL_OPTIONS-}"
status=$(curl -sSgk --noproxy '*' --max-time 8 -o /dev/null -w '%{http_code}' "${options[@]}" "$scheme://$address/readyz")
echo "$scheme://$address/readyz: $status"
# Without credentials, a demand for a password is all that can be learned.
[ "$status" = 200 ] || { [ "$status" = 401 ] && [ ${#options[@]} -eq 0 ]; }
