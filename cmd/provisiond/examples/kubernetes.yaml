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
    files: kubernetes-node
    command: ./start.sh
    jobs: {max: 10, perMachine: 16, idleTime: 10m, maxExits: 10}
  api:
    count: 1 # so there are never two, and its programs need no leader election
    shape: {image: ami-0a1b2c3d, instanceType: m7i.large}
    needs: [etcd]
    secretFiles: {ARCHIVE: api.secret}
    files: kubernetes-api
    command: ./start.sh
    healthCommand: curl -fsS --cacert ca.crt "https://$SWACTOR_HOST:6443/readyz"
  etcd: # as in the example "etcd"
    count: 3
    shape: {image: ami-0a1b2c3d, instanceType: m7i.large}
    membership: quorum
    files: etcd # in a quorum, $SWACTOR_FILES is apart from the working directory
    command: sh "$SWACTOR_FILES/start.sh"
    # This is a linearizable read, so it succeeds only on a member that has caught up.
    healthCommand: etcdctl --endpoints "$SWACTOR_HOST:2379" get health
    changeCommand: sh "$SWACTOR_FILES/prune.sh"
