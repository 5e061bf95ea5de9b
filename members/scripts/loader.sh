# shellcheck shell=sh
# The loader is part of the BootSpec, so any change of its code replaces all machines. It fetches run.sh,
# and runs it only if it has arrived whole. Every other try avoids the proxy, which may not reach the service.
: "${PHONEHOME_URL:?}"
direct=
while :; do
	# shellcheck disable=SC2046 # two words or none
	script=$(curl -fgsS -m 10 $(test -s ca && echo --cacert ca) ${direct:+--noproxy '*'} -H @header -d script=1 "$PHONEHOME_URL/members")
	case $script in '#!/bin/sh'*'# end') eval "$script" ;; esac
	[ "$direct" ] && direct= || direct=1
	sleep 2
done
