#!/bin/sh
# This is every command and hook of surroundings_test.go. It takes the function to run, and writes into the directory seen.
seen=${0%/bin/*}/seen

# describe ROLE notes what this process can find out about itself, one fact in each line.
describe() {
	[ ! -e "$seen/$1.facts" ] || return 0
	(
		exec >"$seen/$1.partial" # only in the subshell, so that the descriptors of this shell stay as they are
		tr '\n\0' ' \n' <"/proc/$$/environ" | sed 's/^\([^=]*\)=/variable \1: /'
		echo "directory: $(pwd -P)"
		sed -n 's/^Max \(.\{21\}\)/limit on \1:/p' "/proc/$$/limits"
		grep -E '^(Umask|Uid|Gid|SigIgn|NoNewPrivs):' "/proc/$$/status"
		echo "priorities: $(nice) $(cat "/proc/$$/oom_score_adj")"
		read -r _ _ _ _ group session _ <"/proc/$$/stat"
		echo "leads its process group: $((group == $$))"
		echo "leads its session: $((session == $$))"
		for path in "/proc/$$/fd/"?; do
			echo "descriptor ${path##*/}: $(stat -L -c %F "$path" | sed 's/empty //') $(grep flags "/proc/$$/fdinfo/${path##*/}")"
		done
	)
	mv "$seen/$1.partial" "$seen/$1.facts"
}

# idle blocks without a child, which a stop might signal first.
idle() { read -r _ <>"$seen/never"; }

witness() {
	name=$1
	trap 'true >"$seen/$name.term"; exit' TERM
	echo $$ >"$seen/$name.pid"
	idle
}

# scatter STOP leaves a witness of each kind behind. When it is called again, that stop is over, and it fails.
scatter() {
	[ ! -e "$seen/$1/begun" ] || { true >"$seen/$1/over" && return 1; }
	rm -rf "${seen:?}/$1" # on a busy computer, a hook may have met its time limit in here
	mkdir "$seen/$1"
	"$0" witness "$1/child" &
	timeout 1h "$0" witness "$1/process group" &
	setsid "$0" witness "$1/session" &
	(setsid "$0" witness "$1/daemon" &)
	for kind in child 'process group' session daemon; do
		until [ -s "$seen/$1/$kind.pid" ]; do sleep 0.2; done
	done
	true >"$seen/$1/begun"
} >/dev/null 2>&1

# stays, exits and shuts_down are commands. The name of their group is that of the stop.
stays() {
	describe "command of ${SWACTOR_NODE%-*}"
	scatter "${SWACTOR_NODE%-*}"
	idle
}

exits() {
	describe "command of ${SWACTOR_NODE%-*}"
	scatter "${SWACTOR_NODE%-*}" || idle
	exit 1
}

# The script of a task asks systemctl after an exit, and the test's stand-in answers by this file.
shuts_down() {
	true >"$HOME/stopping"
	exits
}

# In a gang, rank 1 exits once, so that the service stops rank 0.
ranks() {
	[ "$SWACTOR_INDEX" = 1 ] || stays
	mkdir "$seen/exited" || idle
	until [ -e "$seen/${SWACTOR_NODE%-*}/begun" ]; do sleep 0.5; done
	exit 1
}

# hangs HOOK runs into its time limit once.
hangs() {
	describe "$1"
	! scatter "$1 timeout" || idle
}

"$@"
