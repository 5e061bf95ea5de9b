# shellcheck shell=sh disable=SC2154,SC2086,SC2162 # it has to be short for vast.ai, and all values are plain words
# This is the timer that ends a machine. It runs as root, and counts its own sleeps, because the time of day may jump.
# Timer puts these before it:
#
#   d      the directory of the machine, which may not exist yet
#   left   the seconds at the first boot
#   end    the function that ends the machine
#
# It shares two files with the script of members, which may be of a later release and run as another user. Each has one
# writer, and is written in place, which works on a full disk. Only the first line counts.
#
#   $d/.swactor-timer   the script's request: the seconds from now, and a number that tells it from the last request
#   $d.timer            the seconds left, the ID of this process, and the last request that it has taken
[ -s $d.timer ] && read left _ seen <$d.timer
# A person who switches an expired machine on gets ten minutes to stop the timer.
[ "$left" -gt 0 ] || left=600
while :; do
	# The machine never ends in the pass that takes a request, which may have been read in the middle of a write.
	if read n id <$d/.swactor-timer && [ "$n" -gt 0 ] && [ "$id" -ge 0 ] && [ $n.$id != "$seen" ]; then
		left=$n seen=$n.$id
	fi
	echo $left $$ $seen 1<>$d.timer
	[ $left -gt 0 ] || end
	# Without "command eval", a failed fork would end dash.
	command eval sleep 5 && left=$((left - 5))
done 2>/dev/null
