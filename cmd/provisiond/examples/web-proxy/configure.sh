#!/bin/sh
# Writes the configuration of haproxy for the present servers. If haproxy rejects it, the last one stays.
set -eu
PATH=$PATH:/usr/sbin
config=$PHONEHOME/haproxy.cfg

# A connection takes two open files and some memory, and haproxy needs a few files for itself.
# shellcheck disable=SC3045 # dash, bash and busybox all have these options
files=$(ulimit -H -n)
[ "$files" != unlimited ] && [ "$files" -le 20000 ] || files=20000
connections=$((files / 2 - 62))

cat >"$config.new" <<EOF
global
  maxconn $connections

defaults
  mode http
  timeout connect 10s
  timeout client 30s
  timeout server 30s
  # A reload must not close an idle connection, because its client may just be sending a request.
  option idle-close-on-response
  # A planned stop needs no retries. These are for a server that has crashed.
  retries 2
  option redispatch 1

# This tells reload.sh which process answers, and which servers it has.
frontend status
  bind $SWACTOR_HOST:8081
  http-request return content-type text/plain lf-string "%pid $SWACTOR_HOSTS_WEB"

# After a reload, the old worker keeps its connections, and its list is out of date. So it passes their requests on.
backend newest-worker
  server newest $SWACTOR_HOST:8080

listen web
  bind $SWACTOR_HOST:8080
  maxconn $((connections - 20)) # the rest keeps the status within reach, however many visitors there are
  use_backend newest-worker if { stopping }
  balance roundrobin
EOF
for host in $(echo "$SWACTOR_HOSTS_WEB" | tr , ' '); do
	echo "  server $host $host:8000"
done >>"$config.new"

haproxy -c -q -f "$config.new" || haproxy -c -f "$config.new" # the second call prints the errors
mv "$config.new" "$config"
