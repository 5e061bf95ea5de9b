# shellcheck shell=sh disable=SC2034,SC2154 # it follows install.sh, and shares the variables
# This part keeps the deadline of a task without the service, and renews the timer that ends the bill (M21). It never
# ends the machine itself. Only a provider starts a timer; see timer.sh of package phonehome, which also has its two files.

deadline=    # a reading of the clock. No later boot needs it, because a task starts only after an answer
delivering=0 # the intervals for which the present delivery has lasted

timer_off=2000000000 # seconds, or 63 years

# read_any_clock takes the time of day where there is no better clock, as on macOS.
read_any_clock() { read_clock || clock=$(date +%s)00; }

# is_late SECONDS succeeds from that long after the deadline.
is_late() { [ -n "$deadline" ] && read_any_clock && [ "$clock" -ge $((deadline + $1 * 100)) ]; }

has_exited_late() { [ -n "$deadline" ] && [ -n "$exited_at" ] && [ "$exited_at" -gt "$deadline" ]; }

# read_countdown sets $countdown to the seconds that the machine has left. It fails unless a timer runs.
read_countdown() { [ -s "$home.timer" ] && read -r countdown counter _ <"$home.timer" && [ -d "/proc/$counter" ]; }

# set_countdown SECONDS
set_countdown() { [ ! -e "$home.timer" ] || { read_any_clock && echo "$1 $clock" 1<>.swactor-timer; }; }

# take_limits follows an answer.
take_limits() {
	case $swactor_left in
	keep) ;;
	'') deadline= ;;
	*) read_any_clock && deadline=$((clock + swactor_left * 100)) ;;
	esac
	[ "$swactor_timer" = keep ] || set_countdown "${swactor_timer:-$timer_off}"
}

# keep_deadline waits for 5 more seconds, because the deadlines of ranks differ a little. A rank that exits because its
# peer was stopped is then late itself, so its status is no result.
keep_deadline() {
	[ -n "$pid" ] && [ -z "$stopper" ] && is_late 5 || return 0
	say "the time of the task is over, so the command is stopped"
	stop
	stopped=1
}

# await_delivery puts the timer off for a delivery that leaves no bandwidth for the reports. One that has lasted for six
# minutes advances, because curl gives up after five without progress. The last answer has left at least ten.
await_delivery() {
	if [ "$errand" != deliver ] || [ -z "$courier" ]; then
		delivering=0
	elif [ -n "$due" ] && [ $((delivering += 1)) -ge 72 ] && read_countdown && [ "$countdown" -lt 600 ]; then
		set_countdown 600
	fi
}

