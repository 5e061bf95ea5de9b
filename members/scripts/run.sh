#!/bin/sh
# This script runs the command of one member. It reports to the service and follows its orders; protocol.go
# has the messages. Without an answer it stops nothing (M2).
#
# The arguments are the health command and the change command, each as quoted words, and then the command.

health_command=$1 change_command=$2
shift 2
set -f
export SWACTOR_INDEX="${SWACTOR_NODE##*-}"

# The service sets these.
order='' why='' founding=0 next='' pause=5 version='' own='' needed='' list='' secrets=''

# These are reported.
started='' served='' health='' exits=0 status=0 round='' have='' applied=''

pid=           # of the command, while it runs
given=         # the addresses of the needed groups that it got
given_secrets= # the secrets that it got; the other commands get the same, even if the service has newer ones
changer=       # the ID of the change command, while it runs
changing=      # the version that it applies
said=          # the last reason to wait that was logged
direct=        # set while requests avoid the proxy

# Time is counted in reports, of which there are 12 in a minute.
rest=0    # until the command may start again
calm=360  # since its last exit
waited=0  # with the order to wait

say() { echo "members: $*"; }

# Without setsid, as on macOS, only the first process of the command is stopped.
setsid=$(command -v setsid)
timeout=$(command -v timeout || command -v gtimeout) || say "timeout is not installed, so checks have no time limit"
# After &, the command would ignore SIGINT and SIGQUIT for good.
reset_signals=
! env --default-signal true 2>/dev/null || reset_signals='env --default-signal'

# become PROGRAM... sets the variables of the commands. Call it in a subshell.
become() {
	# shellcheck disable=SC2086,SC2163 # one word for each group
	export $own $needed SWACTOR_FOUNDING="$founding"
	[ -z "$given_secrets" ] || eval "export $given_secrets"
	exec "$@"
}

# become_limited SECONDS WORDS
become_limited() {
	limit=$1
	eval "set -- $2"
	become ${timeout:+"$timeout" -s KILL "$limit"} "$@"
}

start() {
	given=$needed given_secrets=$secrets round=$next health=''
	[ -n "$started" ] || applied=$have
	started=1
	# shellcheck disable=SC2086 # two words or none
	become $reset_signals ${setsid:+"$setsid"} "$@" &
	pid=$!
}

# await TARGET waits until a process or a process group has ended, or the time to stop is over.
await() {
	while kill -0 "$1" 2>/dev/null && [ $((tenths += 1)) -le 1200 ]; do sleep 0.1; done
}

# stop ends the command, and then the processes that it has left behind. They have two minutes in all (M3).
stop() {
	tenths=0
	kill "$pid" 2>/dev/null && await "$pid"
	kill -TERM "-$pid" 2>/dev/null && await "-$pid"
	[ "$tenths" -le 1200 ] || kill -KILL "$pid" "-$pid" 2>/dev/null
	pid='' health=''
}

# In a drain, the service limits the time. The status is not 0, so that a machine whose script was ended by
# mistake does not seem to have finished its work.
trap '[ -z "$pid" ] || { kill "$pid"; wait "$pid"; }; exit 143' TERM

# note_exit lets the command rest for 5 seconds, or for 15 if it has exited in the last half hour (M5).
note_exit() {
	wait "$pid"
	status=$? exits=$((exits + 1))
	say "the command has exited with status $status"
	stop
	rest=$((calm < 360 ? 3 : 1)) calm=0 health=failed
}

check_health() {
	health=passed
	if [ -n "$health_command" ]; then
		become_limited 10 "$health_command" >/dev/null &
		wait $! || health=failed
	fi
	[ "$health" = failed ] || { served=1 && true >ready; }
}

# finish_change notes the result of a change command that has ended.
finish_change() {
	[ -n "$changer" ] && ! kill -0 "$changer" 2>/dev/null || return 0
	if wait "$changer"; then
		applied=$changing
	else
		say "the change command has failed with status $?"
	fi
	changer=
}

# begin_change runs the change command in the background, so that reports go on meanwhile.
begin_change() {
	if [ -z "$change_command" ]; then
		applied=$have
	elif [ -n "$pid" ] && [ -z "$changer" ] && [ "$applied" != "$have" ]; then
		become_limited 60 "$change_command" &
		changer=$! changing=$have
	fi
}

# ask sends a report and takes the answer. Secrets stay in variables, and so off the disk and command lines.
# The time limit has to exceed the 7 seconds for which an overloaded service lets a connection wait.
ask() {
	report="started=$started&served=$served&running=${pid:+1}&health=$health&exits=$exits&status=$status"
	# shellcheck disable=SC2046 # two words or none
	answer=$(curl -fgsS -m 10 $(test -s ca && echo --cacert ca) ${direct:+--noproxy '*'} -H @header \
		-d "$report&round=$round&have=$have&applied=$applied" "$PHONEHOME_URL/members")
	case $answer in
	'# members'*'# end') eval "$answer" ;;
	*)
		[ -n "$direct" ] && direct= || direct=1
		return 1
		;;
	esac
	if [ "$version" != "$have" ] && printf %s "$list" >.members && mv -f .members members; then
		have=$version
	fi
}

# keeps_address NAME=HOSTS succeeds if the command got one of these addresses for that group.
keeps_address() (
	name=${1%%=*} had=
	for variable in $given; do
		case $variable in "$name"=*) had=,${variable#*=}, ;; esac
	done
	IFS=,
	for host in ${1#*=}; do
		case $had in *",$host,"*) return ;; esac
	done
	return 1
)

# is_stranded succeeds if a needed group is up, but at none of the addresses that the command got (M3).
is_stranded() {
	[ -z "$change_command" ] && [ "$needed" != "$given" ] || return
	for group in $needed; do
		keeps_address "$group" || return 0
	done
	return 1
}

# obey COMMAND... follows the order. A command that was stopped starts after the next report, whose answer
# has the present secrets.
obey() {
	[ -z "$why" ] || [ "$why" = "$said" ] || say "$why"
	said=$why
	case $order:${pid:+running} in
	stop:running) stop ;;
	run:running)
		if is_stranded; then
			say "a needed group has new addresses, so the command starts again"
			stop
		fi
		;;
	run:) [ "$rest" -gt 0 ] || [ -z "$have" ] || start "$@" ;;
	wait:*) [ $((waited += 1)) -lt 120 ] || true >ready ;; # so that the boot does not time out (M4)
	esac
}

while :; do
	sleep "$pause" &
	timer=$!
	rest=$((rest - 1)) calm=$((calm + 1))
	if [ -z "$pid" ]; then
		:
	elif kill -0 "$pid" 2>/dev/null; then
		check_health
	else
		note_exit
	fi
	finish_change
	if ask; then
		obey "$@"
	elif [ -n "$started" ] && [ -z "$pid$next" ] && [ "$rest" -le 0 ]; then # a rank needs a new round
		founding=0
		start "$@"
	fi
	begin_change
	wait "$timer"
done
# end
