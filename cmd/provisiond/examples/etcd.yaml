# A quorum of three etcd servers, and an app that writes to it. The machines are processes of this computer, which
# needs Linux, etcd and etcdctl. etcd has no TLS here, so on a cloud let only the other machines reach its ports.
#
#   provisiond run
#   provisiond hosts etcd
#   provisiond reload etcd    # after an edit of etcd/start.sh; the members restart in turn, and keep their data
version: 3
run: etcd
home: {url: "https://127.0.0.1:8443"}
providers:
  here: {local: {}}
groups:
  etcd:
    count: 3
    membership: quorum
    files: etcd # in a quorum, $SWACTOR_FILES is apart from the working directory
    command: sh "$SWACTOR_FILES/start.sh"
    # This is a linearizable read, so it succeeds only on a member that has caught up.
    healthCommand: etcdctl --endpoints "$SWACTOR_HOST:2379" get health
    changeCommand: sh "$SWACTOR_FILES/prune.sh"
  app:
    count: 1
    needs: [etcd]
    files: etcd-app
    command: ./write.sh
