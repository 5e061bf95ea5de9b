#!/bin/bash
# The API server is ready only if its member of etcd answers a linearizable read, so this also shows that the member has caught up.
# shellcheck source-path=SCRIPTDIR/..
. "$SWACTOR_FILES/scripts/common.sh"
[ -e started ] || { echo "etcd and the API server are starting" >&2; exit 1; } # a request each second would slow them down
exec curl -fsS --fail-early --noproxy '*' --cacert pki/ca.crt "https://$SWACTOR_HOST:"{6443/readyz,10257/healthz,10259/healthz} >/dev/null
