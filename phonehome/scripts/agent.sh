# shellcheck shell=sh disable=SC2154,SC2034
# This part starts the agent. It uses the variables of loader.sh, processes.sh, setup.sh and loop.sh.
#
# A keeper is the parent of the agent. It writes the exit status to the file .status. The agent's
# process writes its ID to .pid. Both files are filled with blanks first and then written in place,
# which works on a full disk.

# Exit statuses for an agent that cannot be started, from sysexits.h.
no_such_user=67
cannot_write=74
setup_failed=78

# read_number FILE sets $number, and fails while the file has only blanks.
read_number() {
	read -r number <"$1" && [ -n "$number" ]
}

# share_directory lets an agent of another user create files. The sticky bit keeps it from
# replacing those that the script writes as root.
share_directory() {
	if [ -n "$user" ]; then
		chown "$user" header && chgrp "$(id -g "$user")" . log && chmod 660 log && chmod 1770 .
		return
	fi
	program=${command#exec }
	program=${program%%[[:space:]]*}
	if switches_user "${program##*/}" || [ "${program##*/}" = setpriv ]; then
		chmod 1733 . # the script does not know to which user
	fi
}

# set_login_variables sets what a login would. cloud-init is a system service, and has none of it.
set_login_variables() {
	USER=${user:-$(id -un)}
	if [ -n "$user" ] || [ -z "$HOME" ]; then
		eval "HOME=~$USER"
		[ -d "$HOME" ] || HOME=$PHONEHOME
	fi
	export HOME USER LOGNAME="$USER"
}

# exec_agent becomes the agent, through a chain of programs that each run the next. It builds the
# chain from its end, and before set_env may change the PATH or any variable of this script.
# shellcheck disable=SC2016 # the inner shells expand their arguments
exec_agent() {
	set -- /bin/sh -c "$command" agent
	if [ -n "$user" ]; then
		group=$(id -g "$user")
		if setpriv --reuid "$user" --regid "$group" --init-groups true 2>/dev/null; then
			set -- "$(command -v setpriv)" --reuid "$user" --regid "$group" --init-groups "$@"
		else # su is the second choice, because PAM may overwrite variables
			set -- "$(command -v su)" -m -s /bin/sh -- "$user" -c 'exec "$@"' sh "$@"
		fi
	fi
	# This script may itself have been started with ignored signals, as by nohup.
	if env --default-signal true 2>/dev/null; then
		set -- "$(command -v env)" --default-signal "$@"
	fi
	# The ID is written only after setsid. Before, the loop would take its own session for the agent's.
	set -- ${setsid:+"$setsid"} /bin/sh -c 'echo $$ 1<>.pid && exec "$@"' sh "$@"
	reset_surroundings
	set_login_variables
	set_proxy
	set_env
	start "$@"
}

keep_agent() {
	(exec_agent)
	echo $? 1<>.status
	rouse
}

prepare_files() (
	umask 077 && printf '%10s\n' '' 1<>.pid && printf '%10s\n' '' 1<>.status && touch log.1
)

# start_agent returns once the agent runs or has ended. If it cannot be started, start_agent fails
# with an exit status for it.
start_agent() {
	setup_allows_start || return "$setup_failed"
	user=$(set_env && echo "$PHONEHOME_USER")
	if [ -n "$user" ]; then
		user_id=$(id -u "$user") || return "$no_such_user"
		[ "$user_id" != "$(id -u)" ] || user=
	fi
	prepare_files || return "$cannot_write"
	share_directory || return "$cannot_write"
	detach keep_agent
	until read_number .pid || read_number .status; do sleep 0.02; done
	if read_number .pid; then
		first=$number sessions=$number
	fi
}

# print_status prints the exit status of the first process, which has ended. It prints nothing if
# the keeper has not written it within ten seconds, because then the keeper was killed too.
print_status() {
	tries=0
	until read_number .status; do
		[ $((tries += 1)) -le 100 ] || return
		sleep 0.1
	done
	echo "$number"
}
