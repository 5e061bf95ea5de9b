#!/bin/sh
# Plans the shutdown at each boot, because a reboot forgets it. The file has the lifetime
# and the deadline in seconds. A machine from an image of this one does not see it.
file=/var/lib/cloud/instance/swactor-lifetime
[ -e "$file" ] || exit 0
read -r lifetime deadline <"$file"
now=$(date +%s)
# A machine that boots after its deadline has put the shutdown off, so it begins anew.
if [ "$deadline" -le "$now" ]; then
	deadline=$((now + lifetime))
	echo "$lifetime $deadline" >"$file"
	sync "$file"
fi
shutdown -P "+$(((deadline - now + 59) / 60))"
