#!/bin/bash
# Stands in for the kubelet on a local machine. It joins as a kubelet does, and kwok then reports pods as running without starting them.
set -euo pipefail
: "${name:?}" "${label:?}"
kube() { kubectl --cache-dir cache --kubeconfig "$@"; }

if [ ! -s kubelet.conf ]; then
	request=$(openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout kubelet.key -subj "/O=system:nodes/CN=system:node:$name" | base64 -w0)
	request=$(kube bootstrap.conf create --validate=false -o name -f - <<-END
		apiVersion: certificates.k8s.io/v1
		kind: CertificateSigningRequest
		metadata: {generateName: $name-}
		spec: {request: $request, signerName: kubernetes.io/kube-apiserver-client-kubelet, usages: [digital signature, client auth]}
	END
	)
	until kube bootstrap.conf get "$request" -o 'jsonpath={.status.certificate}' | base64 -d >kubelet.crt && [ -s kubelet.crt ]; do sleep 1; done
	sed -E 's/^( *)token: .*/\1client-certificate: kubelet.crt\n\1client-key: kubelet.key/' bootstrap.conf >new.conf
	mv new.conf kubelet.conf
fi
kube kubelet.conf get node "$name" &>/dev/null || kube kubelet.conf create --validate=false -f - <<-END
	apiVersion: v1
	kind: Node
	metadata: {name: $name, labels: {${label/=/: }, kubernetes.io/os: linux, kubernetes.io/hostname: $name}}
	status: {nodeInfo: {kubeletVersion: v$KUBERNETES_VERSION}, capacity: {cpu: 4, memory: 8Gi, pods: 110}}
END
exec kwok --kubeconfig kubelet.conf --config "$SWACTOR_FILES/scripts/kwok.yaml" --manage-single-node "$name" --node-lease-duration-seconds 0
