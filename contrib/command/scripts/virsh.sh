#!/bin/bash
# Domains of libvirt's test driver, through virsh. They run nothing, so they get no user data
# and a made-up address. Use it to try the provider; contrib/libvirt runs real machines.
# Set LIBVIRT_DEFAULT_URI.
set -euo pipefail
case $1 in
create)
	label=$(sed 's/&/\&amp;/g; s/</\&lt;/g' <<<"$MACHINE_LABEL")
	virsh -q create /dev/stdin >&2 <<-XML
		<domain type="test"><name>$MACHINE_NAME</name><title>$label</title><memory>1024</memory><os><type>hvm</type></os></domain>
	XML
	echo "$MACHINE_NAME" ;;
list)
	tries=1 # the list fails if a domain goes while it is read
	until domains=$(LC_ALL=C.UTF-8 virsh -q list --all --title); do [ $((++tries)) -le 20 ]; done
	jq -Rn '[inputs | capture("^ *\\S+ +(?<id>\\S+) +(?<status>shut off|in shutdown|no state|\\S+) *(?<label>.*?) *$")
		| .dead = (.status | IN("paused", "shut off", "crashed")) | .address = "127.0.0.1"]' <<<"$domains" ;;
destroy)
	virsh -q destroy "$MACHINE_ID" ;;
*)
	exit 1 ;;
esac
