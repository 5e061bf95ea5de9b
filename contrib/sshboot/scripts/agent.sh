# Functions for the scripts of a session. They follow the text of the machine.

# put_file replaces the file $1 in $d with the text $2, in one step.
put_file() {
	printf '%s\n' "$2" >"$d/$1.$$" && mv -f "$d/$1.$$" "$d/$1"
}

# preamble prints what precedes each command of the user. An empty $mask means the umask
# of the login.
preamble() {
	printf 'umask %s\n%s' "${mask:-$login_umask}" "$environment"
}

# agent_gone succeeds, and prints why, unless the agent runs or is about to.
agent_gone() {
	know_boot
	if [ ! -e "$d/run" ]; then
		echo "it was not started, or its files were removed"
	elif ! grep -q "^$boot " "$d/groups"; then
		echo "the machine has rebooted"
	elif [ -s "$d/exit" ]; then
		last=$(tail -n 1 "$d/stderr" | cut -c 1-300)
		printf '%s\n' "it ended with status $(cat "$d/exit")${last:+: $last}"
	elif [ -s "$d/pid" ] && ! runs "$(cat "$d/pid")"; then
		echo "it was killed"
	else
		return 1
	fi
}
