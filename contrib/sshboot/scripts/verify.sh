# Waits for the verify command $number, and starts it unless it has passed or runs. It
# prints the exit status, and after a failure the end of the output. The command outlives
# this script. It runs again only after a reboot or a reported failure.
know_boot
passed=$d/verified.$number
name=verify.$number.$boot
v=$d/$name
if [ ! -e "$passed" ] && mkdir "$v" 2>/dev/null; then
	put_file "$name/command" "$(preamble)
$command" && note && cd "$work" && [ ! -e "$d/cancelled" ] || exit
	env "$mark" sh -c '{ sh "$0/command" && true >"$1"; echo $? >"$0/status"; } 2>&1 | tail -c 800 >"$0/output"; : >"$0/done"' \
		"$v" "$passed" </dev/null >/dev/null 2>&1 &
	put_file "$name/pid" $! || exit
fi
late=0 # a child of a failed command may keep its output open
while [ ! -e "$passed" ] && [ -d "$v" ] && [ ! -e "$v/done" ] && [ "$late" -lt 10 ]; do
	[ ! -e "$v/pid" ] || runs "$(cat "$v/pid")" || break
	[ ! -e "$v/status" ] || late=$((late + 1))
	tick
done
if [ -e "$passed" ]; then
	echo 0
elif [ -s "$v/status" ]; then
	cat "$v/status" "$v/output" && echo && rm -r "$v"
else
	echo "it was killed, or the disk is full" >&2
	exit 1
fi
