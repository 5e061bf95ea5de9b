#!/bin/sh
# Writes the configuration of haproxy for the present servers. If haproxy rejects it, the last one stays.
set -eu
PATH=$PATH:/usr/sbin
config=$PHONEHOME/haproxy.cfg

cat >"$config.new" <<EOF
global
  maxconn 400 # this fits the usual limit of 1,024 open files

defaults
  mode http
  timeout connect 10s
  timeout client 30s
  timeout server 30s
  # A planned stop needs no retries. To hide the crash of a server too, write "retries 2" and "option redispatch 1".
  retries 0

# This tells reload.sh which process answers, and which servers it has.
frontend status
  bind $SWACTOR_HOST:8081
  http-request return content-type text/plain lf-string "%pid $SWACTOR_HOSTS_WEB"

listen web
  bind $SWACTOR_HOST:8080
  balance roundrobin
EOF
for host in $(echo "$SWACTOR_HOSTS_WEB" | tr , ' '); do
	echo "  server $host $host:8000"
done >>"$config.new"

haproxy -c -q -f "$config.new" || haproxy -c -f "$config.new" # the second call prints the errors
mv "$config.new" "$config"
