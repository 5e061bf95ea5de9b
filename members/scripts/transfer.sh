# shellcheck shell=sh disable=SC2034,SC2154 # it follows hooks.sh, and shares the variables
# This part fetches programs, delivers outputs, and deletes what is no longer needed. One background job, the courier, runs
# these errands one at a time. Each may be cut off at any point, and then begins again.

errand=   # a function with its arguments
courier=  # the ID of the job that runs it
failed=   # how often it has failed in a row
transfer= # why, URL-encoded
respite=0 # the intervals until it may be repeated
tidied=   # the last errand tidy that has run

unanswered=75 # the status of an errand that has not reached the service, or was cut off

# request QUERY SECONDS OPTION... prints the status after the answer. It gives up only if nothing flows for that time.
request() {
	query=$1 patience=$2
	shift 2
	curl -gsS --connect-timeout 10 -Y 1 -y "$patience" ${certificate:+--cacert ca} ${direct:+--noproxy '*'} -H @header \
		-w '%{http_code}' "$@" "$PHONEHOME_URL/members?$query"
}

# download QUERY FILE
download() {
	code=$(umask 077 && request "$1" 60 -d '' -o "$2")
	case $?:$code in
	0:200) return 0 ;;
	*:404) echo "the service does not have $1" ;;
	23:*) echo "the disk does not take $1" ;;
	*) return "$unanswered" ;;
	esac
	return 1
}

# has_files DIGEST relies on the archive being the last to come, and the first to go.
has_files() { [ -z "$1" ] || { [ -e "$store/$1.archive" ] && [ -d "$store/$1.copy" ]; }; }

has_wanted_program() { [ "$swactor_program" = "$hooks_of" ] && [ -e "$store/$hooks_of.words" ] && has_files "$hooks_files"; }

# fetch DIGEST leaves nothing behind at a failure, because the command may need the room.
fetch() {
	incoming=$store/incoming
	remove "$incoming" && mkdir -p "$incoming" && fetch_program "$1"
	set -- $?
	remove "$incoming"
	return "$1"
}

fetch_program() {
	download "program=$1" "$incoming/words" && words=$(cat "$incoming/words") || return
	is_program "$words" || return "$unanswered"
	eval "$words"
	has_files "$program_files" || fetch_files "$program_files" || return
	link_built
	write_words "$1" "$words"
}

fetch_files() {
	download "files=$1" "$incoming/archive" && unpack "$incoming/archive" "$1" "$incoming/copy" && sync "$incoming/archive" &&
		remove "$store/$1.copy" && mv "$incoming/copy" "$store/$1.copy" && mv -f "$incoming/archive" "$store/$1.archive"
}

# pack ARGUMENT... prints an archive. If tar fails, $packed has its status. GNU tar would take a backslash for an escape.
pack() { TAR_OPTIONS="$TAR_OPTIONS --no-unquote" COPYFILE_DISABLE=1 tar -cf - "$@" || packed=$?; }

# print_outer_links DIRECTORY prints the links below it that lead to a file elsewhere.
print_outer_links() {
	tree=$(pwd -P)/${1#./}
	find "$1/." -type l ! -path "*$newline*" 2>/dev/null | while IFS= read -r link; do
		[ -f "$link" ] || continue
		case $(readlink -f "$link") in "${tree%/.}"/*) ;; *) printf '%s\n' "$link" ;; esac
	done
}

pack_targets() { pack -h "$@" && return "$packed"; }

# pack_linked DIRECTORY packs those files under the names of their links.
pack_linked() { print_outer_links "$1" | with_paths pack_targets || packed=$?; }

# print_change_times PATTERN... tells the service which files an earlier run has left. It delivers any that the list lacks.
# So the list skips a pattern that the last run did not have, whose files may never have been delivered.
print_change_times() (
	IFS=
	set +f
	before=$(cat "$collected-before")
	! cd "${directory:-.}" || for pattern; do
		case $newline$before$newline in *"$newline$pattern$newline"*) ;; *) continue ;; esac
		# shellcheck disable=SC2086 # it is a pattern
		find -H ./$pattern -name .. -prune -o ! -type d ! -path "*$newline*" -exec stat -c '%Z %n' {} +
	done
	echo
) 2>/dev/null

# pack_matches PATTERN follows a link to a directory only if that is a match itself. The service sorts out the rest; see package outputs.
pack_matches() {
	pattern=$1 IFS=
	set +f
	set --
	for path in ./$pattern; do
		case ${path#.}/ in */../* | */./*) [ "$pattern" = . ] || continue ;; esac # ".*" matches these
		if [ -d "$path" ]; then
			pack "$path/."
			pack_linked "$path"
		elif [ -e "$path" ]; then
			set -- "$@" "$path"
		elif [ -h "$path" ]; then
			pack "$path"
		fi
		[ $# -lt 100 ] || { pack -h "$@" && set --; }
	done
	[ $# = 0 ] || pack -h "$@"
}

# pack_written prints an empty archive itself, so that a task without results needs no tar.
pack_written() {
	if entries=$(ls -A "$outputs") && [ -z "$entries" ]; then head -c 1024 /dev/zero; else pack -C "$outputs" .; fi
}

# pack_outputs prints the archive of the outputs, and then those of what is collected. Call it in a subshell.
# shellcheck disable=SC2120 # it sets its own arguments
pack_outputs() {
	packed=0
	eval "set -- $swactor_collect"
	[ -z "$reused_at" ] || print_change_times "$@"
	pack_written
	pack_linked "${outputs##*/}"
	! cd "${directory:-.}" 2>/dev/null || for pattern; do pack_matches "$pattern"; done
	[ "$packed" = 0 ] || printf 'tar=%s ' "$packed" >&3
}

# print_delivery prints "tar=STATUS " if tar fails, and then what request prints.
print_delivery() {
	work=${swactor_collect:+$(encode "$(pwd -P)${directory#.}")}
	reused_at=${work:+$(tr -cd 0-9 2>/dev/null <"$reused")} # a power cut may have left other bytes
	reply=$(pack_outputs | request "outputs=$run${work:+&work=$work}${reused_at:+&reused=$reused_at&times=1}" 300 -X POST -H 'Content-Type: application/x-tar' -T -)
	printf %s "$reply"
} 3>&1

note_collected() { [ -z "$release" ] || eval "printf '%s\\n' $swactor_collect" >"$collected"; }

# deliver lets a success outlast a power cut only together with its outputs. A failure of tar counts only if the service
# has read to the end, because tar also fails when the connection does.
deliver() {
	mkdir -p "$outputs" || return
	if has_succeeded && [ ! -e "${prefix}done" ]; then sync_disk "$outputs" && mark "${prefix}done"; fi
	reply=$(print_delivery)
	text=${reply%???}
	case $reply in
	"# delivered$newline"*200)
		note_collected
		printf %s "${text#*"$newline"}" && return
		;;
	*507) printf %s "${text#tar=* }" ;;
	'tar=141 '*) return "$unanswered" ;;
	tar=*'# delivered'*200 | tar=*400) echo "not all outputs can be read" ;;
	*) return "$unanswered" ;;
	esac
	return 1
}

# tidy DIGEST... deletes all else from the store. What cannot be deleted is only logged.
tidy() {
	set +f
	for path in "$store"/*; do
		name=${path##*/}
		contains "$*" "${name%.*}" || remove "$path"
	done
	return 0
}

# run_errand logs what the errand prints. After a failure, the end of that goes to the mailbox.
run_errand() {
	printed=$($errand 2>&1)
	code=$?
	[ -z "$printed" ] || say "${errand%% *}: $printed"
	[ "$code" = 0 ] || [ "$code" = "$unanswered" ] || echo "transfer $(encode "$printed")" >&4
	return "$code"
}

encode() { for byte in $(printf %s "$1" | tail -c 300 | od -An -v -tx1); do printf %%%s "$byte"; done; }

# count_failure slows down after the third, because each delivery may send gigabytes.
count_failure() {
	failed=$((${failed:-0} + 1))
	respite=$((failed < 3 ? 1 : 4))
	write_state
} 2>/dev/null

fail_to_write() {
	say "the disk does not take the state of the program"
	transfer=the+disk+does+not+take+the+state+of+the+program
	count_failure
}

forget_failures() {
	respite=0
	[ -z "$failed" ] || { failed='' transfer='' && write_state; }
}

note_delivery() {
	unsent='' failed='' transfer=''
	write_state
}

# finish_errand notes the result of a courier that has ended.
finish_errand() {
	[ -n "$courier" ] && ! runs "$courier" || return 0
	wait "$courier"
	case $?:$errand in
	0:deliver) note_delivery ;;
	0:fetch*) if take_hooks "${errand#* }"; then forget_failures; else fail_to_write; fi ;;
	0:*) tidied=$errand ;;
	"$unanswered":*) respite=1 ;;
	*) read_mailbox; count_failure ;;
	esac
	courier=
}

# choose_errand sets $urgent. A hook that runs may still need the files of an earlier program.
choose_errand() {
	urgent="tidy $command_of $hooks_of $check_of $program_files $hooks_files $check_files"
	if [ -n "$unsent" ] && [ -z "$pid" ]; then
		urgent=deliver
	elif [ -n "$swactor_program" ] && ! has_wanted_program; then
		urgent="fetch $swactor_program" tidied=''
	elif [ "$urgent" = "$tidied" ] || [ -n "$changer$leaver" ] || [ ! -d "$store" ]; then
		urgent=
	fi
}

# begin_errand waits for the first answer, which shows whether to use the proxy.
begin_errand() {
	[ -n "$order" ] || return 0
	choose_errand
	if [ "$urgent" != "$errand" ]; then
		drop_courier
		errand=$urgent
		forget_failures
	fi
	[ -n "$errand" ] && [ -z "$courier" ] && [ "$respite" -le 0 ] || return 0
	run_errand &
	courier=$!
}

drop_courier() {
	abort "$courier"
	courier=
}

# deliver_at_last is the one try of a script that quits.
deliver_at_last() {
	[ -n "$unsent" ] || return 0
	errand=deliver
	! run_errand || note_delivery
}

