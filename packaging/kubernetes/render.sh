#!/usr/bin/env bash
# Renders the plain manifests from the Helm chart, into this directory or the one given.
set -euo pipefail
here=$(dirname "$0")
out=${1:-$here}

render() {
    echo "# Generated from the Helm chart by render.sh. See docs/kubernetes.md."
    helm template ferrolite "$here/../helm/ferrolite" --set clusterKey.existingSecret=ferrolite-key \
        --set auth.existingSecret=ferrolite-users,auth.joinAs=node "$@" |
        sed '/^# Source:/d; /^$/d'
}

render >"$out/cluster.yaml"
render --set readReplicas=2,backup.existingSecret=ferrolite-backup >"$out/cluster-with-replicas-and-backups.yaml"
