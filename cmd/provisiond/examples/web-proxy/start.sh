#!/bin/sh
# Runs haproxy in the foreground, with a master process that reloads the configuration at SIGUSR2.
set -eu
PATH=$PATH:/usr/sbin
sh "$SWACTOR_FILES/configure.sh"
exec haproxy -W -db -p "$PHONEHOME/haproxy.pid" -f "$PHONEHOME/haproxy.cfg"
