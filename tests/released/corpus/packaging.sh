# The release's own service, image and manifests around the program. Only paths and host names are changed.
# shellcheck shell=bash disable=SC2016

## set up
# The changelog's step for nodes that listen on all addresses without users.
export DATA_DIR=$PWD/data FERROLITE_TRUST_NETWORK=true
entrypoint=(bash release/packaging/container/docker-entrypoint.sh)
serves() { wait_for_nodes && ferrolite shell -list 'CREATE TABLE IF NOT EXISTS t(v)' .leader && stop && rm -r data; }
ferrolite key >cluster.key
echo '{"version": 1, "type": "file", "interval": "1h", "sub": {"dir": "$HOME/nas", "name": "db"}}' >backup.json

## systemd
sed "s|/var/lib/ferrolite|$PWD|" release/packaging/systemd/ferrolite.conf >unit.sh
sed -n 's/^ExecStart=/exec /p' release/packaging/systemd/ferrolite.service >>unit.sh
start localhost:4001 bash -a unit.sh && serves

## the image
start localhost:4001 env NODE_ID=n1 ENABLE_FK=1 "${entrypoint[@]}" run && wait_for_nodes
bash release/packaging/container/healthcheck.sh && serves

## under the name rqlited
start localhost:4001 rqlited -node-id 1 -http-addr localhost:4001 -raft-addr localhost:4002 data && serves

## Compose and Kubernetes
for file in release/packaging/{container/compose,kubernetes/cluster*}.yaml; do
    # One line for each list of flags. The members get another port, or a read replica would join itself.
    sed -E "s/\\$\(POD_NAME\)/pod/; s/\\$\(BOOTSTRAP_EXPECT\)/3/; s/(node[0-9]):4002/\1:4004/g; s/[a-z.-]*\\$\(POD_NAMESPACE\)[a-z.]*|node[0-9]\b/localhost/g; s|/etc/ferrolite/||" "$file" |
        awk '/^ *- \047?-[a-z]/ { sub(/^ *- /, ""); line = line " " $0; next } line && !/^ *#/ { print line; line = "" }'
done | while read -r flags; do
    eval "${entrypoint[*]} check $flags"
    echo "status $? of $flags"
done
