# A quorum of three etcd servers, and an app that writes to it. The machines are processes of this computer, which
# needs Linux, etcd and etcdctl. etcd has no TLS here, so on a cloud let only the other machines reach its ports.
#
#   provisiond run
#   provisiond hosts etcd
version: 3
run: etcd
home: {url: "https://127.0.0.1:8443"}
providers:
  here: {local: {}}
groups:
  etcd:
    count: 3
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
  app:
    count: 1
    needs: [etcd]
    command:
      - sh
      - -c
      - |
        endpoints=$(echo "$SWACTOR_HOSTS_ETCD" | sed -E 's|[^,]+|&:2379|g')
        while :; do
          etcdctl --endpoints "$endpoints" put "seen/$SWACTOR_NODE" "$(date)"
          sleep 5
        done
