#!/bin/bash
# Runs the kubelet and kube-proxy on a rented machine. It changes the network of the machine, so never run it on your own computer.
set -euo pipefail
: "${name:?}" "${label:?}"
umask 022

# The pods of the machine 10.0.0.N have the addresses 10.244.N.0/24, and the network has a route for those.
mkdir -p /etc/cni/net.d
cat >/etc/cni/net.d/10-pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [
  {"type": "bridge", "bridge": "pods", "isDefaultGateway": true, "hairpinMode": true, "mtu": 1450,
   "ipam": {"type": "host-local", "dataDir": "/run/cni-ipam", "ranges": [[{"subnet": "10.244.${SWACTOR_HOST##*.}.0/24"}]]}},
  {"type": "portmap", "capabilities": {"portMappings": true}}]}
END
modprobe br_netfilter
sysctl -q net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1
rule() { iptables -t "$1" -C "${@:2}" 2>/dev/null || iptables -t "$1" -I "${@:2}"; }
rule nat POSTROUTING -s 10.244.0.0/16 ! -d 10.0.0.0/8 -j MASQUERADE
rule raw PREROUTING -s 10.244.0.0/16 -d 169.254.0.0/16 -j DROP # the user data has the credential of the machine

kubectl --kubeconfig bootstrap.conf config view --raw -o 'jsonpath={.clusters[0].cluster.certificate-authority-data}' | base64 -d >ca.crt
cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
address: $SWACTOR_HOST
authentication: {x509: {clientCAFile: "$PWD/ca.crt"}}
rotateCertificates: true
cgroupDriver: systemd
clusterDNS: [10.96.0.10]
clusterDomain: cluster.local
END
kubelet --config kubelet.yaml --bootstrap-kubeconfig bootstrap.conf --kubeconfig kubelet.conf \
	--hostname-override "$name" --node-ip "$SWACTOR_HOST" --node-labels "$label" &
until [ -s kubelet.conf ] && [ -e /var/lib/kubelet/pki/kubelet-client-current.pem ]; do
	kill -0 $!
	sleep 1
done
kube-proxy --kubeconfig kubelet.conf --hostname-override "$name" --cluster-cidr 10.244.0.0/16 --healthz-bind-address "$SWACTOR_HOST:10256" &
wait -n # if one exits, both start again, and the pods run on meanwhile
