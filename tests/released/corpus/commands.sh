# The other commands as scripts use them, and the files that configure a node.
# shellcheck shell=bash disable=SC2016

## set up
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 365 -subj /CN=localhost \
    -addext subjectAltName=DNS:localhost -keyout tls.key -out tls.pem 2>/dev/null
ferrolite key >cluster.key
mkdir nas
export EMPTY=
echo '{"version": 1, "type": "file", "continuous": true, "lag": "1s", "base_interval": "1h", "keep": "30d", "sub": {"dir": "$HOME/log"}}' >continuous.json
# Lists the paths in a JSON document, with the types of their values.
shape() {
    python3 -c '
import json, sys
def paths(at, it):
    if isinstance(it, dict | list):
        return {path for key, value in (it.items() if isinstance(it, dict) else (("*", value) for value in it)) for path in paths(f"{at}/{key}", value)}
    return {f"{at} {type(it).__name__}".replace(" float", " int")}
print(*sorted(paths("", json.load(sys.stdin))), sep="\n")'
}
# check_each FLAG...: checks each line of stdin as the file of the last flag.
check_each() {
    while read -r line; do
        echo "$line" >file.json
        ferrolite check "$@" file.json data
        echo "status $? of $line"
    done
}

## defaults
ferrolite check -json data | python3 -c 'import json, sys; print(*json.load(sys.stdin)["settings"].items(), sep="\n")'

## spellings of flags
ferrolite check --fk -raft-snap 10 --node-id=a -raft-shutdown-stepdown=false -disk-min-free 1.5G -memory-budget 512Mi -verify-int 1h30m -- data

## wrong command lines
for words in 'serve -wrong data' serve 'serve -raft-snap x data' 'serve data more' 'status -wrong' restore wrong; do
    eval "command ferrolite $words" 2>&1 | head -n 1
    eval "command ferrolite $words" &>/dev/null
    echo "status $? of $words"
done

## commands that only print
for words in help 'help -man' 'help -markdown' 'help serve' flags 'flags -markdown' 'completions '{bash,zsh,fish}; do
    eval "ferrolite $words" >text && [ -s text ]
    echo "status $? of $words"
done

## versions
ferrolite version && rqlited -version && rqlite -v

## TOML
printf '%s\n' '# a comment' "node-id = 'n1' # another" 'join = ["localhost:4004", "localhost:4006"]' '"raft-snap" = 1_000' 'fk = false' >node.toml
FERROLITE_FK=true FERROLITE_SERVICE_PORT=1 FERROLITE_AUTH='' FERROLITE_CONFIG=node.toml ferrolite check data

## certificates and keys
ferrolite check -http-cert tls.pem -http-key tls.key -http-ca-cert tls.pem -http-verify-client -http-verify-common-name localhost -cluster-key cluster.key data
ferrolite check -node-cert tls.pem -node-key tls.key -node-ca-cert tls.pem -node-verify-client -node-verify-server-name localhost data

## users
check_each -auth <<'JSON'
[]
[{"username": "a", "password": "p", "perms": ["all"], "transaction_mode": "concurrent"}, {"username": "*", "perms": ["status", "ready", "wrong"]}]
[{"role": "r", "tables": {"t": ["read", "insert", "update", "delete"]}}, {"username": "a", "password": "p", "roles": ["r"], "expires": "2099-01-01"}]
[{"Username": "a", "Password": "p", "Perms": null, "note": "x"}]
[{"username": "a", "password": "p", "perms": ["all"], "expires": "never"}]
[{"username": "a", "password": "p", "perms": ["all"], "roles": ["admin"]}]
JSON

## backups
check_each -auto-backup <<'JSON'
{"version": 1, "type": "file", "interval": "1h", "timestamp": true, "keep": 14, "verify": true, "no_compress": true, "vacuum": true, "sub": {"dir": "$HOME/nas", "name": "db"}}
{"version": 1, "type": "file", "interval": 3600000000000, "sub": {"dir": "$HOME/nas/new", "name": "db"}}
{"version": 1, "type": "file", "interval": "1h", "sub": {"dir": "$HOME/nas/${EMPTY}", "name": "db"}}
{"version": 1, "type": "file", "continuous": true, "lag": "5s", "base_interval": "1d", "keep": "36h", "verify": false, "sub": {"dir": "$HOME/nas"}}
{"version": 1, "type": "s3", "interval": "1h", "sub": {"endpoint": "http://localhost:4009", "force_path_style": true, "region": "r", "bucket": "b", "path": "db", "access_key_id": "k", "secret_access_key": "s"}}
JSON

## restores at the start
check_each -auto-restore <<'JSON'
{"version": 1, "type": "file", "timeout": "1m", "continue_on_failure": true, "sub": {"dir": "$HOME/nas", "name": "db"}}
{"version": 1, "type": "file", "continuous": true, "continue_if_missing": true, "sub": {"dir": "$HOME/nas"}}
JSON

## webhooks
check_each -cdc-config <<'JSON'
{"endpoint": "stdout", "service_id": "s", "table_filter": "^t", "row_ids_only": true, "max_batch_size": 5, "max_batch_delay": "1s", "high_watermark_interval": "2s"}
{"endpoint": "http://localhost:4009", "transmit_timeout": "1s", "transmit_max_retries": 3, "transmit_retry_policy": "exponential", "transmit_min_backoff": "1s", "transmit_max_backoff": "5s"}
{"endpoint": "https://localhost:4009", "tls": {"ca_cert_file": "tls.pem", "cert_file": "tls.pem", "key_file": "tls.key", "server_name": "localhost", "insecure_skip_verify": false}}
JSON

## discovery
check_each -disco-mode dns -bootstrap-expect 3 -disco-config <<<'{"name": "localhost", "port": 4002}'
check_each -disco-mode dns-srv -bootstrap-expect 3 -disco-config <<<'{"name": "localhost", "service": "raft"}'
check_each -disco-mode etcd-kv -disco-config <<<'{"endpoints": ["localhost:4009"]}'
check_each -disco-mode consul-kv -disco-config <<<'{"address": "localhost:4009", "token": "${UNSET}"}'

## start with a password's hash
printf '[{"username": "a", "password": "%s", "perms": ["all"]}, {"username": "*", "perms": ["ready"]}]' "$(ferrolite hash-password <<<p)" >users.json
ferrolite serve -node-id n1 -auth users.json -auto-backup continuous.json -log-format json data

## credentials
for user in '-u a:p' '--user=a:wrong' '-u a' ''; do
    eval "ferrolite shell -list $user 'SELECT 1'"
    echo "status $? of $user"
done
export RQLITE_USER=a:p
ferrolite shell 'CREATE TABLE t(v)' 'INSERT INTO t VALUES (1)'

## a user without a password
ferrolite status -user a
echo "status $?"
ferrolite bench -user a -duration 100ms

## the first backup
until ferrolite backups continuous.json &>/dev/null; do sleep 0.2; done
ferrolite shell 'INSERT INTO t VALUES (2)'
sent() { curl -u a:p 'localhost:4001/status?key=continuous_backups.sent_index'; }
until [ "$(sent)" = "$(curl -u a:p 'localhost:4001/status?key=store.raft.applied_index')" ]; do sleep 0.2; done

## status as JSON
ferrolite status -user a:p -timeout 30s -json | shape

## the status of the node
curl -u a:p localhost:4001/status | shape

## bench as JSON
ferrolite bench -user a:p -duration 200ms -connections 2 -reads 50 -level none -json | shape

## stop
stop

## the log as JSON
head -n 1 node-localhost:4001.log | shape

## backups as JSON
ferrolite backups -json continuous.json | shape
ferrolite verify -json continuous.json | shape

## restore
for flags in '' '-to-time 2001-01-01' '-to-time 2099-01-01T00:00:00Z' '-to-index 99999'; do
    rm -rf restored
    eval "ferrolite restore $flags continuous.json restored" >/dev/null 2>&1
    echo "status $? of $flags"
done

## a stopped node
ferrolite check -node-id n1 data && ferrolite recover -dry-run data >/dev/null
