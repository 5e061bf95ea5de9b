# shellcheck shell=sh disable=SC2034,SC2154 # it follows processes.sh
# This part has the files that the scripts of phonehome and members share, and lets a script go on after its own death. On
# a steady machine it starts no process, and writes nothing.
#
# The scripts may share their directory with the command, so the names of their own files begin with ".swactor-".

shutdown_file=/run/phonehome.shutdown # exists once the system has begun to shut down
relay_file=.swactor-relay             # the ID of the process that copies the agent's output to the log
script_file=.swactor-script           # the text of the script of members, with which phonehome starts it again
try_file=.swactor-try                 # the notes of that script

newline='
'

# write_notes FILE NAMES keeps variables for the script's next start in this boot, one on each line. It writes in place,
# which works on a full disk. Notes that are out of date could start a second command, so a failure empties the file.
write_notes() {
	notes=
	for variable in $2; do eval "notes=\$notes\$$variable\$newline"; done
	[ "$notes" != "$noted" ] || [ ! -s "$1" ] || return 0
	noted=$notes
	printf %s "$notes" 1<>"$1" || true >"$1"
} 2>/dev/null

# read_notes FILE NAMES
read_notes() {
	for variable in $2; do read -r "${variable?}" || return 1; done <"$1"
}

# mend FILE SIGN TEXT UMASK writes a file again unless one of its lines has the sign, and succeeds if it has done so. That undoes
# the work of a command that tidies its directory, but not that of a person who installs another certificate. What has
# taken the name is moved aside.
mend() {
	[ ! -f "$1" ] || while read -r line || [ -n "$line" ]; do
		case $line in *"$2"*) return 1 ;; esac
	done <"$1"
	case $3 in *"$2"*) ;; *) return 1 ;; esac
	[ ! -s "$1" ] || mv -fT "$1" ".swactor-was-$1"
	rm -rf "$1" && (umask "$4" && set -C && printf '%s\n' "$3" >"$1")
} 2>/dev/null

own_mark=' [swactor]' # ends a line of the scripts, so that provisiond can tell it from the output of a job

# log_curl_error OUTPUT is for a failed curl with "--stderr -", which needs no process beside it. The output may also have
# a part of an answer, and so a secret.
log_curl_error() {
	case $1 in *'curl: ('[0-9]*) set -- "curl: (${1##*'curl: ('}" ;; *) return 0 ;; esac
	printf '%s\n' "${1%%"$newline"*}$own_mark" >&2
}

# await_output returns once the log has what the agent has written so far, or after a second. The relay sleeps only while
# its pipe is empty.
await_output() {
	for _ in 1 2 3 4 5 6 7 8 9 10; do
		read -r copier <"$relay_file" || return 0
		! inspect "$copier" || [ "$its_state" != S ] || return 0
		sleep 0.1
	done
} 2>/dev/null

# shuts_down succeeds while the system ends its programs on purpose. Only root can always ask systemd, so after a failure
# the unit gets a second to say so.
shuts_down() {
	[ ! -e "$shutdown_file" ] || return 0
	case $(systemctl is-system-running 2>/dev/null) in
	stopping) return 0 ;;
	'' | unknown) [ ! -d /run/systemd/system ] || sleep 1 ;;
	esac
	[ -e "$shutdown_file" ]
}

