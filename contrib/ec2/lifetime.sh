# Plans the shutdown at each boot, because a reboot forgets it. The file $1 has the lifetime
# $2 and the deadline, in seconds. A machine from an image of this one does not see it.
now=$(date +%s) deadline=0
[ ! -s "$1" ] || read -r _ deadline <"$1"
# A machine that boots after its deadline has put the shutdown off, so it begins anew.
if [ "$deadline" -le "$now" ]; then
	deadline=$((now + $2))
	echo "$2 $deadline" >"$1"
	sync "$1"
fi
shutdown -P "+$(((deadline - now + 59) / 60))"
