# Kubernetes on EC2: a quorum of etcd, one control plane, and up to 10 nodes that follow the pending pods. It is a
# start, without kube-proxy, DNS or "kubectl logs". Not tried on AWS. Tested with Kubernetes 1.34 and pods on the network
# of their node, in Linux namespaces, through a new control plane, a rollout of the nodes and a teardown.
#
# Edit:   home.url, the region, the subnet, the security group and the images. They need bash, curl, openssl, etcd and
#         the programs of Kubernetes. That of the nodes also runs containerd, with a network plugin.
# Run:    "./kubernetes.sh prepare", which writes api.secret, node.secret and admin.conf.
# Allow:  attach iam-policy.json to the user or role of this service. It covers all instances of the account.
# Ports:  the machines must reach port 8443 of this host, and this host and the nodes port 6443 of the control plane.
#         etcd has no TLS here, so a pod that reaches its ports 2379 and 2380 controls the cluster.
#
#   provisiond run
#   ./kubernetes.sh kubectl get nodes
#
# A PodDisruptionBudget also holds up a teardown, and "provisiond status" says so. Delete the budget to go on.
version: 3
run: kubernetes
home: {url: "https://10.0.0.5:8443"}
providers:
  aws:
    ec2: {region: eu-west-1, subnet: subnet-0a1b2c3d, securityGroups: [sg-0a1b2c3d], address: private}
systems:
  kubernetes:
    command:
      survey: [./kubernetes.sh, survey]
      drain: [./kubernetes.sh, drain]
      remove: [./kubernetes.sh, remove]
groups:
  node:
    shape: {image: ami-0e1f2a3b, instanceType: m7i.xlarge}
    needs: [api]
    secretFiles: {KUBECONFIG_TEXT: node.secret}
    # The script exits when the control plane is away, and starts again with the address of the next one. The pods
    # run on meanwhile. That is why there is no "enroll": a node that has got variables from it would be replaced.
    command:
      - bash
      - -ec
      - |
        (umask 077 && echo "${KUBECONFIG_TEXT/ADDRESS/$SWACTOR_HOSTS_API}" >bootstrap.conf)
        rm -f kubelet.conf # it has the last address
        echo '{"apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration", "maxPods": 16}' >kubelet.json
        trap 'kill $(jobs -p); wait' EXIT
        kubelet --config kubelet.json --bootstrap-kubeconfig bootstrap.conf --kubeconfig kubelet.conf --hostname-override "$AGENT_NAME" &
        while curl -sSkm 10 -o /dev/null "https://$SWACTOR_HOSTS_API:6443/version"; do sleep 3; done &
        wait -n
    jobs: {max: 10, perMachine: 16, idleTime: 10m, maxExits: 10}
  api:
    count: 1 # so there are never two, and its programs need no leader election
    shape: {image: ami-0a1b2c3d, instanceType: m7i.large}
    needs: [etcd]
    secretFiles: {ARCHIVE: api.secret}
    command:
      - bash
      - -ec
      - |
        umask 077
        echo "$ARCHIVE" | base64 -d | tar -xz
        sed -i "s/ADDRESS/$SWACTOR_HOST/" admin.conf
        openssl req -x509 -newkey rsa:2048 -nodes -keyout api.key -out api.crt -days 3650 -CA ca.crt -CAkey ca.key -subj /CN=api \
          -addext basicConstraints=CA:FALSE -addext "subjectAltName=IP:$SWACTOR_HOST"
        kube-apiserver --etcd-servers "$(echo "$SWACTOR_HOSTS_ETCD" | sed -E 's|[^,]+|http://&:2379|g')" \
          --advertise-address "$SWACTOR_HOST" --service-cluster-ip-range 10.96.0.0/16 --shutdown-send-retry-after \
          --tls-cert-file api.crt --tls-private-key-file api.key --client-ca-file ca.crt --token-auth-file tokens.csv \
          --authorization-mode Node,RBAC --enable-admission-plugins NodeRestriction --service-account-issuer https://kubernetes \
          --service-account-key-file accounts.key --service-account-signing-key-file accounts.key &
        until curl -fsm 10 --cacert ca.crt "https://$SWACTOR_HOST:6443/readyz"; do kill -0 $!; sleep 1; done
        # With these two roles, a new node can ask for its certificate, and gets it.
        for role in system:node-bootstrapper system:certificates.k8s.io:certificatesigningrequests:nodeclient; do
          kubectl --kubeconfig admin.conf get clusterrolebinding $role ||
            kubectl --kubeconfig admin.conf create clusterrolebinding $role --clusterrole $role --group system:bootstrappers
        done
        kube-scheduler --kubeconfig admin.conf --leader-elect=false --secure-port 0 &
        kube-controller-manager --kubeconfig admin.conf --leader-elect=false --secure-port 0 --root-ca-file ca.crt \
          --cluster-signing-cert-file ca.crt --cluster-signing-key-file ca.key --service-account-private-key-file accounts.key &
        wait -n # if one of the three exits, all start again
    healthCommand: [sh, -c, 'curl -fsS --cacert ca.crt "https://$SWACTOR_HOST:6443/readyz"']
  etcd: # as in the example "etcd"
    count: 3
    shape: {image: ami-0a1b2c3d, instanceType: m7i.large}
    membership: quorum
    # Each member is named after its address. It finds the others in the file "members", whose lines are
    # "group index attempt host state".
    command:
      - sh
      - -c
      - |
        me=$SWACTOR_HOST data=$PHONEHOME/etcd-data state=new
        peers=$(echo "$SWACTOR_HOSTS_ETCD" | sed -E 's|[^,]+|&=http://&:2380|g')
        member() {
          others=$(awk -v me="$me" '$1 == "etcd" && $4 != me && $5 != "starting" {print $4 ":2379"}' "$PHONEHOME/members")
          [ -n "$others" ] && etcdctl --endpoints "$(echo "$others" | paste -sd, -)" member "$@"
        }
        # A later machine joins the cluster that exists, and never founds an empty one. After a reboot, etcd
        # finds the others in its own log. Without that log it is no member yet, whatever else it has written.
        if [ "$SWACTOR_FOUNDING" = 0 ] && [ ! -d "$data/member/wal" ]; then
          until list=$(member list) && echo "$list" | grep -qF "//$me:2380"; do
            member add "$me" --peer-urls "http://$me:2380" || sleep 3
          done
          state=existing
          peers=$(echo "$list" | sed -E 's|.*http://([^:]+):2380.*|\1=http://\1:2380|' | paste -sd, -)
        fi
        exec etcd --name "$me" --data-dir "$data" --initial-cluster "$peers" --initial-cluster-state "$state" \
          --listen-peer-urls "http://$me:2380" --initial-advertise-peer-urls "http://$me:2380" \
          --listen-client-urls "http://$me:2379" --advertise-client-urls "http://$me:2379"
    # This is a linearizable read, so it succeeds only on a member that has caught up.
    healthCommand: [sh, -c, 'etcdctl --endpoints "$SWACTOR_HOST:2379" get health']
    # The survivors remove each member whose machine is gone. Otherwise it would still count for the majority.
    changeCommand:
      - sh
      - -c
      - |
        me=$SWACTOR_HOST
        grep -qF " $me " "$PHONEHOME/members" || exit 0 # a list without this machine says nothing about the others
        list=$(etcdctl --endpoints "$me:2379" member list) || exit
        echo "$list" | sed -E 's|,.*http://([^:]+):2380.*| \1|' | while read -r id host; do
          grep -qF " $host " "$PHONEHOME/members" || etcdctl --endpoints "$me:2379" member remove "$id" || exit
        done
