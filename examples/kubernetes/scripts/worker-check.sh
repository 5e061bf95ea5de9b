#!/bin/bash
# Passes once the Node is ready, so that a rollout drains no worker before its successor takes pods. From then on, the
# service watches the Node.
# shellcheck source-path=SCRIPTDIR/..
. "$SWACTOR_FILES/scripts/common.sh"
[ -s kubelet.conf ]
[ "$(kubectl --kubeconfig kubelet.conf --cache-dir cache get node "$name" -o 'jsonpath={.status.conditions[?(@.type=="Ready")].status}')" = True ]
