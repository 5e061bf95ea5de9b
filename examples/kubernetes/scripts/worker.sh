#!/bin/bash
# Gets a token for this machine from the service, and starts the script that $KUBELET names.
# shellcheck source-path=SCRIPTDIR/..
. "$SWACTOR_FILES/scripts/common.sh"

# The kubelet trades the token for a certificate, and then writes kubelet.conf.
until [ -s kubelet.conf ] || curl -fsSm 30 -X POST --cacert "$PHONEHOME/ca" -H "@$PHONEHOME/header" -o bootstrap.conf "$PHONEHOME_URL/join/$CLUSTER"; do
	sleep 2
done
export label=kaas.example/pool=${SWACTOR_NODE%-*}
exec bash "$SWACTOR_FILES/scripts/$KUBELET.sh"
