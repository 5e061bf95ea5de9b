# Prints the new output of the agent after each line of input, and ends when the
# input ends. The exit status is 3 if the agent has ended, and 4 if it has ended
# without an exit status.
polls=0
while [ ! -s "$d/pid" ] && [ ! -s "$d/exit" ]; do # starting, or killed while starting
	[ ! -e "$d/cancelled" ] || exit 4
	polls=$((polls + 1))
	if [ "$polls" -ge 50 ]; then
		know_boot
		[ -n "$(ours)" ] || exit 4
	fi
	read -r line || exit 0
done
cd "$work" || exit 4
know_boot
grep -q "^$boot " "$d/groups" || [ -e "$d/unit" ] || exit 4 # the machine has rebooted
if [ -e "$d/stdout.1" ]; then
	exec 3<"$d/stdout.1" 4<"$d/stderr.1"
else # an earlier version has started the agent
	exec 3<"$d/stdout" 4<"$d/stderr"
fi

# catch_up prints what is new in the stream $1, whose file number $3 is open as the
# descriptor $2. It sets $at to the number of the file that is open afterwards.
catch_up() {
	at=$3
	newest=$(readlink "$d/$1") || newest=$at
	cat <&"$2"
	while [ "$at" -lt "${newest##*.}" ]; do
		at=$((at + 1))
		if eval "command exec $2<\"\$d/$1.$at\"" 2>/dev/null; then cat <&"$2"; fi
	done
}

absent=0 late=0 at_out=1 at_err=1
while read -r line; do
	ended=
	{ read -r pid <"$d/pid"; } 2>/dev/null
	if [ -s "$d/exit" ]; then
		late=$((late + 1)) # its last lines may be in a pipe, which its children may keep open
		[ "$late" -lt 15 ] && { [ -e "$d/stdout.pipe" ] || [ -e "$d/stderr.pipe" ]; } || ended=3
	elif ! runs "${pid:-}"; then
		absent=$((absent + 1)) # the exit status may not be written yet
		[ "$absent" -lt 50 ] || ended=4
	fi
	catch_up stdout 3 "$at_out"
	at_out=$at
	catch_up stderr 4 "$at_err" >&2
	at_err=$at
	eval "$sources"
	[ -z "$ended" ] || exit "$ended"
done
