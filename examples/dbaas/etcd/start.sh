#!/bin/sh
# Starts a member of etcd.
#
# Each member is named after its address. It finds the others in the file "members", whose lines are
# "group index attempt host state".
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
		# A single member would lose its majority as soon as a second one had a vote and failed. So that one begins as a learner.
		case $(echo "$list" | grep -c ', false$') in
		0) false ;; # no member has answered
		1) member add "$me" --peer-urls "http://$me:2380" --learner ;;
		*) member add "$me" --peer-urls "http://$me:2380" ;;
		esac || sleep 3
	done
	state=existing
	peers=$(echo "$list" | sed -E 's|.*http://([^:]+):2380.*|\1=http://\1:2380|' | paste -sd, -)
fi
exec etcd --name "$me" --data-dir "$data" --initial-cluster "$peers" --initial-cluster-state "$state" \
	--listen-peer-urls "http://$me:2380" --initial-advertise-peer-urls "http://$me:2380" \
	--listen-client-urls "http://$me:2379" --advertise-client-urls "http://$me:2379"
