#!/bin/bash
# Starts the kubelet of a node.
#
# The script exits when the control plane is away, and starts again with the address of the next one. The pods
# run on meanwhile. That is why there is no "enroll": a node that has got variables from it would be replaced.
set -e
(umask 077 && echo "${KUBECONFIG_TEXT/ADDRESS/$SWACTOR_HOSTS_API}" >bootstrap.conf)
rm -f kubelet.conf # it has the last address
trap 'kill $(jobs -p); wait' EXIT
kubelet --config kubelet.json --bootstrap-kubeconfig bootstrap.conf --kubeconfig kubelet.conf --hostname-override "$AGENT_NAME" &
while curl -sSkm 10 -o /dev/null "https://$SWACTOR_HOSTS_API:6443/version"; do sleep 3; done &
wait -n
